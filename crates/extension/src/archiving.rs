//! The extension point that decides which conversations are archived.

use rookery_stanza::Jid;

use crate::account::AccountView;
use crate::host::Host;

/// Decides whether an account's messages with a contact go into its archive.
///
/// Called synchronously for each message whose content qualifies. A panic keeps the message out of the archive,
/// because unwanted archiving cannot be undone.
pub trait Archiving: Send + Sync + 'static {
    /// Whether messages with `contact` are archived: for one that the account sends, its `to`, for one that it
    /// receives, its `from` (XEP-0441 §2.3.2, §2.3.3). `host` is that of the account.
    fn archives(&self, contact: &Jid, host: &Host, account: AccountView<'_>) -> bool;
}
