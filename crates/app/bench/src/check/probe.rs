//! The XMPP steps of `rookery check probe`. They leave nothing behind: messages are not archived, and the room is destroyed.

use std::net::SocketAddr;

use rookery_xml::{Element, escape_attribute};

use super::{CheckTlsOptions, LoginCheckCredentials};
use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::session::BenchSession;
use crate::stanza;

const MUC: &str = "http://jabber.org/protocol/muc";
const UPLOAD: &str = "urn:xmpp:http:upload:0";
const DISCO: &str = "http://jabber.org/protocol/disco";
/// Has a message stored until its delivery, like any other, but not archived (XEP-0334 §4.1).
const CONTENT: &str = "<body>probe</body><no-permanent-store xmlns='urn:xmpp:hints'/>";

/// A client of the probe that has logged in.
#[derive(Debug)]
pub struct ProbeClient {
    harness: BenchHarness,
    session: BenchSession,
    user: String,
    domain: String,
}

/// The URLs of an upload slot (XEP-0363 §4).
#[derive(Debug)]
pub struct ProbeSlot {
    /// Where to upload the file.
    pub put: String,
    /// The headers of that request.
    pub headers: Vec<(String, String)>,
    /// Where to fetch it.
    pub get: String,
}

impl ProbeClient {
    /// Logs in at the first reachable address, and sends initial presence.
    ///
    /// # Errors
    /// The error names the login step that failed.
    pub async fn log_in(
        account: &LoginCheckCredentials,
        security: &CheckTlsOptions,
        servers: &[SocketAddr],
    ) -> Result<Self, BenchError> {
        let harness = account.harness(security)?;
        let (mut session, _) = super::login::at_first(&harness, servers).await?;
        session.send("<presence/>").await?;
        Ok(Self {
            harness,
            session,
            user: escape(&account.user),
            domain: escape(&account.domain),
        })
    }

    /// Sends a message, and waits until the other client has it.
    ///
    /// # Errors
    /// When it bounces, or a connection fails.
    pub async fn send_to(&mut self, other: &mut Self) -> Result<(), BenchError> {
        let (id, user, domain) = (self.id("message"), &other.user, &other.domain);
        self.session
            .send(&format!(
                "<message type='chat' id='{id}' to='{user}@{domain}'>{CONTENT}</message>"
            ))
            .await?;
        tokio::select! {
            arrived = other.wait_for("the message", &id) => arrived,
            bounced = self.wait_for("the message", &id) => bounced,
        }
    }

    /// Joins a room, and posts. Without `room`, it creates one and destroys it afterwards.
    ///
    /// # Errors
    /// When the room refuses a step, or the connection fails.
    pub async fn post(&mut self, room: Option<&str>) -> Result<(), BenchError> {
        let jid = match room {
            Some(room) => escape(room),
            None => format!(
                "{}-probe@{}",
                self.user.clone(),
                self.find_service(MUC).await?
            ),
        };
        let (join, post, nick) = (self.id("join"), self.id("post"), &self.user);
        let history = "<history maxstanzas='0'/>";
        self.session
            .send(&format!(
                "<presence id='{join}' to='{jid}/{nick}'><x xmlns='{MUC}'>{history}</x></presence>"
            ))
            .await?;
        self.wait_for("the join", &join).await?;
        let as_owner = |payload| {
            format!(
                "<iq type='set' id='owner' to='{jid}'><query xmlns='{MUC}#owner'>{payload}</query></iq>"
            )
        };
        if room.is_none() {
            let private = "<x xmlns='jabber:x:data' type='submit'><field var='muc#roomconfig_publicroom'><value>0</value></field>\
                 <field var='muc#roomconfig_membersonly'><value>1</value></field>\
                 <field var='muc#roomconfig_persistentroom'><value>0</value></field></x>";
            self.session
                .require("the room's configuration", "owner", &as_owner(private))
                .await?;
        }
        self.session
            .send(&format!(
                "<message type='groupchat' id='{post}' to='{jid}'>{CONTENT}</message>"
            ))
            .await?;
        self.wait_for("the post", &post).await?;
        if room.is_none() {
            self.session
                .require("the room's destruction", "owner", &as_owner("<destroy/>"))
                .await?;
        }
        Ok(())
    }

    /// Requests a slot for a file that expires at `expiry`, a time as in XEP-0082.
    ///
    /// # Errors
    /// When the service refuses, or the connection fails.
    pub async fn request_slot(
        &mut self,
        size: usize,
        expiry: &str,
    ) -> Result<ProbeSlot, BenchError> {
        let service = self.find_service(UPLOAD).await?;
        let request = format!(
            "<iq type='get' id='slot' to='{service}'><request xmlns='{UPLOAD}' filename='probe.txt' size='{size}' content-type='text/plain'>\
             <ephemeral xmlns='urn:xmpp:http:upload:purpose:0' expire-before='{expiry}'/></request></iq>"
        );
        let answer = Element::parse_str(
            &self
                .session
                .require("an upload slot", "slot", &request)
                .await?,
        )?;
        let part = |name| answer.child("slot", UPLOAD)?.child(name, UPLOAD);
        let url = |name| {
            let url = part(name).and_then(|it| it.attribute("url"));
            url.map(str::to_owned)
                .ok_or(BenchError::MissingPrerequisite(
                    "the upload slot has no URL",
                ))
        };
        let headers = part("put").into_iter().flat_map(Element::children);
        Ok(ProbeSlot {
            put: url("put")?,
            headers: headers
                .filter_map(|it| Some((it.attribute("name")?.to_owned(), it.text().into_owned())))
                .collect(),
            get: url("get")?,
        })
    }

    /// Acknowledges all stanzas, and logs out.
    ///
    /// # Errors
    /// When the server does not close the stream.
    pub async fn log_out(self) -> Result<(), BenchError> {
        self.session.close(self.harness.options()).await
    }

    fn id(&self, step: &str) -> String {
        format!("probe-{step}-{}", self.harness.run_id)
    }

    /// Waits for the stanza with this id, and fails if that is an error.
    async fn wait_for(&mut self, step: &'static str, id: &str) -> Result<(), BenchError> {
        loop {
            let text = self.session.stanza().await?;
            match stanza::attribute(text.as_bytes(), "id") {
                Some(it) if it == id && stanza::is_error(text.as_bytes()) => {
                    return Err(BenchError::Refused(
                        step,
                        stanza::error_element(&text).to_owned(),
                    ));
                }
                Some(it) if it == id => return Ok(()),
                _ => {}
            }
        }
    }

    /// Finds the host's first service with this feature (XEP-0030). Gateways to other networks do not count.
    async fn find_service(&mut self, feature: &'static str) -> Result<String, BenchError> {
        let query = |to: &str, kind| {
            format!("<iq type='get' id='disco' to='{to}'><query xmlns='{DISCO}#{kind}'/></iq>")
        };
        let items = Element::parse_str(
            &self
                .session
                .require("service discovery", "disco", &query(&self.domain, "items"))
                .await?,
        )?;
        let items = items
            .children()
            .flat_map(Element::children)
            .filter_map(|it| it.attribute("jid"));
        let mut services: Vec<_> = items.map(escape).collect();
        // The built-in services come first, so that a silent component holds up nothing.
        services.sort_by_key(|it| {
            !it.starts_with(if feature == MUC {
                "conference."
            } else {
                "upload."
            })
        });
        for service in services {
            let info = Element::parse_str(
                &self
                    .session
                    .send_iq("disco", &query(&service, "info"))
                    .await?,
            )?;
            let has = |name, value| {
                info.children()
                    .flat_map(Element::children)
                    .any(|it| it.attribute(name) == Some(value))
            };
            if has("var", feature) && !has("category", "gateway") {
                return Ok(service);
            }
        }
        Err(BenchError::NotOffered(feature))
    }
}

fn escape(text: &str) -> String {
    let mut escaped = Vec::new();
    escape_attribute(text, &mut escaped);
    String::from_utf8_lossy(&escaped).into_owned()
}
