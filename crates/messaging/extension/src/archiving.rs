//! The extension point that decides which conversations are archived.

use rookery_stanza::Jid;

use crate::account::AccountView;
use crate::host::VirtualHost;

/// Decides whether an account's messages with a contact go into its archive.
///
/// Called synchronously for each message whose content is worth archiving. If the policy panics, the message is not
/// archived, because unwanted archiving cannot be undone.
pub trait ArchivingPolicy: Send + Sync + 'static {
    /// Whether the account's messages with `contact` are archived (XEP-0441 §2.3.2, §2.3.3).
    ///
    /// `contact` is the `to` of a sent message or the `from` of a received one. `host` is the account's host.
    fn should_archive(&self, contact: &Jid, host: &VirtualHost, account: AccountView<'_>) -> bool;
}
