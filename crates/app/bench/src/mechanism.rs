//! Selects the SASL mechanism.

use crate::error::BenchError;
use crate::options::BenchSaslMechanism;
use crate::sasl::BenchSaslProfile;
use crate::scram::ClientScramHash;

/// The SASL mechanism selected for a login, with its hash function and channel binding data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChosenMechanism {
    pub(crate) name: &'static str,
    /// The SCRAM hash; `None` for PLAIN.
    pub(crate) hash: Option<ClientScramHash>,
    /// The `tls-exporter` value, if channel binding is used.
    pub(crate) exported: Option<[u8; 32]>,
}

/// The SCRAM mechanisms with channel binding, strongest first.
const CHANNEL_BOUND_MECHANISMS: [(&str, ClientScramHash); 2] = [
    ("SCRAM-SHA-256-PLUS", ClientScramHash::Sha256),
    ("SCRAM-SHA-1-PLUS", ClientScramHash::Sha1),
];
const UNBOUND_MECHANISMS: [(&str, ClientScramHash); 2] = [
    ("SCRAM-SHA-256", ClientScramHash::Sha256),
    ("SCRAM-SHA-1", ClientScramHash::Sha1),
];

/// Selects the wanted mechanism, if the stream features offer it.
pub(crate) fn choose(
    wanted: BenchSaslMechanism,
    profile: BenchSaslProfile,
    features: &str,
    exporter: impl FnOnce() -> Option<[u8; 32]>,
) -> Result<ChosenMechanism, BenchError> {
    let offered = |(name, _): &&(&str, ClientScramHash)| profile.offers(features, name);
    let hash = match wanted {
        BenchSaslMechanism::ScramSha1 => Some(ClientScramHash::Sha1),
        BenchSaslMechanism::ScramSha256 => Some(ClientScramHash::Sha256),
        BenchSaslMechanism::Plain | BenchSaslMechanism::None => None,
        BenchSaslMechanism::Best if !features.contains(">SCRAM-") => {
            return choose(BenchSaslMechanism::Plain, profile, features, exporter);
        }
        BenchSaslMechanism::Scram | BenchSaslMechanism::Best => {
            // XEP-0440: a server that lists no binding types is assumed to support `tls-exporter`.
            let is_known = features.contains("'tls-exporter'") || !features.contains("sasl-cb:0");
            let bound = CHANNEL_BOUND_MECHANISMS
                .iter()
                .find(offered)
                .filter(|_| is_known);
            let bound = bound.and_then(|it| Some((it, exporter()?)));
            let (&(name, hash), exported) = match bound {
                Some((it, exported)) => (it, Some(exported)),
                None => (
                    UNBOUND_MECHANISMS
                        .iter()
                        .find(offered)
                        .ok_or(BenchError::NotOffered("SCRAM"))?,
                    None,
                ),
            };
            return Ok(ChosenMechanism {
                name,
                hash: Some(hash),
                exported,
            });
        }
    };
    let name = wanted.name();
    if !profile.offers(features, name) {
        return Err(BenchError::NotOffered(name));
    }
    Ok(ChosenMechanism {
        name,
        hash,
        exported: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn features(mechanisms: &[&str], more: &str) -> String {
        let offered = mechanisms.iter();
        let offered = offered.map(|name| format!("<mechanism>{name}</mechanism>"));
        format!("{}{more}", offered.collect::<String>())
    }

    fn chosen(mechanisms: &[&str], more: &str) -> Result<ChosenMechanism, BenchError> {
        let features = features(mechanisms, more);
        choose(
            BenchSaslMechanism::Scram,
            BenchSaslProfile::Sasl,
            &features,
            || Some([7; 32]),
        )
    }

    #[test]
    fn strongest_mechanism_is_chosen_with_channel_binding_if_supported() {
        let all = ["SCRAM-SHA-1", "SCRAM-SHA-256", "SCRAM-SHA-256-PLUS"];
        let types = |name| {
            format!(
                "<sasl-channel-binding xmlns='urn:xmpp:sasl-cb:0'><channel-binding type='{name}'/></sasl-channel-binding>"
            )
        };
        for (more, name, is_bound) in [
            (String::new(), "SCRAM-SHA-256-PLUS", true),
            (types("tls-exporter"), "SCRAM-SHA-256-PLUS", true),
            (types("tls-server-end-point"), "SCRAM-SHA-256", false),
        ] {
            let chosen = chosen(&all, &more).unwrap();
            assert_eq!((chosen.name, chosen.exported.is_some()), (name, is_bound));
        }
        assert_eq!(chosen(&["SCRAM-SHA-1"], "").unwrap().name, "SCRAM-SHA-1");
    }

    #[test]
    fn mechanism_that_is_not_offered_is_not_chosen() {
        chosen(&["PLAIN"], "").unwrap_err();
        let plain = |features: &str| {
            choose(
                BenchSaslMechanism::Plain,
                BenchSaslProfile::Sasl,
                features,
                || None,
            )
        };
        plain(&features(&["SCRAM-SHA-1"], "")).unwrap_err();
        assert_eq!(plain(&features(&["PLAIN"], "")).unwrap().hash, None);
    }
}
