//! Applies PEP node changes and keeps their legacy equivalents (vCard, avatar hash, bookmarks) in sync.

use rookery_extension::{AccountView, FeatureAction, FeatureStateUpdate, IqAnswerWithActions};
use rookery_pubsub::{PubsubNodeChange, PubsubNodeMap};
use rookery_stanza::{BareJid, Jid, MessageType, Stanza, StanzaError, ns};
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_storage::{AccountRecordWrite, WriteFencingToken};

use super::{PepNodes, nodes, random_id, send};
use crate::chat_notifications::ChatPushSettings;
use crate::{
    avatar_conversion, bookmarks, caps, displayed, private_storage, vcard, vcard_avatar, vcard4,
};

/// Store writes and actions that accompany a change to a PEP node.
#[derive(Debug, Default)]
pub(crate) struct PepSideEffects {
    /// Store writes made in the same transaction as the node change.
    pub(crate) writes: Vec<AccountRecordWrite>,
    /// Actions that the account's actor performs after the write, before any PEP notification is
    /// sent.
    pub(crate) actions: Vec<FeatureAction>,
    /// Whether to skip updating the legacy copies of PEP data (vcard-temp, XEP-0048 bookmarks). Set
    /// when the change originated in such a copy.
    pub(crate) skip_legacy_sync: bool,
}

/// An account's in-memory PEP state.
#[derive(Debug)]
pub(super) struct PepState {
    /// The token that store writes must carry, so that the store can reject them if the account has moved to another
    /// cluster node.
    fence: WriteFencingToken,
    pub(super) nodes: PubsubNodeMap,
    pub(super) chats: ChatPushSettings,
    /// The sessions that want notifications of the `storage:bookmarks` node.
    legacy_clients: Vec<Jid>,
}

// === impl PepState ===

impl PepState {
    pub(super) fn of(account: AccountView<'_>) -> Self {
        let mut legacy_clients = Vec::new();
        account.sessions.each(&mut |session| {
            let capabilities = caps::of_session(account, session.jid);
            if capabilities.is_some_and(|it| it.wants_notifications(bookmarks::LEGACY)) {
                legacy_clients.push(session.jid.clone());
            }
        });
        Self {
            fence: account.fence,
            legacy_clients,
            nodes: nodes(account),
            chats: account.feature_state.get().cloned().unwrap_or_default(),
        }
    }
}

/// Stores PEP node changes in one transaction with the matching vCard and legacy bookmark updates.
/// Also applies them to `kept`, the account's in-memory PEP state.
pub(super) async fn apply_changes(
    account: &BareJid,
    changes: Vec<PubsubNodeChange>,
    records: &QuotaLimitedRecordStore,
    kept: &mut PepState,
    besides: PepSideEffects,
) -> Result<IqAnswerWithActions, StanzaError> {
    let PepSideEffects {
        mut writes,
        actions: orders,
        skip_legacy_sync: is_complete,
    } = besides;
    let (mut answer, mut before, mut after) = (None, orders, Vec::new());
    let changes_bookmarks = changes.iter().any(|change| {
        let (items, gone) = change.items();
        change.name() == bookmarks::NODE && (change.empties() || items.len() + gone.len() > 0)
    });
    for change in changes {
        if !is_complete {
            let legacy_updates = legacy_updates(&change, records, account).await?;
            writes.extend(legacy_updates.writes);
            before.extend(legacy_updates.actions);
        }
        match change.name() {
            bookmarks::NODE => {
                if change.empties() {
                    writes.push(kept.chats.clear());
                }
                let (items, gone) = change.items();
                let items = items.iter().map(|item| (&*item.id, item.payload.as_ref()));
                for (chat, bookmark) in items.chain(gone.into_iter().map(|id| (id, None))) {
                    writes.extend(kept.chats.change(chat, bookmark));
                    after.extend(bookmarks::leave_action(chat, bookmark));
                }
                let chats = FeatureStateUpdate::new(kept.chats.clone().or_none());
                before.push(FeatureAction::UpdateState(chats));
            }
            displayed::NODE => {
                let shown = change.items().0.into_iter().filter_map(|item| {
                    displayed::displayed_action(account, &item.id, item.payload.as_ref()?)
                });
                after.extend(shown);
            }
            _ => {}
        }
        let (own, changed) = change.prepare(records).await?;
        writes.extend(own);
        kept.nodes.put(&changed.name, changed.node);
        bookmarks::keep_private(&mut kept.nodes);
        answer = changed.answer;
        after.extend(changed.notices.into_iter().map(send));
    }
    records.write(account.clone(), kept.fence, writes).await?;
    if changes_bookmarks && !kept.legacy_clients.is_empty() {
        // Ignore a failed read: the change is already stored, and only the notification for clients
        // that use XEP-0048 bookmarks is lost.
        let notification = legacy_notification(records, account).await.ok();
        let clients = kept.legacy_clients.clone();
        after.extend(notification.map(|it| FeatureAction::SendToMany(it, clients)));
    }
    let nodes = (!kept.nodes.is_empty()).then(|| PepNodes(kept.nodes.clone()));
    before.push(FeatureAction::UpdateState(FeatureStateUpdate::new(nodes)));
    Ok(IqAnswerWithActions {
        answer: Ok(answer),
        before,
        after,
    })
}

/// Builds the notification of the `storage:bookmarks` node, with all bookmarks (XEP-0402 §5.3).
async fn legacy_notification(
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
) -> Result<Stanza, StanzaError> {
    let storage = private_storage::bookmarks(records, account).await?;
    let storage = bookmarks::storage(storage, records, account).await?;
    let event = rookery_pubsub::event(bookmarks::legacy_items(ns::PUBSUB_EVENT, storage));
    let message = Stanza::message(MessageType::Headline).with_from(account.to_jid());
    Ok(message.with_id(random_id()).with_payload(event))
}

/// Returns the updates that keep the vCard, the avatar hash and the legacy bookmarks in sync with a PEP node change.
async fn legacy_updates(
    change: &PubsubNodeChange,
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
) -> Result<PepSideEffects, StanzaError> {
    let mut besides = PepSideEffects::default();
    let newest = change
        .items()
        .0
        .last()
        .and_then(|item| item.payload.as_ref());
    match change.name() {
        avatar_conversion::METADATA if newest.is_some() || change.is_removal() => {
            let hash = avatar_conversion::hash(newest);
            besides.writes.push(vcard_avatar::write(hash.as_ref()));
            besides
                .actions
                .push(FeatureAction::UpdateState(FeatureStateUpdate::new(hash)));
        }
        vcard4::NODE if newest.is_some() || change.is_removal() => {
            besides
                .writes
                .push(vcard::replace_from_vcard4(newest, records, account).await?);
        }
        // Also clear the legacy copy in private storage, or the deleted bookmarks would be imported again.
        bookmarks::NODE if change.empties() => {
            let storage = private_storage::bookmarks(records, account).await?;
            besides.writes.push(private_storage::without_rooms(storage));
        }
        _ => {}
    }
    Ok(besides)
}
