//! Bans a set of senders and withdraws what they have sent, in steps that can each be repeated.
//!
//! A request works for a limited time, and returns a cursor if work is left. A preview takes the same steps, and only counts.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_stanza::BareJid;
use tokio::time::Instant;

use super::selection::{Selection, SenderAction};
use super::{accounts, recipients, rooms};
use crate::error::ErrorCode;
use crate::operations::bans::check_reason;
use crate::operations::prelude::*;
use crate::operations::user_origins::{Network, PastTime};

/// A request starts no further work after this time.
const PAGE_DURATION: Duration = Duration::from_secs(10);
/// Number of accounts that are processed at a time.
const CONCURRENT_ACCOUNTS: usize = 16;
/// Maximum failures that one answer names.
const MAX_FAILURES: usize = 100;

/// Ban senders of spam, and withdraw their undelivered messages, contact requests, invitations and room messages.
///
/// Without `confirm`, nothing is changed: the answer shows the senders and the counts, and has the code that confirms
/// them. To finish an interrupted ban, repeat the request.
///
/// The ban applies to the named senders, and to those that match all of `reporters`, `created_after`, `created_before`,
/// `address` and `inviter`. These selectors spare `admin.accounts` and `abuse.exempt`. Addresses and domains of other
/// servers are not banned, but what they have sent is withdrawn.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::operations) struct BanSenders {
    /// Accounts, and addresses or domains of other servers.
    #[serde(default)]
    pub(super) senders: Vec<BareAddress>,
    /// Select the senders that at least this many users or servers have reported.
    pub(super) reporters: Option<Bounded<1_000_000, 1>>,
    /// Select the accounts created since this time, or within a duration such as `30m`, `2h` or `7d`.
    pub(super) created_after: Option<PastTime>,
    /// Select the accounts created before this time, or longer ago than this duration.
    pub(super) created_before: Option<PastTime>,
    /// Select the accounts registered from this IP address, or from a network such as `192.0.2.0/24`.
    pub(super) address: Option<Network>,
    /// Select the accounts that this user invited.
    pub(super) inviter: Option<BareAddress>,
    /// Select only among this host's accounts and reports.
    pub(super) host: Option<String>,
    /// Leave these addresses alone.
    #[serde(default)]
    pub(super) except: Vec<BareAddress>,
    /// The reason, which a banned user's client gets at login.
    reason: Option<String>,
    /// Search the stored messages of all accounts, not only those of the senders' known recipients.
    #[serde(default)]
    search_all: bool,
    /// The code from the preview of the same request.
    #[schemars(extend("x-audit" = true))]
    confirm: Option<String>,
    /// The value of `next` in the previous answer.
    after: Option<String>,
}

/// The result of one part of a ban, or of its preview. Add up the counts of all parts.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(in crate::operations) struct BanOutcome {
    /// Whether this is a preview, which changes nothing.
    preview: bool,
    /// Accounts that had no permanent ban.
    pub(super) bans: usize,
    /// Undelivered messages and invitations to rooms.
    pub(super) messages: usize,
    pub(super) contact_requests: usize,
    /// The accounts' invitations to this server.
    pub(super) invitations: usize,
    pub(super) room_messages: usize,
    /// How often a sender is removed from a room, as an occupant, a member or a subscriber.
    pub(super) room_removals: usize,
    /// The selection; empty except in the first part.
    senders: Vec<SelectedSender>,
    /// The steps that failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) failures: Vec<String>,
    /// Why the selection may be incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// The code that confirms this selection; only in the last part of a preview.
    #[serde(skip_serializing_if = "Option::is_none")]
    confirm: Option<String>,
    /// The value of `after` for the next part; absent in the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct SelectedSender {
    sender: BareAddress,
    action: SenderAction,
}

/// The steps of a ban, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Bans,
    Requests,
    Rooms,
    Recipients,
}

const STEPS: [Step; 4] = [Step::Bans, Step::Requests, Step::Rooms, Step::Recipients];

/// One request's part of a ban.
pub(super) struct BanRun<'a> {
    pub(super) cx: &'a OperationContext<'a>,
    pub(super) selection: &'a Selection,
    pub(super) is_preview: bool,
    pub(super) reason: Option<&'a str>,
    pub(super) searches_all: bool,
    deadline: Instant,
}

/// The position after which a step continues; `None` if the step is complete.
pub(super) type Progress = AdminResult<Option<String>>;

impl Operation for BanSenders {
    type Answer = BanOutcome;
    const SPEC: OperationSpec = OperationSpec::write("ban_senders", "ban", SUPPORT)
        .host_field("host")
        .command("abuse", "ban");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<BanOutcome> {
        check_reason(self.reason.as_deref())?;
        let cursor = self.after.as_deref().map(parse_cursor).transpose()?;
        let selection = self.selection(cx, cursor.map(|it| it.0)).await?;
        let run = BanRun {
            cx,
            selection: &selection,
            is_preview: self.confirm.is_none(),
            reason: self.reason.as_deref(),
            searches_all: self.search_all,
            deadline: cx.clock.now() + PAGE_DURATION,
        };
        let mut outcome = BanOutcome {
            preview: run.is_preview,
            ..BanOutcome::default()
        };
        if cursor.is_none() {
            outcome.warnings.clone_from(&selection.warnings);
            let row = |(sender, action): (&BareJid, &SenderAction)| SelectedSender {
                sender: BareAddress(sender.clone()),
                action: *action,
            };
            outcome.senders = selection.senders.iter().map(row).collect();
        }
        if selection
            .senders
            .values()
            .all(|it| *it == SenderAction::Spare)
        {
            outcome.warnings.push("no sender is selected".to_owned());
            return Ok(outcome);
        }
        let (first, mut position) = cursor.map_or((0, ""), |it| (it.1, it.2));
        for (index, step) in STEPS.into_iter().enumerate().skip(first) {
            if let Some(position) = Box::pin(run.step(step, position, &mut outcome)).await? {
                outcome.next = Some(format!("{}:{index}:{position}", selection.code()));
                break;
            }
            position = "";
        }
        if outcome.failures.len() > MAX_FAILURES {
            let more = outcome.failures.split_off(MAX_FAILURES).len();
            outcome.failures.push(format!("and {more} more"));
        }
        outcome.confirm = (run.is_preview && outcome.next.is_none()).then(|| selection.code());
        Ok(outcome)
    }
}

impl BanSenders {
    /// Evaluates the selectors. Fails if the result is not what the confirmation or the cursor's code stands for.
    async fn selection(
        &self,
        cx: &OperationContext<'_>,
        cursor: Option<&str>,
    ) -> AdminResult<Selection> {
        let Some(code) = self.confirm.as_deref().or(cursor) else {
            return Selection::of(cx, self, cx.now()).await;
        };
        let time = Selection::time_of(code);
        let time =
            time.ok_or_else(|| AdminError::invalid("confirm", "is not the code of a preview"))?;
        let selection = Selection::of(cx, self, time).await?;
        if selection.code() != code || cursor.is_some_and(|it| it != code) {
            let reason = "the selected senders are not those of the preview; repeat the request without confirm";
            return Err(ErrorCode::CursorExpired.refuse(reason));
        }
        Ok(selection)
    }
}

/// Splits a cursor into the selection's code, the index of the step and the position in it.
fn parse_cursor(cursor: &str) -> AdminResult<(&str, usize, &str)> {
    let parts = cursor.split_once(':').and_then(|(code, rest)| {
        let (step, position) = rest.split_once(':')?;
        Some((
            code,
            step.parse().ok().filter(|it| *it < STEPS.len())?,
            position,
        ))
    });
    parts.ok_or_else(|| AdminError::invalid("after", "is not the `next` of a ban"))
}

impl BanRun<'_> {
    async fn step(&self, step: Step, after: &str, outcome: &mut BanOutcome) -> Progress {
        let banned = self.selection.with_action(SenderAction::Ban);
        let mut banned: Vec<_> = banned.filter(|it| it.as_str() > after).cloned().collect();
        banned.sort_by(|one, other| one.as_str().cmp(other.as_str()));
        match step {
            Step::Bans => Ok(self
                .each(&banned, outcome, |it| accounts::ban(self, it))
                .await),
            Step::Requests => Ok(self
                .each(&banned, outcome, |it| accounts::cancel_requests(self, it))
                .await),
            Step::Rooms => rooms::clear(self, after, outcome).await,
            Step::Recipients => recipients::withdraw(self, after, outcome).await,
        }
    }

    /// Whether the request has used up its time.
    pub(super) fn is_overdue(&self) -> bool {
        self.cx.clock.now() >= self.deadline
    }

    /// Does `work` for each address, and adds up the results. Returns the last address if the time runs out.
    pub(super) async fn each<F: Future<Output = AdminResult<BanOutcome>>>(
        &self,
        addresses: &[BareJid],
        outcome: &mut BanOutcome,
        work: impl Fn(BareJid) -> F,
    ) -> Option<String> {
        for some in addresses.chunks(CONCURRENT_ACCOUNTS) {
            let results = join_all(some.iter().cloned().map(&work)).await;
            for (address, result) in some.iter().zip(results) {
                outcome.add(address, result);
            }
            if self.is_overdue() {
                return some.last().map(BareJid::to_string);
            }
        }
        None
    }
}

impl BanOutcome {
    /// Adds the result of the work for one address.
    pub(super) fn add(&mut self, address: &BareJid, result: AdminResult<Self>) {
        let part = result.unwrap_or_else(|error| Self::failure(&error));
        self.bans += part.bans;
        self.messages += part.messages;
        self.contact_requests += part.contact_requests;
        self.invitations += part.invitations;
        self.room_messages += part.room_messages;
        self.room_removals += part.room_removals;
        let failures = part.failures.iter();
        self.failures
            .extend(failures.map(|it| format!("{address}: {it}")));
    }

    fn failure(error: &AdminError) -> Self {
        Self {
            failures: vec![error.to_string()],
            ..Self::default()
        }
    }
}
