//! Performs a room's actions after its changes were stored.

use std::sync::Arc;

use futures_util::FutureExt;
use rookery_delivery::{FlowControlPermit, RoutedPayload};
use rookery_homes::ServiceOutput;
use rookery_stanza::{Jid, MessageType, StanzaType};

use super::{RoomActorEvent, RoomActorState};
use crate::home::RoomActionAfterWrite;
use crate::room::{CopyHolders, DeletedAuthor};

impl RoomActorState {
    /// Performs one of the room's actions, after the room's changes were stored. Returns the stanzas to send; an action
    /// that needs the archive runs in a spawned task instead.
    pub(super) fn start(
        &self,
        out: RoomActionAfterWrite,
        permit: Option<&FlowControlPermit>,
        output: &mut ServiceOutput<Self>,
    ) -> Option<RoutedPayload> {
        let task = || (Arc::clone(&self.context), self.handle.entity().clone());
        match out {
            RoomActionAfterWrite::One(stanza) => return Some(RoutedPayload::One(stanza, None)),
            RoomActionAfterWrite::Many(stanza, to) => {
                if stanza.kind == StanzaType::Message(MessageType::Groupchat) {
                    self.context.shared.metrics.recipients.observe(to.len());
                }
                return Some(RoutedPayload::Many(stanza, to));
            }
            RoomActionAfterWrite::Archive(request, view) => {
                let (context, room) = task();
                output.spawn(async move {
                    let batch = context.answer_archive_query(&room, request, view).await;
                    context.inlet.submit_with_backpressure(batch)?.await;
                    None
                });
            }
            RoomActionAfterWrite::Moderate(retraction, moderation) => {
                let ((context, room), holders) = (task(), self.copy_holders());
                output.spawn(async move {
                    let id = retraction.id.clone();
                    let found = context.store.retract(&room, retraction, &holders).await;
                    Some(RoomActorEvent::Moderated(id, found, moderation))
                });
            }
            RoomActionAfterWrite::Erase(erasure) => {
                let ((context, room), holders) = (task(), self.copy_holders());
                output.spawn(async move {
                    let erased = (context.store).erase(
                        &room,
                        &erasure.messages,
                        &erasure.tombstone,
                        &holders,
                    );
                    Some(RoomActorEvent::Erased(erased.await, erasure))
                });
            }
            RoomActionAfterWrite::EraseDeleted(author) => {
                self.erase_deleted(author, permit, output);
            }
            RoomActionAfterWrite::Clear(until) => {
                let ((context, room), holders) = (task(), self.copy_holders());
                output.spawn(async move {
                    if let Err(error) = context.store.clear(&room, until, &holders).await {
                        tracing::warn!(%room, %error, "cannot clear the room's archive; the requester gets an error");
                    }
                    None
                });
            }
            RoomActionAfterWrite::CheckSession(client) => self.check_sessions(vec![client], output),
            RoomActionAfterWrite::OptionsIgnored(names) => {
                let (room, options) = (self.handle.entity(), format!("{:.500}", names.join(" ")));
                tracing::warn!(%room, ?options, "a room's owner has set options that have no effect");
            }
            RoomActionAfterWrite::Followers(_) => {}
        }
        None
    }

    fn copy_holders(&self) -> CopyHolders {
        self.home
            .as_ref()
            .map(|it| it.copy_holders())
            .unwrap_or_default()
    }

    /// Erases the messages of a deleted account in a spawned task.
    fn erase_deleted(
        &self,
        author: DeletedAuthor,
        permit: Option<&FlowControlPermit>,
        output: &mut ServiceOutput<Self>,
    ) {
        let (queue, context) = (Arc::clone(&self.deleted_authors), Arc::clone(&self.context));
        let erased = queue.erase(
            context,
            self.handle.clone(),
            author,
            self.copy_holders(),
            permit.cloned(),
        );
        output.spawn(erased.map(|()| None));
    }

    /// Looks up the sessions of these clients, so that the room can remove those whose sessions have ended.
    pub(super) fn check_sessions(&self, clients: Vec<Jid>, output: &mut ServiceOutput<Self>) {
        let bound = self.context.inlet.bind_statuses(clients.clone());
        output.spawn(bound.map(|bound| Some(RoomActorEvent::Sessions(clients, bound))));
    }
}
