//! The SIP dialog (RFC 3261 §12) of a presence subscription: the Call-ID, tags, routes and sequence
//! numbers that its requests must carry.

use prost::Message;
use rookery_cpim::{HeaderValue, UriScheme, jid_to_uri};

use super::SipAndXmppUserPair;
use crate::message::{SipHeaders, SipMethod, SipRequest, SipResponse, random_id};

/// Maximum encoded size of a SIP dialog's state. The limit is needed because most of that state
/// comes from the peer's headers.
const MAX_DIALOG_BYTES: usize = 4096;

/// The state of a SIP dialog, as a protobuf message that can be stored.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Dialog {
    #[prost(string, tag = "1")]
    call_id: String,
    /// The `From` header of the gateway's requests, with its tag.
    #[prost(string, tag = "2")]
    pub(super) local: String,
    /// The `To` header of the gateway's requests. It has a tag once the peer has answered.
    #[prost(string, tag = "3")]
    remote: String,
    /// The Request-URI of the gateway's requests: the URI in the peer's latest `Contact` header.
    #[prost(string, tag = "4")]
    target: String,
    /// The `Route` headers of the gateway's requests.
    #[prost(string, repeated, tag = "5")]
    routes: Vec<String>,
    /// The `CSeq` number of the gateway's last request.
    #[prost(uint32, tag = "6")]
    pub(super) local_sequence: u32,
    /// The `CSeq` number of the peer's last request.
    #[prost(uint32, tag = "7")]
    remote_sequence: u32,
}

impl Dialog {
    /// Starts a dialog from the XMPP user to the SIP user. `None` if one of them has no SIP URI.
    pub(super) fn start(users: &SipAndXmppUserPair) -> Option<Self> {
        let local = jid_to_uri(users.xmpp.as_jid(), UriScheme::Sip).ok()?;
        let target = jid_to_uri(users.sip.as_jid(), UriScheme::Sip).ok()?;
        Some(Self {
            call_id: random_id() + &random_id(),
            local: format!("<{local}>;tag={}", random_id()),
            remote: format!("<{target}>"),
            target,
            ..Self::default()
        })
    }

    /// Creates the dialog for an incoming SUBSCRIBE request (RFC 3261 §12.1.1).
    pub(super) fn accept(request: &SipRequest) -> Result<Self, SipResponse> {
        let text = |name| request.text(name).unwrap_or_default();
        let mut dialog = Self {
            call_id: text("Call-ID").to_owned(),
            local: format!("{};tag={}", text("To"), random_id()),
            ..Self::default()
        };
        dialog.receive(request)?;
        if dialog.target.is_empty() {
            return Err(SipResponse::because(400, "Missing Contact Header"));
        }
        Ok(dialog)
    }

    /// Whether the SIP peer has answered, so that its dialog tag is known.
    pub(super) fn is_established(&self) -> bool {
        tag(&self.remote).is_some()
    }

    /// Whether a request from the SIP peer belongs to this dialog. A retransmission of the dialog's
    /// first request matches too, although it has no `To` tag.
    pub(super) fn matches(&self, request: &SipRequest) -> bool {
        request.text("Call-ID") == Some(&self.call_id)
            && request
                .tag("To")
                .is_none_or(|it| Some(it) == tag(&self.local))
            && tag(&self.remote).is_none_or(|it| Some(it) == request.tag("From"))
    }

    /// Whether `request` is the latest request that the gateway has sent in this dialog.
    pub(super) fn is_latest(&self, request: &SipRequest) -> bool {
        request.text("Call-ID") == Some(&self.call_id)
            && request.tag("From") == tag(&self.local)
            && request.number("CSeq") == Some(self.local_sequence)
    }

    /// Updates the dialog with a request from the SIP peer (RFC 3261 §12.2.2).
    pub(super) fn receive(&mut self, request: &SipRequest) -> Result<(), SipResponse> {
        let sequence = request.number("CSeq").unwrap_or_default();
        if sequence < self.remote_sequence {
            return Err(SipResponse::because(500, "CSeq Out Of Order"));
        }
        if !self.learn(request, "From", request.list("Record-Route")) {
            return Err(SipResponse::new(513));
        }
        self.remote_sequence = sequence;
        Ok(())
    }

    /// Updates the dialog with a successful response to the gateway's SUBSCRIBE (RFC 3261 §12.1.2).
    pub(super) fn confirm(&mut self, response: &SipResponse) {
        // Ignore a response from a different device. A proxy may fork the SUBSCRIBE to several
        // devices, and another one's NOTIFY may have established the dialog already
        // (RFC 3856 §6.9).
        if tag(&self.remote).is_none_or(|it| Some(it) == response.tag("To")) {
            let mut routes = response.list("Record-Route");
            routes.reverse();
            self.learn(response, "To", routes);
        }
    }

    /// Updates the Request-URI from the `Contact` header of a peer's message. The peer's first
    /// message also sets its tag and the routes. Returns false, and changes nothing, if the dialog
    /// would become too large.
    fn learn(&mut self, message: &impl SipHeaders, remote_header: &str, routes: Vec<&str>) -> bool {
        let mut changed = self.clone();
        if !self.is_established() {
            message
                .text(remote_header)
                .unwrap_or_default()
                .clone_into(&mut changed.remote);
            changed.routes = routes.into_iter().map(str::to_owned).collect();
        }
        let contact = message
            .list("Contact")
            .first()
            .map(|it| HeaderValue::parse(it).value);
        if let Some(contact) = contact.filter(|it| it.bytes().all(|byte| byte.is_ascii_graphic())) {
            contact.clone_into(&mut changed.target);
        }
        let fits = changed.encoded_len() <= MAX_DIALOG_BYTES;
        if fits {
            *self = changed;
        }
        fits
    }

    /// Raises the `CSeq` number to one derived from the clock, as RFC 3261 §12.2.1.1 suggests for a first number.
    ///
    /// After a restore from a backup, the stored number is lower than the peer has seen. The peer refuses that with
    /// status 500, but accepts a gap (RFC 3261 §12.2.2).
    pub(super) fn skip_ahead(&mut self, unix_milliseconds: u64) {
        let clock = u32::try_from(unix_milliseconds / 2000).unwrap_or_default();
        self.local_sequence = self.local_sequence.max(clock);
    }

    /// Builds the gateway's next request in this dialog (RFC 3261 §12.2.1.1).
    pub(super) fn request(&mut self, method: SipMethod) -> SipRequest {
        self.local_sequence += 1;
        let request = SipRequest::new(method, self.target.clone(), self.local_sequence)
            .with("From", &self.local)
            .with("To", &self.remote)
            .with("Call-ID", &self.call_id);
        self.routes
            .iter()
            .fold(request, |request, route| request.with("Route", route))
    }
}

fn tag(header: &str) -> Option<&str> {
    HeaderValue::parse(header).parameter("tag")
}
