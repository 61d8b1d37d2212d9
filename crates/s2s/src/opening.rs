//! Opens a stream to another server, without I/O (RFC 6120 §4 to §6 as the initiating entity).

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::{StreamCondition, StreamError, ns};
use rookery_stream::{Config, Frame, Framing, limits, stream_error};
use rookery_xml::Element;

use crate::dialback::{self, Addresses, Verdict};
use crate::header::{self, Greeting};
use crate::pair::Pair;
use crate::policy::Policy;
use crate::stream::{Opened, Proof, Stream, addresses, verdict};
use crate::two_way;

/// What the stream is for.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// To send stanzas, and to take some if the other server can send them by it (XEP-0288).
    Stanzas { both_ways: bool },
    /// To ask whether a key that was sent on the stream of this id is its own (XEP-0220 §2.1.2).
    Verify { id: String, key: String },
}

/// What the stream wants done.
#[derive(Debug)]
pub(crate) enum Effect {
    Send(Vec<u8>),
    StartTls,
    /// Stanzas may be sent.
    Ready,
    /// Whether the key is the other server's.
    Verdict(Verdict),
    Failed(Refusal),
    /// The other server ends the stream.
    End,
}

/// Why there is no stream.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the other server offers no TLS")]
    NoTls,
    #[error("its certificate does not prove its domain, and nothing else counts")]
    Untrusted,
    #[error("it offers no way to prove who we are")]
    NoProof,
    #[error("it does not believe who we are: {0}")]
    Disbelieved(Verdict),
    #[error("it ends the stream: {0}")]
    Stream(StreamError),
}

/// How far the stream has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Header,
    Features,
    /// An answer to `<starttls/>`.
    Tls,
    /// An answer to our certificate.
    Sasl,
    /// An answer to our key, or to the question about somebody's.
    Dialback,
    Ready,
    Ended,
}

/// The stream.
#[derive(Debug)]
pub(crate) struct Opening {
    config: Arc<Config>,
    policy: Arc<Policy>,
    pair: Pair,
    /// `pair` as it is written on this stream: see [`header::spelled`].
    spelled: Pair,
    purpose: Purpose,
    framing: Framing,
    greeting: Option<Greeting>,
    state: State,
    /// With TLS: whether the other server's certificate proves its domain.
    is_proven: Option<bool>,
    has_authenticated: bool,
    /// It has said that it takes keys, and that it takes more of them on an open stream (XEP-0220 §2.4).
    takes_keys: bool,
    takes_more_keys: bool,
    /// It can acknowledge stanzas (XEP-0198 §3).
    acknowledges: bool,
    is_two_way: bool,
    /// How large stanzas may be that it takes (XEP-0478).
    most_bytes: Option<usize>,
}

// === impl Opening ===

impl Opening {
    pub(crate) fn new(
        config: Arc<Config>,
        policy: Arc<Policy>,
        pair: Pair,
        purpose: Purpose,
    ) -> Self {
        Self {
            framing: Framing::new(&config.limits(true)),
            config,
            policy,
            spelled: pair.clone(),
            pair,
            purpose,
            greeting: None,
            state: State::Header,
            is_proven: None,
            has_authenticated: false,
            takes_keys: false,
            takes_more_keys: false,
            acknowledges: false,
            is_two_way: false,
            most_bytes: None,
        }
    }

    /// Writes the domains this way.
    pub(crate) fn with_spelling(self, spelled: Pair) -> Self {
        Self { spelled, ..self }
    }

    /// Whether the peer's certificate is valid for its domain.
    pub(crate) fn is_peer_proven(&self) -> bool {
        self.is_proven == Some(true)
    }

    /// Whether the other server believes our certificate.
    pub(crate) fn has_authenticated(&self) -> bool {
        self.has_authenticated
    }

    /// The stream, when it is ready. `proof`: whether the other server's certificate proves a domain.
    pub(crate) fn finish(self, proof: Proof) -> Option<Stream> {
        let opened = Opened {
            greeting: self.greeting.filter(|_| self.state == State::Ready)?,
            config: self.config,
            policy: self.policy,
            framing: self.framing,
            pair: self.pair,
            spelled_remote: self.spelled.remote,
            is_two_way: self.is_two_way,
            takes_keys: self.takes_more_keys,
            acknowledges: self.acknowledges,
            most_bytes: self.most_bytes,
        };
        Some(Stream::opened(opened, proof))
    }

    /// Opens the stream, once the connection is there and again whenever it begins anew.
    pub(crate) fn begin(&mut self, effects: &mut Vec<Effect>) {
        self.framing = Framing::new(&self.config.limits(true));
        self.greeting = None;
        self.state = State::Header;
        let Pair { local, remote } = &self.spelled;
        effects.push(Effect::Send(header::write(
            Some(local),
            Some(remote),
            None,
            true,
        )));
    }

    /// TLS is there. Whether the certificate is one of the domain.
    pub(crate) fn secured(&mut self, is_proven: bool, effects: &mut Vec<Effect>) {
        self.is_proven = Some(is_proven);
        if is_proven || self.policy.trusts_dns_for(&self.pair.remote) {
            self.begin(effects);
        } else {
            self.fail(Refusal::Untrusted, effects);
        }
    }

    pub(crate) fn receive(&mut self, bytes: &[u8], effects: &mut Vec<Effect>) {
        self.framing.push(bytes);
        // What comes behind is said on the open stream.
        while !matches!(self.state, State::Ready | State::Ended) {
            let done = match self.framing.next_frame() {
                Ok(Some(frame)) => self.frame(frame, effects),
                Ok(None) => return,
                Err(refused) => Err(stream_error(refused)),
            };
            if let Err(error) = done {
                let mut out = error.to_bytes().to_vec();
                out.extend_from_slice(b"</stream:stream>");
                effects.push(Effect::Send(out));
                self.fail(Refusal::Stream(error), effects);
            }
            if let Some(Effect::StartTls) = effects.last() {
                return;
            }
        }
    }

    fn fail(&mut self, refusal: Refusal, effects: &mut Vec<Effect>) {
        self.state = State::Ended;
        effects.push(Effect::Failed(refusal));
    }

    fn frame(&mut self, frame: Frame, effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        match frame {
            Frame::Whitespace => Ok(()),
            Frame::End => {
                self.state = State::Ended;
                effects.push(Effect::End);
                Ok(())
            }
            Frame::Header(bytes) => {
                let greeting = Greeting::read(&bytes, self.framing.limits())?;
                let has_features = greeting.has_features;
                self.takes_keys |= greeting.knows_dialback();
                self.greeting = Some(greeting);
                self.state = State::Features;
                if !has_features {
                    self.go_on(None, effects);
                }
                Ok(())
            }
            Frame::Element(bytes) => {
                let Some(greeting) = &self.greeting else {
                    return Err(StreamCondition::BadFormat.into());
                };
                let element = greeting.element(&bytes, self.framing.limits())?;
                self.element(&element, effects)
            }
        }
    }

    fn element(&mut self, element: &Element, effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        match (self.state, element.name(), element.namespace()) {
            (_, "error", ns::STREAM) => {
                let error = StreamError::parse(element);
                self.fail(Refusal::Stream(error), effects);
            }
            (State::Features, "features", ns::STREAM) => self.go_on(Some(element), effects),
            (State::Tls, "proceed", ns::TLS) => effects.push(Effect::StartTls),
            (State::Tls, _, ns::TLS) => self.fail(Refusal::NoTls, effects),
            (State::Sasl, "success", ns::SASL) => {
                self.has_authenticated = true;
                self.begin(effects);
            }
            // XEP-0178 §3: the other server may go on with dialback.
            (State::Sasl, "failure", ns::SASL) => self.send_key(effects),
            (State::Dialback, "result" | "verify", dialback::NAMESPACE) => {
                self.answered(element, effects)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Takes the next step that the features allow.
    fn go_on(&mut self, features: Option<&Element>, effects: &mut Vec<Effect>) {
        let has = |name: &str, namespace: &str| {
            features.is_some_and(|features| features.child(name, namespace).is_some())
        };
        if self.is_proven.is_none() {
            if !has("starttls", ns::TLS) {
                return self.fail(Refusal::NoTls, effects);
            }
            effects.push(Effect::Send(
                format!("<starttls xmlns='{}'/>", ns::TLS).into(),
            ));
            self.state = State::Tls;
            return;
        }
        self.takes_more_keys |= has("dialback", dialback::FEATURE);
        self.takes_keys |= self.takes_more_keys;
        self.acknowledges |= has("sm", ns::STREAM_MANAGEMENT);
        // What is said before may be less than what it takes from whom it knows.
        let features_of_known = features.filter(|_| self.has_authenticated);
        self.most_bytes = features_of_known.and_then(header::most_bytes);
        let both_ways = matches!(self.purpose, Purpose::Stanzas { both_ways: true });
        if both_ways && !self.is_two_way && has("bidi", two_way::FEATURE) {
            // XEP-0288 §2.2: before either server has proved who it is.
            let limits = limits(&self.config, true);
            let wish = Element::new("bidi", two_way::NAMESPACE).with_child(limits);
            effects.push(Effect::Send(wish.to_bytes(ns::SERVER).to_vec()));
            self.is_two_way = true;
        }
        if let Purpose::Verify { id, key } = &self.purpose {
            let question = dialback::ask("verify", self.addresses(Some(id)), key);
            effects.push(Effect::Send(question));
            self.state = State::Dialback;
        } else if self.has_authenticated {
            self.state = State::Ready;
            effects.push(Effect::Ready);
        } else if features.is_some_and(takes_certificates) {
            let named = STANDARD.encode(&self.pair.local);
            let namespace = ns::SASL;
            let auth = format!("<auth xmlns='{namespace}' mechanism='EXTERNAL'>{named}</auth>");
            effects.push(Effect::Send(auth.into()));
            self.state = State::Sasl;
        } else {
            self.send_key(effects);
        }
    }

    fn addresses<'a>(&'a self, id: Option<&'a str>) -> Addresses<'a> {
        Addresses {
            from: &self.spelled.local,
            to: &self.spelled.remote,
            id,
        }
    }

    /// Proves who we are by a key (XEP-0220 §2.1.1).
    fn send_key(&mut self, effects: &mut Vec<Effect>) {
        let id = self.greeting.as_ref().and_then(|it| it.id.clone());
        let Some(id) = id.filter(|_| self.takes_keys) else {
            return self.fail(Refusal::NoProof, effects);
        };
        let Pair { local, remote } = &self.pair;
        let key = self.policy.keys.key(remote, local, &id);
        let result = dialback::ask("result", self.addresses(None), &key);
        effects.push(Effect::Send(result));
        self.state = State::Dialback;
    }

    /// The answer has to be one to what was asked here (XEP-0220 §3.1).
    fn answered(&mut self, answer: &Element, effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        let (from, to) = addresses(answer)?;
        let (name, id) = match &self.purpose {
            Purpose::Stanzas { .. } => ("result", None),
            Purpose::Verify { id, .. } => ("verify", Some(id.as_str())),
        };
        let is_ours = from == self.pair.remote && to == self.pair.local;
        if !is_ours
            || answer.name() != name
            || id.is_some_and(|id| answer.attribute("id") != Some(id))
        {
            return Ok(());
        }
        match (&self.purpose, verdict(answer)) {
            (Purpose::Verify { .. }, verdict) => {
                self.state = State::Ended;
                effects.push(Effect::Verdict(verdict));
            }
            (Purpose::Stanzas { .. }, Verdict::Valid) => {
                self.state = State::Ready;
                effects.push(Effect::Ready);
            }
            (Purpose::Stanzas { .. }, verdict) => self.fail(Refusal::Disbelieved(verdict), effects),
        }
        Ok(())
    }
}

fn takes_certificates(features: &Element) -> bool {
    let mechanisms = features.child("mechanisms", ns::SASL);
    mechanisms.is_some_and(|it| it.children().any(|one| one.text().trim() == "EXTERNAL"))
}
