//! Convenience methods for common client actions.

use rookery_xml::{Element, escape_text};

use crate::client::{Client, ClientError};

const CLIENT: &str = "jabber:client";

// === impl Client ===

impl Client {
    /// The next element that matches. Earlier elements are discarded.
    pub async fn until(
        &mut self,
        mut matches: impl FnMut(&Element) -> bool,
    ) -> Result<Element, ClientError> {
        loop {
            let element = self.element().await?;
            if matches(&element) {
                return Ok(element);
            }
        }
    }

    /// Sends initial presence, and waits for the server to echo it.
    pub async fn become_available(&mut self, priority: i8) -> Result<(), ClientError> {
        let presence = format!("<presence><priority>{priority}</priority></presence>");
        self.send(presence).await?;
        let own = self.jid().to_owned();
        let shown =
            |it: &Element| it.is("presence", CLIENT) && it.attribute("from") == Some(own.as_str());
        self.until(shown).await?;
        Ok(())
    }

    /// Sends a chat message.
    pub async fn tell(&mut self, to: &str, body: &str) -> Result<(), ClientError> {
        let mut message = format!("<message to='{to}' type='chat'><body>").into_bytes();
        escape_text(body, &mut message);
        message.extend_from_slice(b"</body></message>");
        self.send(message).await
    }

    /// The next message.
    pub async fn hear(&mut self) -> Result<Element, ClientError> {
        self.until(|it| it.is("message", CLIENT)).await
    }

    /// Sends an IQ and returns the response. Earlier elements are discarded.
    ///
    /// `id` must be the request's id.
    pub async fn ask(
        &mut self,
        id: &str,
        request: impl AsRef<[u8]>,
    ) -> Result<Element, ClientError> {
        self.send(request).await?;
        self.until(|it| it.is("iq", CLIENT) && it.attribute("id") == Some(id))
            .await
    }

    /// Pings an address (XEP-0199), and returns the response.
    pub async fn ping(&mut self, to: &str) -> Result<Element, ClientError> {
        let request =
            format!("<iq to='{to}' type='get' id='ping'><ping xmlns='urn:xmpp:ping'/></iq>");
        self.ask("ping", request).await
    }

    /// Closes the stream, and waits until the server has closed its own and the connection.
    pub async fn log_out(mut self) -> Result<(), ClientError> {
        self.send("</stream:stream>").await?;
        self.closed().await
    }
}
