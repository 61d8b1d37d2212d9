//! Handles the peer's stream header, and answers with the stream features.

use super::{CertificateDomainCheckFn, S2sStream, S2sStreamEffect, not_allowed};
use crate::bidi;
use crate::dialback::{self};
use crate::header::{self, PeerStreamHeader};
use rookery_stanza::{StreamCondition, StreamError, ns};
use rookery_stream::limits;

impl S2sStream {
    /// Answers the peer's stream header with our header and stream features (RFC 6120 §4.7).
    pub(super) fn open(
        &mut self,
        bytes: &[u8],
        effects: &mut Vec<S2sStreamEffect>,
    ) -> Result<(), StreamError> {
        let greeting = PeerStreamHeader::read(bytes, self.framing.limits())?;
        let (from, to) = (greeting.from.clone(), greeting.to.clone());
        let has_features = greeting.has_features;
        let is_known = to.as_ref().is_none_or(|to| self.policy.is_local(to));
        // RFC 6120 §4.9.1.3: our header must not name a domain that this server does not host.
        let name = greeting.wire_to.as_deref().filter(|_| is_known);
        let name = name.unwrap_or(self.policy.name());
        let peer = greeting.wire_from.as_deref();
        let out = header::write(Some(name), peer, Some(&self.id()), has_features);
        effects.push(S2sStreamEffect::Send(out));
        self.ascii_peer = greeting
            .wire_from
            .clone()
            .filter(|_| peer != from.as_deref());
        self.peer_header = Some(greeting);
        if !is_known {
            let text = format!("{} is not served here", to.unwrap_or_default());
            return Err(StreamError::new(StreamCondition::HostUnknown).with_text(text));
        }
        if !has_features && self.certificate_check.is_none() {
            // RFC 6120 §4.7.5: a peer older than version 1.0 has no stream features, so it cannot
            // start TLS.
            return Err(StreamCondition::UnsupportedVersion.into());
        }
        if let Some(from) = from
            .as_ref()
            .filter(|from| !self.policy.federates_with(from))
        {
            let error = StreamError::new(StreamCondition::PolicyViolation);
            return Err(error.with_text(not_allowed(from)));
        }
        if has_features {
            effects.push(S2sStreamEffect::Send(self.features(from.as_deref())));
        }
        Ok(())
    }

    fn features(&self, from: Option<&str>) -> Vec<u8> {
        let tls = format!("<starttls xmlns='{}'><required/></starttls>", ns::TLS);
        let external = format!(
            "<mechanisms xmlns='{}'><mechanism>EXTERNAL</mechanism></mechanisms>",
            ns::SASL
        );
        let management = format!("<sm xmlns='{}'/>", ns::STREAM_MANAGEMENT);
        let bidi_feature = format!("<bidi xmlns='{}'/>", bidi::FEATURE);
        let dialback = format!(
            "<dialback xmlns='{}'><errors/></dialback>",
            dialback::FEATURE
        );
        let limits = limits(&self.config, self.certificate_check.is_some()).to_bytes(ns::SERVER);
        let limits = String::from_utf8_lossy(&limits);
        let is_proven =
            |proof: &CertificateDomainCheckFn| !self.has_authenticated && from.is_some_and(proof);
        let offered = [
            (self.certificate_check.is_none(), tls),
            (
                self.certificate_check.as_ref().is_some_and(is_proven),
                external,
            ),
            (
                self.certificate_check.is_some() && self.policy.has_dialback(),
                dialback,
            ),
            (self.certificate_check.is_some(), management),
            (!self.is_open(), bidi_feature),
        ];
        let offered = offered.into_iter().filter(|(is_offered, _)| *is_offered);
        let offered: String = offered.map(|(_, feature)| feature).collect();
        format!("<stream:features>{offered}{limits}</stream:features>").into()
    }
}
