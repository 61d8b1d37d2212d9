//! Stream errors, counted by condition (RFC 6120 §4.9.3).

use rookery_delivery::ExceededLimit;
use rookery_stanza::{StreamCondition, StreamError};
use rookery_stream::StreamEndReason;
use rookery_telemetry::{CounterFamily2, MetricLabel, MetricRegistry, label};

label! {
    /// Who sent a stream error.
    pub(crate) enum StreamErrorDirection("direction") {
        /// The client sent the stream error.
        In = "in",
        /// The server sent the stream error.
        Out = "out",
    }
}

label! {
    /// The condition of a stream error.
    pub(crate) enum StreamConditionLabel("condition") {
        BadFormat = "bad-format",
        BadNamespacePrefix = "bad-namespace-prefix",
        Conflict = "conflict",
        ConnectionTimeout = "connection-timeout",
        HostGone = "host-gone",
        HostUnknown = "host-unknown",
        ImproperAddressing = "improper-addressing",
        InternalServerError = "internal-server-error",
        InvalidFrom = "invalid-from",
        InvalidNamespace = "invalid-namespace",
        InvalidXml = "invalid-xml",
        NotAuthorized = "not-authorized",
        NotWellFormed = "not-well-formed",
        PolicyViolation = "policy-violation",
        RemoteConnectionFailed = "remote-connection-failed",
        Reset = "reset",
        ResourceConstraint = "resource-constraint",
        RestrictedXml = "restricted-xml",
        SeeOtherHost = "see-other-host",
        SystemShutdown = "system-shutdown",
        UndefinedCondition = "undefined-condition",
        UnsupportedEncoding = "unsupported-encoding",
        UnsupportedFeature = "unsupported-feature",
        UnsupportedStanzaType = "unsupported-stanza-type",
        UnsupportedVersion = "unsupported-version",
    }
}

/// Counts the stream errors that are sent to or received from clients.
#[derive(Clone, Debug)]
pub(crate) struct StreamErrorMetrics {
    errors: CounterFamily2<StreamErrorDirection, StreamConditionLabel>,
    shared: rookery_delivery::DeliveryMetrics,
}

// === impl StreamErrorMetrics ===

impl StreamErrorMetrics {
    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        Self {
            errors: registry.counters2(
                "stream_errors_total",
                "Stream errors on client streams, by direction and condition.",
            ),
            shared: rookery_delivery::DeliveryMetrics::of(registry),
        }
    }

    /// Counts the stream error that ended a stream. Does nothing if the stream ended without one.
    pub(crate) fn count(&self, ending: &StreamEndReason) {
        let (direction, error) = match ending {
            StreamEndReason::Error(error) => (StreamErrorDirection::Out, error),
            StreamEndReason::Exceeded(limit, error) => {
                self.shared.count_exceeded(limit_label(*limit));
                (StreamErrorDirection::Out, error)
            }
            StreamEndReason::PeerError(error) => (StreamErrorDirection::In, error),
            _ => return,
        };
        self.errors
            .of(direction, StreamConditionLabel::of(error))
            .increment();
    }
}

// === impl StreamConditionLabel ===

impl StreamConditionLabel {
    fn of(error: &StreamError) -> Self {
        let named = |condition: StreamCondition| {
            Self::VALUES
                .iter()
                .find(|value| value.value() == condition.as_str())
                .copied()
        };
        named(error.condition).unwrap_or(Self::UndefinedCondition)
    }
}

/// Maps a stream limit to its metric label.
fn limit_label(limit: rookery_stream::StreamLimitKind) -> ExceededLimit {
    use rookery_stream::StreamLimitKind as Met;
    match limit {
        Met::StanzaBytes => ExceededLimit::StanzaBytes,
        Met::Depth => ExceededLimit::Depth,
        Met::Attributes => ExceededLimit::Attributes,
        Met::Namespaces => ExceededLimit::Namespaces,
        Met::NameBytes => ExceededLimit::NameBytes,
        Met::BytesBeforeAuth => ExceededLimit::BytesBeforeAuth,
        Met::SaslRetries => ExceededLimit::SaslRetries,
        Met::BindRetries => ExceededLimit::BindRetries,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_condition_has_a_label_of_its_name() {
        for condition in StreamCondition::ALL {
            assert_eq!(
                StreamConditionLabel::of(&(*condition).into()).value(),
                condition.as_str()
            );
        }
    }
}
