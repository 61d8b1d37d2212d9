//! A participant in a scene: its connection and its queue of unread events.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use rookery_testkit::{Client, ServerEvent};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::error::StepError;
use crate::expectation::{self, STREAM};
use crate::scene::ActorInitialState;

/// How long an actor waits for an expected event.
pub(crate) const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// A named participant in a scene.
#[derive(Debug)]
pub(crate) struct Actor {
    pub(crate) role: ActorInitialState,
    client: Option<Client>,
    inbox: VecDeque<ActorEvent>,
    /// Whether the next send opens a new stream.
    fresh: bool,
}

/// An event received from the server.
#[derive(Clone, Debug)]
pub(crate) enum ActorEvent {
    /// An element with its raw bytes, or a stream header (without bytes).
    Element(Element, Bytes),
    /// The end of the stream.
    StreamEnd,
    /// The end of the connection.
    Closed,
}

// === impl Actor ===

impl Actor {
    pub(crate) fn new(role: ActorInitialState, client: Option<Client>) -> Self {
        let fresh = matches!(
            role,
            ActorInitialState::Connection { .. } | ActorInitialState::Certified(_)
        );
        Self {
            role,
            client,
            inbox: VecDeque::new(),
            fresh,
        }
    }

    /// The connection, or an error if the actor is not connected.
    pub(crate) fn client(&mut self) -> Result<&mut Client, StepError> {
        let absent = || StepError::Script("is not connected".to_owned());
        self.client.as_mut().ok_or_else(absent)
    }

    /// The full JID of a client that is logged in and connected.
    pub(crate) fn jid(&self) -> Option<&str> {
        let jid = self.client.as_ref()?.jid();
        (!jid.is_empty()).then_some(jid)
    }

    /// Sets whether the next send opens a new stream.
    pub(crate) fn expect_header(&mut self, fresh: bool) {
        self.fresh = fresh;
    }

    /// Replaces the connection and discards unread events.
    pub(crate) fn reconnect(&mut self, client: Client) {
        self.client = Some(client);
        self.inbox.clear();
    }

    /// Takes the connection away from the actor.
    pub(crate) fn take_client(&mut self) -> Option<Client> {
        self.client.take()
    }

    /// Sends raw bytes.
    pub(crate) async fn send(&mut self, bytes: &[u8]) -> Result<(), StepError> {
        let fresh = std::mem::take(&mut self.fresh);
        let client = self.client()?;
        if fresh {
            client.restart();
        }
        client.send(bytes).await?;
        Ok(())
    }

    /// Returns the oldest unread event, or waits for a new one.
    pub(crate) async fn next_event(&mut self) -> Result<ActorEvent, StepError> {
        match self.inbox.pop_front() {
            Some(event) => Ok(event),
            None => self.read_event().await,
        }
    }

    /// Reads the next event from the connection, bypassing the inbox.
    async fn read_event(&mut self) -> Result<ActorEvent, StepError> {
        let client = self.client()?;
        let event = match client
            .receive_until(Instant::now() + RECEIVE_TIMEOUT)
            .await?
        {
            ServerEvent::Element(element) => ActorEvent::Element(element, client.raw().clone()),
            ServerEvent::Header(text) => {
                let header = expectation::parse(&text).unwrap_or_default();
                let header = header.into_iter().next();
                ActorEvent::Element(header.ok_or(StepError::Script(text))?, Bytes::new())
            }
            ServerEvent::StreamEnd => ActorEvent::StreamEnd,
            ServerEvent::Closed => ActorEvent::Closed,
        };
        if let ActorEvent::Element(element, _) = &event {
            let is_restart = element.is("success", "urn:ietf:params:xml:ns:xmpp-sasl");
            self.fresh |= is_restart;
        }
        Ok(event)
    }

    /// Reads until `is_awaited` returns `Done` or the connection closes. Other events are queued or dropped.
    pub(crate) async fn read_until(
        &mut self,
        mut is_awaited: impl FnMut(&Element) -> UnawaitedElementHandling,
    ) -> Result<(), StepError> {
        loop {
            let event = self.read_event().await?;
            let disposition = match &event {
                ActorEvent::Element(element, _) => is_awaited(element),
                ActorEvent::StreamEnd => UnawaitedElementHandling::Keep,
                ActorEvent::Closed => {
                    self.inbox.push_back(event);
                    return Ok(());
                }
            };
            match disposition {
                UnawaitedElementHandling::Done => return Ok(()),
                UnawaitedElementHandling::Drop => {}
                UnawaitedElementHandling::Keep => self.inbox.push_back(event),
            }
        }
    }

    /// Takes all unread events.
    pub(crate) fn unread(&mut self) -> VecDeque<ActorEvent> {
        std::mem::take(&mut self.inbox)
    }
}

/// How to handle an element that arrives while an actor waits for another one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UnawaitedElementHandling {
    /// Queue it for a later step.
    Keep,
    /// Discard it.
    Drop,
    /// Stop waiting: this is the last awaited element.
    Done,
}

// === impl ActorEvent ===

impl ActorEvent {
    /// Whether this event may be an occupant's presence or a subject that a MUC room has resent after moving to another
    /// cluster node.
    pub(crate) fn is_repeated_welcome(&self) -> bool {
        let Self::Element(element, _) = self else {
            return false;
        };
        let is_occupant = || {
            element
                .child("x", "http://jabber.org/protocol/muc#user")
                .is_some()
        };
        let is_subject = || element.child("subject", "jabber:client").is_some();
        rookery_testkit::moves()
            && match element.attribute("type") {
                None => element.name() == "presence" && is_occupant(),
                Some("groupchat") => is_subject(),
                Some(_) => false,
            }
    }

    /// Formats the event for a failure message.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Element(element, _) => to_xml(element),
            Self::StreamEnd => "</stream:stream>".to_owned(),
            Self::Closed => "the end of the connection".to_owned(),
        }
    }

    /// Whether this event is a stream error with this condition.
    pub(crate) fn is_stream_error(&self, condition: &str) -> bool {
        let namespace = "urn:ietf:params:xml:ns:xmpp-streams";
        match self {
            Self::Element(element, _) => {
                element.is("error", STREAM) && element.child(condition, namespace).is_some()
            }
            _ => false,
        }
    }

    pub(crate) fn is_header(&self) -> bool {
        matches!(self, Self::Element(element, _) if element.is("stream", STREAM))
    }
}

/// Serialises an element for a failure message.
pub(crate) fn to_xml(element: &Element) -> String {
    String::from_utf8_lossy(&element.to_bytes("jabber:client")).into_owned()
}
