//! Lists, shows and dismisses the stored reports of spam and abuse (XEP-0377).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use rookery_stanza::{BareJid, Jid};
use rookery_storage::AccountRecord;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::reports::{self, AbuseReport};
use rookery_xml::Element;

use crate::error::ErrorCode;
use crate::operations::prelude::*;
use crate::services::AdminServices;

/// Maximum reports that one request reads.
pub(super) const MAX_READ_REPORTS: usize = 20_000;
const EXPORT_NAMESPACE: &str = "urn:rookery:report:0";

/// The current reports that a caller may see, by their sender.
#[derive(Debug, Default)]
pub(super) struct ReportsBySender {
    pub(super) senders: BTreeMap<String, Vec<AbuseReport>>,
    pub(super) warnings: Vec<String>,
}

/// For how many days a served host keeps reports.
pub(super) fn report_days(services: &AdminServices, host: &str) -> Option<u32> {
    let hosts = services.node.as_ref()?.hosts.get();
    Some(hosts.get(host)?.abuse.desk.report_days)
}

/// The named host, or else all hosts.
pub(super) fn hosts_of(cx: &OperationContext<'_>, host: Option<&str>) -> AdminResult<Vec<String>> {
    cx.node()?;
    match host {
        Some(host) => Ok(vec![cx.host(host)?.to_string()]),
        None => Ok(cx.hosts.to_vec()),
    }
}

impl ReportsBySender {
    /// Reads the reports that these hosts keep, or only those about `sender`.
    pub(super) async fn read(
        cx: &OperationContext<'_>,
        hosts: &[String],
        sender: Option<&str>,
    ) -> AdminResult<Self> {
        // For a host's token, the stored sender may be hidden behind a nickname.
        let term = sender.filter(|_| cx.caller.host.is_none());
        let terms = Vec::from_iter(term.map(reports::sender_term));
        let (store, mut all, mut left) = (&cx.data.store, Self::default(), MAX_READ_REPORTS);
        for host in hosts {
            let Some(days @ 1..) = report_days(cx, host) else {
                continue;
            };
            let found = store.find_data(host, reports::USER_KIND, terms.clone(), left);
            let mut records: Vec<_> = found.await?.into_iter().map(|it| it.1).collect();
            let own = BareJid::from_prepared(host);
            for kind in reports::HOST_KINDS {
                records.extend(store.read_data(&own, kind, None).await?);
            }
            left = left.saturating_sub(records.len());
            for record in records {
                let report = visible(cx, AbuseReport::from_record(&record.value)?);
                if !report.is_expired(days, cx.now()) && sender.is_none_or(|it| it == report.sender)
                {
                    let same = all.senders.entry(report.sender.clone()).or_default();
                    same.push(report);
                }
            }
            if left == 0 {
                let warning = format!(
                    "only the first {MAX_READ_REPORTS} reports were read; name a host, or dismiss reports"
                );
                all.warnings.push(warning);
                break;
            }
        }
        if hosts.iter().all(|it| report_days(cx, it) == Some(0)) {
            let warning = "no reports are stored: abuse.desk.report_days is 0";
            all.warnings.push(warning.to_owned());
        }
        Ok(all)
    }

    /// Reads the reports about one sender. Fails if there is none.
    async fn about(
        cx: &OperationContext<'_>,
        host: Option<&str>,
        sender: &Jid,
    ) -> AdminResult<(Vec<AbuseReport>, Vec<String>)> {
        let mut found = Self::read(cx, &hosts_of(cx, host)?, Some(sender.as_str())).await?;
        let reports = found.senders.remove(sender.as_str());
        let none = || ErrorCode::NotFound.refuse("there is no report about this sender");
        Ok((reports.ok_or_else(none)?, found.warnings))
    }
}

/// Hides from a host's token who an occupant of another host's room is.
fn visible(cx: &OperationContext<'_>, mut report: AbuseReport) -> AbuseReport {
    if cx.check_host(&report.reported).is_err() {
        report.sender.clone_from(&report.reported);
    }
    report
}

/// Counts the distinct reporters. A host of this server that has passed on its user's report is not a further one.
pub(super) fn count_reporters(reports: &[AbuseReport]) -> usize {
    let mut reporters: BTreeSet<_> = reports.iter().map(|it| it.reporter.as_str()).collect();
    for (_, host) in reports.iter().filter_map(|it| it.reporter.split_once('@')) {
        reporters.remove(host);
    }
    reporters.len()
}

/// Converts a user's report for the export of that user, who must not learn an occupant's real JID.
pub(in crate::operations) fn exported_report(record: &AccountRecord) -> Element {
    let element = |name| Element::new(name, EXPORT_NAMESPACE);
    let Ok(report) = AbuseReport::from_record(&record.value) else {
        return element("unreadable");
    };
    let messages = report.messages.iter();
    let messages = messages.map(|it| element("message").with_text(&it.text));
    let root = element("report")
        .with_attribute("jid", report.reported.clone())
        .with_attribute("reason", report.reason.clone())
        .with_attribute("time", String::from(Timestamp::rounded(report.time)))
        .with_child(element("comment").with_text(&report.comment));
    messages.fold(root, Element::with_child)
}

/// List the senders that were reported for spam or abuse, those with the most reporters first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::operations) struct ListReports {
    /// Only the reports of this host's users, and those that other servers have sent to this host.
    host: Option<String>,
    /// Continue after this cursor, which is the `next` of the previous page.
    after: Option<String>,
    /// The maximum number of senders.
    #[serde(default)]
    limit: PageLimit,
}

/// A page of reported senders.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(in crate::operations) struct ReportedSenders {
    senders: Vec<ReportedSender>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// Why reports are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct ReportedSender {
    sender: String,
    /// The users and servers that have reported the sender.
    reporters: usize,
    /// How many of the reports come from other servers.
    servers: usize,
    reasons: BTreeSet<String>,
    /// The stored copies of messages.
    messages: usize,
    last_report: Timestamp,
    /// Null unless the sender is at a host that the caller administers.
    banned: Option<bool>,
}

impl Operation for ListReports {
    type Answer = ReportedSenders;
    const SPEC: OperationSpec = OperationSpec::read("list_reports", "reported_senders", SUPPORT)
        .host_field("host")
        .command("abuse", "reports");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ReportedSenders> {
        let found = ReportsBySender::read(cx, &hosts_of(cx, self.host.as_deref())?, None).await?;
        let mut senders: Vec<_> = found.senders.into_iter().map(ReportedSender::of).collect();
        senders.sort_by_key(|it| Reverse(it.reporters));
        if let Some(after) = &self.after {
            let after = after.split_once(' ');
            let after =
                after.and_then(|(count, sender)| Some((Reverse(count.parse().ok()?), sender)));
            let after =
                after.ok_or_else(|| AdminError::invalid("after", "is not the `next` of a page"))?;
            senders.retain(|it| (Reverse(it.reporters), it.sender.as_str()) > after);
        }
        let cursor = |it: &ReportedSender| format!("{} {}", it.reporters, it.sender);
        let next = cut_page(&mut senders, self.limit.count(), cursor);
        for row in &mut senders {
            if let Ok(account) = BareJid::parse(&row.sender)
                && cx.is_host(account.domain())
                && cx.check_host(account.as_str()).is_ok()
            {
                row.banned = Some(cx.accounts.status(&account).await?.ban.is_some());
            }
        }
        Ok(ReportedSenders {
            senders,
            next,
            warnings: if self.after.is_none() {
                found.warnings
            } else {
                Vec::new()
            },
        })
    }
}

impl ReportedSender {
    fn of((sender, reports): (String, Vec<AbuseReport>)) -> Self {
        let last = reports.iter().map(|it| it.time).max();
        Self {
            sender,
            reporters: count_reporters(&reports),
            servers: reports.iter().filter(|it| it.is_from_server()).count(),
            reasons: reports.iter().map(|it| it.reason.clone()).collect(),
            messages: reports.iter().map(|it| it.messages.len()).sum(),
            last_report: Timestamp::rounded(last.unwrap_or_default()),
            banned: None,
        }
    }
}

/// Show the reports about a sender, newest first, with the reported messages.
///
/// Only the role `admin` gets the text of messages.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::operations) struct ShowReports {
    /// The sender, as the list of reports has it.
    sender: AnyAddress,
    /// Only the reports that this host keeps.
    host: Option<String>,
    /// The maximum number of reports.
    #[serde(default)]
    limit: PageLimit,
}

/// The reports about one sender.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(in crate::operations) struct SenderReports {
    reports: Vec<Report>,
    messages: Vec<ReportedMessage>,
    /// Warnings that the list is incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Report {
    received: Timestamp,
    /// A local account, or another server.
    reporter: String,
    /// `spam`, `abuse` or `other`.
    reason: String,
    /// The occupant JID under which the sender was reported.
    occupant: Option<String>,
    comment: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct ReportedMessage {
    /// Null for a contact request.
    sent: Option<Timestamp>,
    reporter: String,
    /// Whether the text is from this server's store. Another server can attach any text.
    verified: bool,
    /// The first 1,024 bytes; null unless the caller has the role `admin`.
    body: Option<String>,
}

impl Operation for ShowReports {
    type Answer = SenderReports;
    const SPEC: OperationSpec = OperationSpec::read("show_reports", "reports", SUPPORT)
        .host_field("host")
        .command("abuse", "show");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<SenderReports> {
        let found = ReportsBySender::about(cx, self.host.as_deref(), &self.sender.0);
        let (mut found, mut warnings) = found.await?;
        found.sort_by_key(|it| Reverse(it.time));
        if found.len() > self.limit.count() {
            warnings.push(format!(
                "only the newest {} of {} reports are shown",
                self.limit.0,
                found.len()
            ));
            found.truncate(self.limit.count());
        }
        let shows_text = cx.caller.role == AdminRole::Admin;
        let (mut reports, mut messages) = (Vec::new(), Vec::new());
        for report in found {
            messages.extend(report.messages.iter().map(|it| ReportedMessage {
                sent: it.time.map(Timestamp::rounded),
                reporter: report.reporter.clone(),
                verified: !report.is_from_server(),
                body: shows_text.then(|| it.text.clone()),
            }));
            reports.push(Report {
                received: Timestamp::rounded(report.time),
                reporter: report.reporter,
                reason: report.reason,
                occupant: Some(report.reported).filter(|it| *it != report.sender),
                comment: report.comment,
            });
        }
        if !shows_text && !messages.is_empty() {
            warnings.push("the text of messages needs the role admin".to_owned());
        }
        Ok(SenderReports {
            reports,
            messages,
            warnings,
        })
    }
}

/// Erase the reports about a sender, with their copies of messages.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::operations) struct DismissReports {
    /// The sender, as the list of reports has it.
    sender: AnyAddress,
    /// Only the reports that this host keeps.
    host: Option<String>,
}

/// Reports were erased.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(in crate::operations) struct DismissedReports {
    dismissed: usize,
    /// Why further reports may be left.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl Operation for DismissReports {
    type Answer = DismissedReports;
    const SPEC: OperationSpec = OperationSpec::write("dismiss_reports", "dismissed", SUPPORT)
        .host_field("host")
        .command("abuse", "dismiss")
        .message("reports about {sender} dismissed: {dismissed}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<DismissedReports> {
        let found = ReportsBySender::about(cx, self.host.as_deref(), &self.sender.0);
        let (reports, warnings) = found.await?;
        for report in &reports {
            report.erase(&*cx.data.store).await?;
        }
        Ok(DismissedReports {
            dismissed: reports.len(),
            warnings,
        })
    }
}
