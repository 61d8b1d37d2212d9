//! Steps that close a stream or a connection, or expect the server to close it.

use rookery_testkit::{Client, ClientError};
use tokio::time::timeout;

use crate::actor::{ActorEvent, RECEIVE_TIMEOUT};
use crate::error::StepError;
use crate::scene::{Action, ActorInitialState};

use super::{HOST, ID_PREFIX, SceneRunner, different};

impl SceneRunner<'_> {
    /// Runs a step that closes or reconnects, or expects the server to close.
    pub(super) async fn end(&mut self, name: &str, action: &Action) -> Result<(), StepError> {
        match action {
            Action::StreamEnds => {
                self.expect_event(name, "</stream:stream>", |event| {
                    matches!(event, ActorEvent::StreamEnd)
                })
                .await
            }
            Action::StreamEndsWith(condition) => self.stream_ends_with(name, condition).await,
            Action::ConnectionEnds => self.expect_closed(name).await,
            Action::HandshakeFails => self.handshake_fails(name).await,
            Action::CloseStream => {
                self.send(name, b"</stream:stream>").await?;
                self.expect_event(name, "</stream:stream>", |event| {
                    matches!(event, ActorEvent::StreamEnd)
                })
                .await?;
                self.expect_closed(name).await
            }
            Action::Disconnect => self.disconnect(name).await,
            Action::LogInAgain => {
                let ActorInitialState::Client { local, resource } = self.actor(name)?.role.clone()
                else {
                    return Err(StepError::Script(
                        "has no resource to log in with".to_owned(),
                    ));
                };
                let local = self.names.local(&local);
                let client = self.log_in(&local, &resource).await?;
                self.actor(name)?.reconnect(client);
                Ok(())
            }
            _ => Err(StepError::Script("this is not an end".to_owned())),
        }
    }

    async fn stream_ends_with(&mut self, name: &str, condition: &str) -> Result<(), StepError> {
        let expected = format!("<stream:error><{condition}/></stream:error>");
        let mut event = self.actor(name)?.next_event().await?;
        // The server sends its own header before a stream error (RFC 6120 §4.9.1.2).
        if event.is_header() {
            event = self.actor(name)?.next_event().await?;
        }
        if !event.is_stream_error(condition) {
            return Err(different(&expected, &event));
        }
        self.expect_event(name, "</stream:stream>", |event| {
            matches!(event, ActorEvent::StreamEnd)
        })
        .await?;
        // The connection may be gone already.
        drop(self.send(name, b"</stream:stream>").await);
        self.expect_closed(name).await
    }

    async fn expect_event(
        &mut self,
        name: &str,
        expected: &str,
        is_it: impl Fn(&ActorEvent) -> bool,
    ) -> Result<(), StepError> {
        let event = self.actor(name)?.next_event().await?;
        if is_it(&event) {
            Ok(())
        } else {
            Err(different(expected, &event))
        }
    }

    async fn expect_closed(&mut self, name: &str) -> Result<(), StepError> {
        self.expect_event(name, "the end of the connection", |event| {
            matches!(event, ActorEvent::Closed)
        })
        .await?;
        self.actor(name)?.take_client();
        Ok(())
    }

    /// Expects a TLS alert (reported as an I/O error or as invalid XML), or a closed connection.
    async fn handshake_fails(&mut self, name: &str) -> Result<(), StepError> {
        let actor = self.actor(name)?;
        let event = actor.next_event().await;
        actor.take_client();
        match event {
            Err(StepError::Client(ClientError::Io(_) | ClientError::Xml(_)))
            | Ok(ActorEvent::Closed) => Ok(()),
            Ok(event) => Err(different("an alert of TLS", &event)),
            Err(cause) => Err(cause),
        }
    }

    /// Drops a connection, and waits until the server has unbound its resource and sent its unavailable presence.
    /// The barrier cannot wait for that, because it covers only connected clients.
    ///
    /// If the session's privacy list denies messages, this can return before the unbind.
    async fn disconnect(&mut self, name: &str) -> Result<(), StepError> {
        let actor = self.actor(name)?;
        let jid = actor.jid().map(str::to_owned);
        if let Some(client) = actor.take_client() {
            client.abort();
        }
        let Some(jid) = jid else { return Ok(()) };
        let mut asker = self.log_in("stagehand", &self.names.suffix).await?;
        let unbound = async {
            ping_until_bounced(&mut asker, &jid).await?;
            // A closing session bounces IQs at once, but holds messages until it has unbound. The hint keeps this
            // one out of offline storage, so it then bounces (RFC 6121 §8.5.3.2.1).
            let id = format!("{ID_PREFIX}unbound");
            let message = format!(
                "<message id='{id}' to='{jid}'><no-store xmlns='urn:xmpp:hints'/></message>"
            );
            asker.send(message).await?;
            asker.until(|it| it.attribute("id") == Some(&id)).await
        };
        let unbound = timeout(RECEIVE_TIMEOUT, unbound).await;
        unbound.map_err(|_| ClientError::Silence)??;
        Ok(())
    }
}

/// Pings a full JID until a ping bounces, which shows that the server has noticed the end of the connection.
async fn ping_until_bounced(asker: &mut Client, jid: &str) -> Result<(), ClientError> {
    let id = format!("{ID_PREFIX}gone");
    let request = format!(
        "<iq type='get' id='{id}' to='{jid}'><ping xmlns='urn:xmpp:ping'/></iq>\
         <iq type='get' id='{ID_PREFIX}ping' to='{HOST}'><ping xmlns='urn:xmpp:ping'/></iq>"
    );
    loop {
        asker.send(&request).await?;
        if asker.element().await?.attribute("id") == Some(&id) {
            return Ok(());
        }
    }
}
