//! Features' in-memory state about sessions, and its serialisation for when an account moves to
//! another node.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;

use rookery_storage::record::VersionedRecord;

/// A feature's in-memory state about one or all sessions of an account.
///
/// Session data is not in the store, and survives a reload of the account. The feature drops the
/// state of a session that ends. When the account moves to another node, the data is serialised
/// under a name that is unique among features. The new node reads it with the function given to
/// [`FeatureRegistry::session_data`](crate::FeatureRegistry::session_data).
pub trait SessionData: VersionedRecord + Any + Send + Sync + fmt::Debug {
    /// Whether a stanza filter depends on this data. If so, and the data cannot be deserialised
    /// after the account moves to another node, the session is closed rather than left unfiltered.
    const REQUIRED: bool = false;
}

/// The serialised session data of one feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SerializedSessionData {
    /// The name of the session data type, which selects the deserialiser.
    pub name: String,
    /// Whether a stanza filter depends on this data, so that the session must be closed if it is unreadable.
    pub required: bool,
    /// The encoded session data.
    pub record: Vec<u8>,
}

/// The serialiser for one type of session data.
pub(crate) struct SessionDataSerializer {
    name: &'static str,
    required: bool,
    write: fn(&(dyn Any + Send + Sync)) -> Option<Vec<u8>>,
}

/// Holds the `'static` serialiser of the session data type `T`, because Rust has no generic statics.
struct StaticSessionDataSerializer<T>(PhantomData<T>);

// === impl StaticSessionDataSerializer ===

impl<T: SessionData> StaticSessionDataSerializer<T> {
    const SERIALIZER: &'static SessionDataSerializer = &SessionDataSerializer {
        name: T::NAME,
        required: T::REQUIRED,
        write: |data| data.downcast_ref().map(T::to_record),
    };
}

impl SessionDataSerializer {
    pub(crate) fn of<T: SessionData>() -> &'static Self {
        StaticSessionDataSerializer::<T>::SERIALIZER
    }

    /// Serialises `data`, which must be of this serialiser's type.
    pub(crate) fn serialize(&self, data: &(dyn Any + Send + Sync)) -> SerializedSessionData {
        SerializedSessionData {
            name: self.name.to_owned(),
            required: self.required,
            record: (self.write)(data).unwrap_or_default(),
        }
    }
}
