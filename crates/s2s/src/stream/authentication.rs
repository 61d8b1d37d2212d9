//! Authenticates the peer, by certificate (XEP-0178) or by dialback (XEP-0220).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::{Condition, StreamCondition, StreamError, ns};
use rookery_xml::Element;

use super::{END, Effect, Stream};
use crate::dialback::{self, Addresses, Verdict};
use crate::header;
use crate::pair::Pair;

/// Per stream: maximum concurrent verifications, and maximum authenticated pairs.
const MAX_VERIFICATIONS: usize = 8;
const MAX_PAIRS: usize = 1000;

/// A peer's dialback request to send as the domain `remote`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) remote: String,
    pub(crate) local: String,
    pub(crate) key: String,
    /// Both domains as the peer spells them (Unicode or punycode). The peer computes its dialback key over these.
    pub(crate) spelled: Pair,
}

// === impl Stream ===

impl Stream {
    /// SASL EXTERNAL: the certificate proves the domain (XEP-0178 §3).
    pub(super) fn authenticate(&mut self, auth: &Element, effects: &mut Vec<Effect>) {
        let from = self.peer().map(str::to_owned);
        let to = self.greeting.as_ref().and_then(|it| it.to.clone());
        let named = match auth.text().trim() {
            "" | "=" => from.clone(),
            text => STANDARD
                .decode(text)
                .ok()
                .and_then(|name| String::from_utf8(name).ok())
                .and_then(|name| header::prepared(&name).ok()),
        };
        let is_external = auth.attribute("mechanism") == Some("EXTERNAL");
        let failure = match (from, to, named) {
            _ if !is_external => "invalid-mechanism",
            (Some(from), Some(to), Some(named)) if from == named => {
                if self.proof.as_ref().is_some_and(|proves| proves(&from)) {
                    effects.push(Effect::Send(
                        format!("<success xmlns='{}'/>", ns::SASL).into(),
                    ));
                    self.has_authenticated = true;
                    self.take_from(from, to, effects);
                    self.greeting = None;
                    self.begun += 1;
                    self.framing.restart(&self.config.limits(true));
                    return;
                }
                "not-authorized"
            }
            _ => "invalid-authzid",
        };
        self.report(format!("SASL EXTERNAL refused: {failure}"), effects);
        let failure = format!("<failure xmlns='{}'><{failure}/></failure>", ns::SASL);
        effects.push(Effect::Send(failure.into()));
    }

    /// Marks the pair as authenticated.
    fn take_from(&mut self, remote: String, local: String, effects: &mut Vec<Effect>) {
        let pair = Pair { local, remote };
        if self.pairs.insert(pair.clone()) {
            effects.push(Effect::Proved(pair));
        }
        self.framing.set_limits(&self.config.limits(true));
    }

    /// Handles the peer's `<db:result/>` (XEP-0220 §2.2.1).
    pub(super) fn claimed(
        &mut self,
        result: &Element,
        effects: &mut Vec<Effect>,
    ) -> Result<(), StreamError> {
        let (remote, local) = addresses(result)?;
        let refusal = if !self.policy.is_local(&local) {
            Some(Condition::ItemNotFound)
        } else if self.proof.is_none() || !self.policy.federates_with(&remote) {
            Some(Condition::PolicyViolation)
        } else if self.verifying >= MAX_VERIFICATIONS || self.pairs.len() >= MAX_PAIRS {
            Some(Condition::ResourceConstraint)
        } else {
            None
        };
        let claim = Claim {
            remote,
            local,
            key: result.text().trim().to_owned(),
            spelled: spelled_addresses(result),
        };
        self.verifying += 1;
        match refusal {
            Some(condition) => self.verified(&claim, Verdict::Error(condition), effects),
            // The peer's certificate is valid for the claimed domain, so the dialback key need not be verified.
            None if self.proof.as_ref().is_some_and(|it| it(&claim.remote)) => {
                self.verified(&claim, Verdict::Valid, effects);
            }
            None if !self.policy.trusts_dns_for(&claim.remote) => {
                let verdict = Verdict::Error(Condition::NotAuthorized);
                self.verified(&claim, verdict, effects);
            }
            None => effects.push(Effect::Verify(claim)),
        }
        Ok(())
    }

    /// Applies the result of verifying the peer's dialback key, and sends that result to the peer.
    pub(crate) fn verified(&mut self, claim: &Claim, verdict: Verdict, effects: &mut Vec<Effect>) {
        self.verifying = self.verifying.saturating_sub(1);
        if self.is_closing {
            return;
        }
        let is_alone = self.pairs.is_empty();
        if verdict != Verdict::Valid {
            let Claim { remote, local, .. } = claim;
            let reason = self.dialback_refusal(claim, verdict);
            let cause = format!("dialback from {remote} to {local} refused: {reason}");
            self.report(cause, effects);
        }
        let verdict = match verdict {
            // XEP-0220 §2.2.1: send an error, since `invalid` would close the stream for its other domains too.
            Verdict::Invalid if !is_alone => Verdict::Error(Condition::Forbidden),
            other => other,
        };
        if verdict == Verdict::Valid {
            self.take_from(claim.remote.clone(), claim.local.clone(), effects);
        }
        let addresses = Addresses {
            from: &claim.spelled.local,
            to: &claim.spelled.remote,
            id: None,
        };
        let answer = dialback::answer("result", addresses, verdict);
        effects.push(Effect::Send(answer));
        if verdict == Verdict::Invalid {
            self.end(END.to_vec(), effects);
        }
    }

    fn dialback_refusal(&self, claim: &Claim, verdict: Verdict) -> String {
        if !self.policy.is_local(&claim.local) {
            "the domain is not served here".to_owned()
        } else if self.proof.is_none() {
            "TLS is required".to_owned()
        } else if !self.policy.federates_with(&claim.remote) {
            super::not_allowed(&claim.remote)
        } else if verdict == Verdict::Error(Condition::NotAuthorized) {
            "a valid certificate is required".to_owned()
        } else {
            verdict.to_string()
        }
    }

    /// Answers `<db:verify/>` as the authoritative server (XEP-0220 §2.2.2).
    pub(super) fn verify(
        &mut self,
        verify: &Element,
        effects: &mut Vec<Effect>,
    ) -> Result<(), StreamError> {
        let (remote, local) = addresses(verify)?;
        let Some(id) = verify.attribute("id") else {
            return Err(StreamCondition::BadFormat.into());
        };
        let verdict = if self.policy.is_local(&local) {
            self.policy.keys.judge(&verify.text(), &remote, &local, id)
        } else {
            Verdict::Error(Condition::ItemNotFound)
        };
        self.is_end_explained = true;
        if verdict != Verdict::Valid {
            let cause = format!("{remote} asked to verify a dialback key of {local}: {verdict}");
            self.report(cause, effects);
        }
        let spelled = spelled_addresses(verify);
        let addresses = Addresses {
            from: &spelled.local,
            to: &spelled.remote,
            id: Some(id),
        };
        let answer = dialback::answer("verify", addresses, verdict);
        effects.push(Effect::Send(answer));
        Ok(())
    }
}

/// The domains of a dialback request as the peer spells them.
fn spelled_addresses(request: &Element) -> Pair {
    let domain = |name| request.attribute(name).and_then(header::spelled);
    Pair {
        local: domain("to").unwrap_or_default(),
        remote: domain("from").unwrap_or_default(),
    }
}

/// The normalised `from` and `to` of a dialback element.
pub(crate) fn addresses(element: &Element) -> Result<(String, String), StreamError> {
    let domain = |name| element.attribute(name).map(header::prepared);
    match (domain("from"), domain("to")) {
        (Some(Ok(from)), Some(Ok(to))) => Ok((from, to)),
        _ => Err(StreamCondition::ImproperAddressing.into()),
    }
}
