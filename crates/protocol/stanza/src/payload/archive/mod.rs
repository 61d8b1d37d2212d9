//! XEP-0313: Message Archive Management, with the preferences of XEP-0441.

mod metadata;
mod preferences;
mod query;
mod result;

pub use metadata::{
    ArchiveMetadata, ArchiveMetadataError, ArchivedMessageIdAndTime, FirstAndLastMessage,
};
pub use preferences::{ArchivePolicy, MamPreferences, MamPreferencesError};
pub use query::{MamQuery, MamQueryError, form};
pub use result::{MamFin, MamFinError, MamResult, MamResultError};
