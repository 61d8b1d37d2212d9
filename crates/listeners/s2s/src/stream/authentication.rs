//! Authenticates the peer, by certificate (XEP-0178) or by dialback (XEP-0220).

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::{Condition, StreamCondition, StreamError, ns};
use rookery_xml::Element;

use super::{END, S2sStream, S2sStreamEffect};
use crate::dialback::{self, DialbackAddresses, DialbackVerdict};
use crate::header;
use crate::pair::DomainPair;

/// Maximum number of dialback keys from one stream that are verified at the same time.
const MAX_VERIFICATIONS: usize = 8;
/// Maximum number of domain pairs that a peer may authenticate on one stream.
const MAX_PAIRS: usize = 1000;

/// A peer's request to be authenticated as the domain `remote` by dialback (`<db:result/>`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DialbackRequest {
    pub(crate) remote: String,
    pub(crate) local: String,
    pub(crate) key: String,
    /// Both domains as the peer spells them (Unicode or punycode). The peer computes its dialback key over these.
    pub(crate) wire_domains: DomainPair,
}

// === impl S2sStream ===

impl S2sStream {
    /// SASL EXTERNAL: the certificate proves the domain (XEP-0178 §3).
    pub(super) fn authenticate(&mut self, auth: &Element, effects: &mut Vec<S2sStreamEffect>) {
        let from = self.peer().map(str::to_owned);
        let to = self.peer_header.as_ref().and_then(|it| it.to.clone());
        let named = match auth.text().trim() {
            "" | "=" => from.clone(),
            text => STANDARD
                .decode(text)
                .ok()
                .and_then(|name| String::from_utf8(name).ok())
                .and_then(|name| header::normalise_domain(&name).ok()),
        };
        let is_external = auth.attribute("mechanism") == Some("EXTERNAL");
        let failure = match (from, to, named) {
            _ if !is_external => "invalid-mechanism",
            (Some(from), Some(to), Some(named)) if from == named => {
                if self.is_proved(&from) {
                    self.certified.insert(from.clone());
                    effects.push(S2sStreamEffect::Send(
                        format!("<success xmlns='{}'/>", ns::SASL).into(),
                    ));
                    self.has_authenticated = true;
                    self.mark_authenticated(from, to, effects);
                    self.peer_header = None;
                    self.restart_count += 1;
                    self.framing.restart(&self.config.limits(true));
                    return;
                }
                "not-authorized"
            }
            _ => "invalid-authzid",
        };
        self.report(format!("SASL EXTERNAL refused: {failure}"), effects);
        let failure = format!("<failure xmlns='{}'><{failure}/></failure>", ns::SASL);
        effects.push(S2sStreamEffect::Send(failure.into()));
    }

    fn is_proved(&self, remote: &str) -> bool {
        self.certificate_check.as_ref().is_some_and(|it| it(remote))
    }

    /// A remote domain of this stream whose authentication no longer holds: its certificate has become invalid, or the
    /// settings now forbid dialback.
    pub(crate) fn distrusted_domain(&self) -> Option<&str> {
        let pairs = self.pairs.iter().chain(self.accepted_pairs.iter());
        let remotes: BTreeSet<_> = pairs.map(|(_, remote)| remote).collect();
        remotes.into_iter().find(|remote| {
            let needs_proof =
                self.certified.contains(*remote) || !self.policy.allows_dialback_for(remote);
            needs_proof && !self.is_proved(remote)
        })
    }

    /// Records that the peer has authenticated, and may send stanzas from the domain `remote` to
    /// our domain `local`.
    fn mark_authenticated(
        &mut self,
        remote: String,
        local: String,
        effects: &mut Vec<S2sStreamEffect>,
    ) {
        let pair = DomainPair { local, remote };
        if self.pairs.insert(pair.clone()) {
            effects.push(S2sStreamEffect::Authenticated(pair));
        }
        self.framing.set_limits(&self.config.limits(true));
    }

    /// Handles the peer's `<db:result/>` (XEP-0220 §2.2.1).
    pub(super) fn handle_dialback_request(
        &mut self,
        result: &Element,
        effects: &mut Vec<S2sStreamEffect>,
    ) -> Result<(), StreamError> {
        let (remote, local) = addresses(result)?;
        let refusal = if !self.policy.is_local(&local) {
            Some(Condition::ItemNotFound)
        } else if self.certificate_check.is_none() || !self.policy.federates_with(&remote) {
            Some(Condition::PolicyViolation)
        } else if self.verifying >= MAX_VERIFICATIONS || self.pairs.len() >= MAX_PAIRS {
            Some(Condition::ResourceConstraint)
        } else {
            None
        };
        let claim = DialbackRequest {
            remote,
            local,
            key: result.text().trim().to_owned(),
            wire_domains: wire_addresses(result),
        };
        self.verifying += 1;
        match refusal {
            Some(condition) => {
                self.apply_verdict(&claim, DialbackVerdict::Error(condition), effects);
            }
            // The peer's certificate is valid for the claimed domain, so the dialback key need not be verified.
            None if self.is_proved(&claim.remote) => {
                self.certified.insert(claim.remote.clone());
                self.apply_verdict(&claim, DialbackVerdict::Valid, effects);
            }
            None if !self.policy.allows_dialback_for(&claim.remote) => {
                let verdict = DialbackVerdict::Error(Condition::NotAuthorized);
                self.apply_verdict(&claim, verdict, effects);
            }
            None => effects.push(S2sStreamEffect::Verify(claim)),
        }
        Ok(())
    }

    /// Applies the result of verifying the peer's dialback key, and sends that result to the peer.
    pub(crate) fn apply_verdict(
        &mut self,
        claim: &DialbackRequest,
        verdict: DialbackVerdict,
        effects: &mut Vec<S2sStreamEffect>,
    ) {
        self.verifying = self.verifying.saturating_sub(1);
        if self.is_closing {
            return;
        }
        let is_alone = self.pairs.is_empty();
        if verdict != DialbackVerdict::Valid {
            let DialbackRequest { remote, local, .. } = claim;
            let reason = self.dialback_refusal(claim, verdict);
            let cause = format!("dialback from {remote} to {local} refused: {reason}");
            self.report(cause, effects);
        }
        let verdict = match verdict {
            // XEP-0220 §2.2.1: answer with an error instead of `invalid`, which would close the
            // stream for the peer's other domains too.
            DialbackVerdict::Invalid if !is_alone => DialbackVerdict::Error(Condition::Forbidden),
            other => other,
        };
        if verdict == DialbackVerdict::Valid {
            self.mark_authenticated(claim.remote.clone(), claim.local.clone(), effects);
        }
        let addresses = DialbackAddresses {
            from: &claim.wire_domains.local,
            to: &claim.wire_domains.remote,
            id: None,
        };
        let answer = dialback::write_response("result", addresses, verdict);
        effects.push(S2sStreamEffect::Send(answer));
        if verdict == DialbackVerdict::Invalid {
            self.end(END.to_vec(), effects);
        }
    }

    fn dialback_refusal(&self, claim: &DialbackRequest, verdict: DialbackVerdict) -> String {
        if !self.policy.is_local(&claim.local) {
            "the domain is not served here".to_owned()
        } else if self.certificate_check.is_none() {
            "TLS is required".to_owned()
        } else if !self.policy.federates_with(&claim.remote) {
            super::not_allowed(&claim.remote)
        } else if verdict == DialbackVerdict::Error(Condition::NotAuthorized) {
            "a valid certificate is required".to_owned()
        } else {
            verdict.to_string()
        }
    }

    /// Answers `<db:verify/>` as the authoritative server (XEP-0220 §2.2.2).
    pub(super) fn verify(
        &mut self,
        verify: &Element,
        effects: &mut Vec<S2sStreamEffect>,
    ) -> Result<(), StreamError> {
        let (remote, local) = addresses(verify)?;
        let Some(id) = verify.attribute("id") else {
            return Err(StreamCondition::BadFormat.into());
        };
        let verdict = if self.policy.is_local(&local) {
            self.policy.keys.verify(&verify.text(), &remote, &local, id)
        } else {
            DialbackVerdict::Error(Condition::ItemNotFound)
        };
        self.is_end_explained = true;
        if verdict != DialbackVerdict::Valid {
            let cause = format!("{remote} asked to verify a dialback key of {local}: {verdict}");
            self.report(cause, effects);
        }
        let spelled = wire_addresses(verify);
        let addresses = DialbackAddresses {
            from: &spelled.local,
            to: &spelled.remote,
            id: Some(id),
        };
        let answer = dialback::write_response("verify", addresses, verdict);
        effects.push(S2sStreamEffect::Send(answer));
        Ok(())
    }
}

/// The domains of a dialback request as the peer spells them.
fn wire_addresses(request: &Element) -> DomainPair {
    let domain = |name| request.attribute(name).and_then(header::wire_spelling);
    DomainPair {
        local: domain("to").unwrap_or_default(),
        remote: domain("from").unwrap_or_default(),
    }
}

/// The normalised `from` and `to` of a dialback element.
pub(crate) fn addresses(element: &Element) -> Result<(String, String), StreamError> {
    let domain = |name| element.attribute(name).map(header::normalise_domain);
    match (domain("from"), domain("to")) {
        (Some(Ok(from)), Some(Ok(to))) => Ok((from, to)),
        _ => Err(StreamCondition::ImproperAddressing.into()),
    }
}
