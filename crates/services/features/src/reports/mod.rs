//! XEP-0377: Blocking Command Reports.
//!
//! A report arrives inside a block request (`blocking/mod.rs`). It is counted, logged without its text, stored if the
//! host keeps reports, and forwarded to the addresses that the operator configures. If the reporter allows it, it also
//! goes to the reported address's server (§5), but never to third parties. Reports from other servers about local
//! accounts are stored and go to the operator's addresses too.

mod evidence;
mod payload;
mod storing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_delivery::{HookEvent, Hooks};
use rookery_extension::{
    Feature, FeatureAction, FeatureRegistry, FeatureSpec, HostStanzaHandler, SupportStatus,
    SupportedStandard, VirtualHost, VirtualHosts,
};
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope};
use rookery_stanza::{BareJid, Jid, MessageType, Stanza, StanzaType};
use rookery_storage::reports::AbuseReport;
use rookery_storage::{StoreAndMessageLog, StoreError};
use rookery_telemetry::{CounterFamily, MetricLabel as _, label};
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::evidence::EvidenceFinder;
pub(crate) use self::payload::find_report;
use self::payload::{message, report_in};
use self::storing::{Novelty, RecentServerReports, ReportWriter};
use crate::{FeatureDependencies, FeaturesConfigError};

/// The XEP-0377 namespace, which is also the disco feature.
const NAMESPACE: &str = "urn:xmpp:reporting:1";

/// COMPAT: Gajim sends the reports of XEP-0377 0.2.
const LEGACY_NAMESPACE: &str = "urn:xmpp:reporting:0";

/// Namespace of the `<block/>` element that wraps a forwarded report, just as in the client's
/// original block request.
const BLOCKING: &str = "urn:xmpp:blocking";

/// Maximum number of abuse reports from other servers that this node forwards to the operator per
/// minute. The rest are only counted, logged and stored.
const FORWARDED_PER_MINUTE: u32 = 20;

/// `[features.reports]`: handling of the spam and abuse reports that clients send when they block an address
/// (XEP-0377).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct AbuseReportsConfig {
    /// Operator addresses, such as `abuse@example.org`, that get a message for each report. The sender is the
    /// reporting account, or the host if the report comes from another server.
    /// If empty, reports are only counted, logged, and stored for `abuse.desk.report_days`.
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

/// Counts, logs, stores and forwards spam and abuse reports.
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
    hosts: ReloadableSettings<VirtualHosts>,
    hooks: Hooks,
    evidence: EvidenceFinder,
    writer: ReportWriter,
    recent: Mutex<RecentServerReports>,
    scope: TaskScope,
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
            hosts: parts.hosts.clone(),
            hooks: parts.accounts.hooks().clone(),
            evidence: EvidenceFinder {
                data: StoreAndMessageLog {
                    store: Arc::clone(&parts.store),
                    log: Arc::clone(&parts.log),
                },
                occupants: parts.occupants.clone(),
            },
            writer: ReportWriter {
                store: Arc::clone(&parts.store),
                accounts: parts.accounts.clone(),
                dropped: parts.metrics.counter(
                    "abuse_reports_dropped_total",
                    "Spam and abuse reports that are missing from the abuse desk, because a limit \
                     was reached or the store failed.",
                ),
            },
            recent: Mutex::default(),
            scope: parts.scope.clone(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Processes the reports in one block request of `client`, whose host keeps reports for `days`. An invalid report
    /// never fails the request (§6).
    pub(crate) async fn process(
        &self,
        client: &Jid,
        days: u32,
        reports: Vec<(Jid, Element)>,
    ) -> Vec<FeatureAction> {
        let (state, reporter, mut sent) = (&*self.inner, client.bare(), Vec::new());
        let settings = state.settings.snapshot();
        let config = &settings.reports;
        let excess = reports.len().saturating_sub(config.max_reports);
        state.writer.dropped.add(excess as u64);
        for (reported, original) in reports.into_iter().take(config.max_reports) {
            let reason = AbuseReportReason::of(&original);
            state.local_reports.of(reason).increment();
            if reason == AbuseReportReason::Missing {
                continue;
            }
            let report = config.bounded(&original, &reported, None);
            if days > 0 {
                match state.store(client, &reported, &report, days).await {
                    Ok(true) => {}
                    Ok(false) => continue,
                    Err(error) => state.writer.failed(&error),
                }
            }
            tracing::info!(%reporter, %reported, reason = reason.value(), "a local user reported spam or abuse");
            state.emit(&reporter, &reported, reason, reporter.domain());
            sent.extend(config.messages(&reporter, &reported, &report));
            let allows_origin = original.child("report-origin", NAMESPACE).is_some();
            let is_elsewhere = reported.domain() != reporter.domain();
            if allows_origin && is_elsewhere && config.forward_to_origin {
                let host = BareJid::from_prepared(reporter.domain());
                let origin = BareJid::from_prepared(reported.domain());
                let anonymous = config.bounded(&original, &reported, Some(&reporter));
                sent.push(message(&host, origin.as_jid(), &reported, &anonymous));
            }
        }
        sent.into_iter().map(FeatureAction::Send).collect()
    }
}

impl AbuseReportsState {
    /// Builds the record of a report, without its messages.
    fn record(&self, reporter: &BareJid, reported: &Jid, report: &Element) -> AbuseReport {
        let comment = report.child("text", NAMESPACE).map(Element::text);
        AbuseReport {
            reporter: reporter.to_string(),
            reported: reported.to_string(),
            sender: reported.to_string(),
            time: self.clock.unix_millis(),
            reason: AbuseReportReason::of(report).value().to_owned(),
            comment: comment.unwrap_or_default().trim().to_owned(),
            ..AbuseReport::default()
        }
    }

    /// Stores a local user's report with its evidence. Returns false for a duplicate.
    async fn store(
        &self,
        client: &Jid,
        reported: &Jid,
        report: &Element,
        days: u32,
    ) -> Result<bool, StoreError> {
        // At any other domain, the resource may be the nickname of a room's occupant.
        let is_account = self.hosts.get().get(reported.domain()).is_some();
        let reported = if is_account {
            reported.bare().to_jid()
        } else {
            reported.clone()
        };
        let evidence = self.evidence.find(client, &reported, report).await?;
        let mut record = self.record(&client.bare(), &reported, report);
        record.messages = evidence.messages;
        if let Some(account) = evidence.account {
            record.sender = account.to_string();
        }
        self.writer.write(record, days).await
    }

    /// Stores another server's report in the background. Returns false for a duplicate.
    fn store_later(&self, record: AbuseReport, days: u32) -> bool {
        let novelty = self.recent.lock().note(&record);
        if novelty == Novelty::OverLimit {
            self.writer.dropped.increment();
        } else if novelty == Novelty::New {
            let writer = self.writer.clone();
            let task = async move {
                let written = writer.write_if_account_known(record, days).await;
                written.unwrap_or_else(|error| writer.failed(&error));
            };
            let spawned = self.scope.spawn("abuse report", task);
            spawned.unwrap_or_else(|error| self.writer.failed(&error));
        }
        novelty != Novelty::Duplicate
    }

    fn emit(&self, reporter: &BareJid, reported: &Jid, reason: AbuseReportReason, host: &str) {
        self.hooks.report(HookEvent::AbuseReported {
            host: host.to_owned(),
            reporter: reporter.clone(),
            reported: reported.clone(),
            reason: reason.value(),
        });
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
        let children = message.children().ok().filter(|_| is_message)?;
        let (reported, original) = report_in(&children)?;
        if reported.domain() != host.name() || reporter.domain() == host.name() {
            return None;
        }
        let (state, reason) = (&*self.inner, AbuseReportReason::of(&original));
        state.received.of(reason).increment();
        if reason == AbuseReportReason::Missing {
            return Some(Vec::new());
        }
        let (settings, days) = (state.settings.snapshot(), host.abuse.desk.report_days);
        let report = settings.reports.bounded(&original, &reported, None);
        if days > 0 && reported.local().is_some() {
            let mut record = state.record(&reporter, reported.bare().as_jid(), &report);
            record.messages = evidence::attached(&children, &original, &reported);
            if !state.store_later(record, days) {
                return Some(Vec::new());
            }
        }
        tracing::info!(%reporter, %reported, reason = reason.value(), "another server reported spam or abuse");
        if !state.forwarded.lock().take(state.clock.unix_millis()) {
            return Some(Vec::new());
        }
        state.emit(&reporter, &reported, reason, host.name());
        let messages = settings.reports.messages(&reporter, &reported, &report);
        let from_host = |it: Stanza| it.with_from(host.jid.to_jid());
        Some(messages.into_iter().map(from_host).collect())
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
                note: "Reports go to the configured addresses and, if the reporter allows it, to the reported address's server. They never go to third parties. The reports of version 0.2 are accepted too.",
            }],
            host_features: &[NAMESPACE, LEGACY_NAMESPACE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.host_handler(*self);
    }
}
