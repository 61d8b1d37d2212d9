//! XEP-0377: Blocking Command Reports.
//!
//! A report arrives inside a block request (`blocking/mod.rs`). It is counted, logged without its text, and
//! forwarded to the addresses that the operator configures. If the reporter allows it, it also goes to the reported
//! address's server (§5), but never to third parties. Reports from other servers about local accounts also go to
//! the operator's addresses.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_extension::{
    Feature, FeatureAction, FeatureRegistry, FeatureSpec, HostStanzaHandler, SupportStatus,
    SupportedStandard, VirtualHost,
};
use rookery_lifecycle::{Clock, ReloadableSettings};
use rookery_stanza::{BareJid, Jid, MessageType, Stanza, StanzaType, ns};
use rookery_telemetry::{CounterFamily, MetricLabel as _, label};
use rookery_xml::{Element, XML_NAMESPACE};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{FeatureDependencies, FeaturesConfigError};

/// The XEP-0377 namespace, which is also the disco feature.
pub(crate) const NAMESPACE: &str = "urn:xmpp:reporting:1";

/// Namespace of the `<block/>` element that wraps a forwarded report, just as in the client's
/// original block request.
const BLOCKING: &str = "urn:xmpp:blocking";

/// Maximum number of abuse reports from other servers that this node forwards to the operator per
/// minute. The rest are only counted and logged.
const FORWARDED_PER_MINUTE: u32 = 20;

/// COMPAT: the namespace of the `<jid/>` element in which Prosody puts the reported address, inside
/// `<report/>`.
const ADDRESS: &str = "urn:xmpp:jid:0";

/// `[features.reports]`: handling of the spam and abuse reports that clients send when they block an address
/// (XEP-0377).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct AbuseReportsConfig {
    /// Operator addresses, such as `abuse@example.org`, that get a message for each report. The sender is the
    /// reporting account, or the host if the report comes from another server.
    /// If empty, reports are only counted and logged.
    pub forward_to: Vec<String>,
    /// Whether to forward a report to the reported address's server too, if the reporter allows it. The forwarded
    /// report does not name the reporter.
    pub forward_to_origin: bool,
    /// Maximum length of a forwarded report's text, in bytes. Longer text is truncated.
    pub max_text_bytes: usize,
    /// Maximum number of messages that one report may refer to. Further ones are omitted.
    pub max_stanza_ids: usize,
    /// Maximum number of reports processed per request. The addresses in further reports are still blocked.
    pub max_reports: usize,
}

/// Counts, logs and forwards spam and abuse reports.
#[derive(Clone, Debug)]
pub struct AbuseReportsFeature {
    inner: Arc<AbuseReportsState>,
}

#[derive(Debug)]
struct AbuseReportsState {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    local_reports: CounterFamily<AbuseReportReason>,
    received: CounterFamily<AbuseReportReason>,
    forwarded: Mutex<ReportForwardLimiter>,
    clock: Clock,
}

/// Per-minute limit on forwarding reports from other servers.
#[derive(Debug, Default)]
struct ReportForwardLimiter {
    minute: u64,
    count: u32,
}

label! {
    /// The reason of a report (§4).
    enum AbuseReportReason("reason") {
        /// Unwanted messages.
        Spam = "spam",
        /// Abuse.
        Abuse = "abuse",
        /// A reason that this server does not know.
        Other = "other",
        /// The report has no reason and is ignored.
        Missing = "missing",
    }
}

// === impl AbuseReportsConfig ===

impl Default for AbuseReportsConfig {
    fn default() -> Self {
        Self {
            forward_to: Vec::new(),
            forward_to_origin: true,
            max_text_bytes: 2048,
            max_stanza_ids: 50,
            max_reports: 10,
        }
    }
}

impl AbuseReportsConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        match self
            .forward_to
            .iter()
            .find(|text| Jid::parse(text).is_err())
        {
            Some(text) => Err(FeaturesConfigError::new(
                "reports.forward_to",
                format!("has \"{text}\", which is not a JID like abuse@example.org"),
            )),
            None => Ok(()),
        }
    }
}

// === impl AbuseReportsFeature ===

impl AbuseReportsFeature {
    /// Creates the feature. Invalid addresses in `forward_to` are skipped.
    pub fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        parts: &FeatureDependencies,
    ) -> Self {
        let inner = AbuseReportsState {
            settings: settings.clone(),
            local_reports: parts.metrics.counters(
                "abuse_reports_total",
                "Spam and abuse reports from local users, by reason. `other`: a reason unknown to \
                 this server. `missing`: the report had no reason and was ignored.",
            ),
            received: parts.metrics.counters(
                "abuse_reports_received_total",
                "Spam and abuse reports from other servers about local accounts, by reason. \
                 `other`: a reason unknown to this server. `missing`: the report had no reason and \
                 was ignored.",
            ),
            forwarded: Mutex::default(),
            clock: parts.clock.clone(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Processes the reports in one block request. An invalid report never fails the request (§6).
    pub(crate) fn process<'a>(
        &self,
        reporter: &BareJid,
        reports: impl Iterator<Item = (&'a Jid, &'a Element)>,
    ) -> Vec<FeatureAction> {
        let mut orders = Vec::new();
        let settings = self.inner.settings.snapshot();
        let config = &settings.reports;
        for (reported, report) in reports.take(config.max_reports) {
            let reason = AbuseReportReason::of(report);
            self.inner.local_reports.of(reason).increment();
            if reason == AbuseReportReason::Missing {
                continue;
            }
            tracing::info!(%reporter, %reported, reason = reason.value(), "a local user reported spam or abuse");
            let allows_origin = report.child("report-origin", NAMESPACE).is_some();
            let report = config.bounded(report);
            orders.extend(
                config
                    .messages(reporter, reported, &report)
                    .map(FeatureAction::Send),
            );
            let is_elsewhere = reported.domain() != reporter.domain();
            if allows_origin && is_elsewhere && config.forward_to_origin {
                let hosts = (Jid::parse(reporter.domain()), Jid::parse(reported.domain()));
                if let (Ok(host), Ok(origin)) = hosts {
                    let sent = message(&host.bare(), &origin, reported, &report);
                    orders.push(FeatureAction::Send(sent));
                }
            }
        }
        orders
    }
}

impl HostStanzaHandler for AbuseReportsFeature {
    /// Handles another server's report about an account of this host (§5).
    fn receive(&self, message: &Stanza, host: &Arc<VirtualHost>) -> Option<Vec<Stanza>> {
        // Accept abuse reports only from server JIDs. Reports reach the operator from the local host's JID, so a remote
        // user could otherwise use one to message an operator who has blocked them.
        let reporter = message
            .from
            .as_ref()
            .filter(|it| it.local().is_none())?
            .bare();
        let is_message =
            matches!(message.kind, StanzaType::Message(kind) if kind != MessageType::Error);
        let (reported, report) = report_in(message).filter(|_| is_message)?;
        if reported.domain() != host.name() || reporter.domain() == host.name() {
            return None;
        }
        let reason = AbuseReportReason::of(&report);
        self.inner.received.of(reason).increment();
        if reason == AbuseReportReason::Missing {
            return Some(Vec::new());
        }
        tracing::info!(%reporter, %reported, reason = reason.value(), "another server reported spam or abuse");
        if !self
            .inner
            .forwarded
            .lock()
            .take(self.inner.clock.unix_millis())
        {
            return Some(Vec::new());
        }
        let (settings, from) = (
            self.inner.settings.snapshot(),
            Jid::parse(host.name()).ok()?,
        );
        let report = settings.reports.bounded(&report);
        let messages = settings.reports.messages(&reporter, &reported, &report);
        Some(messages.map(|it| it.with_from(from.clone())).collect())
    }
}

impl ReportForwardLimiter {
    /// Counts a report at `now`, in unix milliseconds, and returns whether it may be forwarded.
    fn take(&mut self, now: u64) -> bool {
        let minute = now / 60_000;
        if minute != self.minute {
            (self.minute, self.count) = (minute, 0);
        }
        self.count = self.count.saturating_add(1);
        self.count <= FORWARDED_PER_MINUTE
    }
}

/// Extracts the reported address and the report from a message.
fn report_in(message: &Stanza) -> Option<(Jid, Element)> {
    if let Some(block) = message.child("block", BLOCKING).ok()? {
        let item = block.child("item", BLOCKING)?;
        let reported = Jid::parse(item.attribute("jid")?).ok()?;
        return Some((reported, item.child("report", NAMESPACE)?.clone()));
    }
    let report = message.child("report", NAMESPACE).ok()??;
    let reported = Jid::parse(report.child("jid", ADDRESS)?.text().trim()).ok()?;
    Some((reported, report))
}

// === impl AbuseReportsConfig ===

impl AbuseReportsConfig {
    /// Builds the messages that forward a report, one for each configured operator address.
    fn messages(
        &self,
        reporter: &BareJid,
        reported: &Jid,
        report: &Element,
    ) -> impl Iterator<Item = Stanza> {
        let to = self
            .forward_to
            .iter()
            .filter_map(|text| Jid::parse(text).ok());
        to.map(move |to| message(reporter, &to, reported, report))
    }

    /// Returns a copy of the report that is truncated to the configured limits.
    fn bounded(&self, report: &Element) -> Element {
        let reason = report.attribute("reason").unwrap_or_default();
        let mut bounded = Element::new("report", NAMESPACE)
            .with_attribute("reason", truncate(reason, MAX_REASON_BYTES).to_owned());
        let ids = report
            .children()
            .filter(|child| child.is("stanza-id", ns::STANZA_ID));
        for id in ids.take(self.max_stanza_ids) {
            let attribute = |name| truncate(id.attribute(name).unwrap_or_default(), MAX_ID_BYTES);
            bounded.push(
                Element::new("stanza-id", ns::STANZA_ID)
                    .with_attribute("by", attribute("by").to_owned())
                    .with_attribute("id", attribute("id").to_owned()),
            );
        }
        if let Some(written) = report.child("text", NAMESPACE) {
            let text = written.text();
            let mut text =
                Element::new("text", NAMESPACE).with_text(truncate(&text, self.max_text_bytes));
            if let Some(lang) = written.attribute_ns("lang", XML_NAMESPACE) {
                let lang = truncate(lang, MAX_REASON_BYTES).to_owned();
                text.set_attribute_ns("lang", XML_NAMESPACE, lang);
            }
            bounded.push(text);
        }
        bounded
    }
}

/// Maximum length of a reason or a language tag.
const MAX_REASON_BYTES: usize = 256;

/// Maximum length of a `<stanza-id/>` attribute. Any JID fits.
const MAX_ID_BYTES: usize = 3071;

/// Truncates a text to at most `bytes`, at a character boundary.
fn truncate(text: &str, bytes: usize) -> &str {
    let end = (0..=bytes.min(text.len())).rev();
    let whole = end.into_iter().find(|at| text.is_char_boundary(*at));
    text.get(..whole.unwrap_or_default()).unwrap_or_default()
}

/// Builds the message for an operator: a human-readable body and the reported item.
fn message(reporter: &BareJid, to: &Jid, reported: &Jid, report: &Element) -> Stanza {
    let reason = report.attribute("reason").unwrap_or_default();
    let mut words = format!("{reporter} reports {reported}: {reason}");
    if let Some(text) = report.child("text", NAMESPACE) {
        words.push_str("\n\n");
        words.push_str(text.text().trim());
    }
    let item = Element::new("item", BLOCKING)
        .with_attribute("jid", reported.to_string())
        .with_child(report.clone());
    Stanza::message(MessageType::Normal)
        .with_from(reporter.to_jid())
        .with_to(to.clone())
        .with_payload(Element::new("body", ns::CLIENT).with_text(words))
        .with_payload(Element::new("block", BLOCKING).with_child(item))
}

// === impl AbuseReportReason ===

impl AbuseReportReason {
    fn of(report: &Element) -> Self {
        match report.attribute("reason") {
            None | Some("") => Self::Missing,
            Some("urn:xmpp:reporting:spam") => Self::Spam,
            Some("urn:xmpp:reporting:abuse") => Self::Abuse,
            Some(_) => Self::Other,
        }
    }
}

// === impl AbuseReportsFeature ===

impl Feature for AbuseReportsFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "reports",
            source: "crates/services/features/src/reports",
            standards: &[SupportedStandard {
                document: "XEP-0377",
                title: "Blocking Command Reports",
                version: "0.4.1",
                status: SupportStatus::Complete,
                note: "Reports go to the configured addresses and, if the reporter allows it, to the reported address's server. They never go to third parties.",
            }],
            host_features: &[NAMESPACE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.host_handler(*self);
    }
}
