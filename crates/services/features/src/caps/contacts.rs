//! Tracks the online clients of contacts on other servers.
//!
//! They get the last PEP items only on initial presence or changed capabilities (XEP-0163 §4.3.3), not on every
//! presence update.

use std::collections::VecDeque;
use std::sync::Arc;

use rookery_extension::{AccountView, SessionData};
use rookery_stanza::Jid;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use super::announcement::CapsAnnouncement;

/// Maximum number of remote contacts' clients that are tracked per account. Beyond this, the oldest
/// client is forgotten; its next presence then gets the last PEP items again.
const MAX_CLIENTS: usize = 512;

/// The online clients of an account's remote contacts, with their caps announcements, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct RemoteContactClients(VecDeque<Arc<(Jid, CapsAnnouncement)>>);

/// Whether a client of a contact on another server has announced its capabilities to the account.
pub(crate) fn knows_contact(account: AccountView<'_>, client: &Jid) -> bool {
    RemoteContactClients::announcement(account, client).is_some()
}

// === impl RemoteContactClients ===

impl RemoteContactClients {
    pub(super) fn announcement<'a>(
        account: AccountView<'a>,
        client: &Jid,
    ) -> Option<&'a CapsAnnouncement> {
        let Self(clients) = account.feature_state.get()?;
        clients.iter().find(|it| it.0 == *client).map(|it| &it.1)
    }

    /// Returns a copy of the account's list of remote clients in which `client` has this caps
    /// announcement. If `announcement` is `None`, the client is removed instead.
    pub(super) fn updated(
        account: AccountView<'_>,
        client: &Jid,
        announcement: Option<CapsAnnouncement>,
    ) -> Option<Self> {
        let Self(mut clients) = account.feature_state.get().cloned().unwrap_or_default();
        clients.retain(|it| it.0 != *client);
        clients.extend(announcement.map(|it| Arc::new((client.clone(), it))));
        if clients.len() > MAX_CLIENTS {
            clients.pop_front();
        }
        (!clients.is_empty()).then_some(Self(clients))
    }
}

impl SessionData for RemoteContactClients {}

/// The list of remote clients is not serialised: it starts empty when the account moves to another
/// node.
impl VersionedRecord for RemoteContactClients {
    const NAME: &'static str = "clients of remote contacts";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode_body(_: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::default())
    }
}
