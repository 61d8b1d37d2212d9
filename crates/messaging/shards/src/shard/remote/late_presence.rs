//! Corrects unavailable presence that arrives after its account has moved.

use rookery_accounts::AccountEffect;
use rookery_delivery::{NodeId, RoutedPayload};
use rookery_stanza::{Jid, PresenceType, StanzaType};

use super::AccountToNodeRouter;

impl AccountToNodeRouter<'_> {
    /// The probes that correct unavailable presence from an account's former home, if its JID has a session.
    ///
    /// The presence of that session, from the new home, may have overtaken it.
    pub(super) fn probes_after(
        &self,
        content: &RoutedPayload,
        source: NodeId,
    ) -> Vec<AccountEffect> {
        let (stanza, recipients) = match content {
            RoutedPayload::One(stanza, _) => (stanza, stanza.to.as_slice()),
            RoutedPayload::Many(stanza, to) => (stanza, to.as_slice()),
            RoutedPayload::Probe(..) => return Vec::new(),
        };
        let (StanzaType::Presence(PresenceType::Unavailable), Some(sender), Some(remote)) =
            (stanza.kind, &stanza.from, &self.local.remote)
        else {
            return Vec::new();
        };
        let account = sender.bare();
        let is_outdated = (remote.nodes.sessions(&account).iter()).any(|it| it.0.jid == *sender)
            && remote.nodes.home(&account) != Some(source);
        let contacts = recipients
            .iter()
            .filter(|it| is_outdated && it.bare_str() != account.as_str());
        let probe = |contact: &Jid| AccountEffect::Probe {
            from: contact.clone(),
            to: vec![account.to_jid()],
        };
        contacts.map(probe).collect()
    }
}
