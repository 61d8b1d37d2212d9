//! SASL offer of a stream (RFC 6120 §6.3.3, XEP-0388), serialised once and shared between streams.

use std::borrow::Cow;

use bytes::Bytes;

use crate::features;
use crate::service::{OfferedSaslMechanisms, Sasl2InlineFeatures};

/// The SASL mechanisms offered on a stream, with the serialised stream features that announce them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SerializedSaslOffer {
    /// The mechanisms that a client may choose.
    names: Vec<Cow<'static, str>>,
    /// The serialised stream features that announce the SASL mechanisms.
    features: Bytes,
}

// === impl SerializedSaslOffer ===

impl SerializedSaslOffer {
    /// Builds an offer. Unencrypted streams get neither PLAIN (RFC 4616 §4) nor SASL2 (XEP-0388 §"Security
    /// Considerations").
    pub fn new(
        mechanisms: OfferedSaslMechanisms,
        inline: &Sasl2InlineFeatures,
        is_protected: bool,
    ) -> Self {
        let mut mechanisms = mechanisms;
        if !is_protected {
            mechanisms.names.retain(|name| name != "PLAIN");
        }
        let mut list = features::mechanisms(&mechanisms);
        if is_protected {
            list.extend(features::authentication(&mechanisms, inline));
            let tokens = mechanisms.tokens.iter().copied();
            mechanisms.names.extend(tokens.map(Cow::Borrowed));
        }
        Self {
            names: mechanisms.names,
            features: features::write_features(&list),
        }
    }

    /// Whether a client may authenticate by this mechanism.
    pub(crate) fn has(&self, mechanism: &str) -> bool {
        self.names.iter().any(|name| name == mechanism)
    }

    /// The serialised stream features.
    pub(crate) fn features(&self) -> &[u8] {
        &self.features
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(is_protected: bool) -> SerializedSaslOffer {
        let mechanisms = OfferedSaslMechanisms {
            names: vec!["SCRAM-SHA-1".into(), "PLAIN".into()],
            tokens: vec!["HT-SHA-256-EXPR"],
            ..OfferedSaslMechanisms::default()
        };
        SerializedSaslOffer::new(mechanisms, &Sasl2InlineFeatures::default(), is_protected)
    }

    #[test]
    fn plain_is_offered_only_over_tls_by_rfc_4616_s4() {
        let (clear, secure) = (offer(false), offer(true));
        assert!(clear.has("SCRAM-SHA-1") && !clear.has("PLAIN"));
        assert!(secure.has("SCRAM-SHA-1") && secure.has("PLAIN"));
    }

    #[test]
    fn token_mechanisms_are_accepted_only_when_advertised() {
        let (clear, secure) = (offer(false), offer(true));
        assert!(!clear.has("HT-SHA-256-EXPR") && secure.has("HT-SHA-256-EXPR"));
        let says = |offer: &SerializedSaslOffer| {
            String::from_utf8_lossy(offer.features()).contains("HT-SHA-256")
        };
        assert!(!says(&clear) && says(&secure));
    }
}
