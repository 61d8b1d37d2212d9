//! Selects accounts by their creation time, registration address and inviter.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_auth::{AccountStatus, OriginCondition};
use rookery_lifecycle::{AddressRange, AddressRangeError};
use rookery_stanza::BareJid;

use super::prelude::*;
use super::user_details::CONCURRENT_READS;

/// Maximum accounts that one selection reads from the store's search index.
const MAX_SELECTED: usize = 10_000;

/// A time such as `2030-01-31T12:00:00Z`, or a duration before now such as `30m`, `2h` or `7d`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline, extend("x-audit" = true))]
pub(crate) enum PastTime {
    At(Timestamp),
    SecondsAgo(u64),
}

/// An IP address, or a network such as `192.0.2.0/24`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline, extend("x-audit" = true))]
pub(crate) struct Network(AddressRange);

/// Conditions that an account must all meet. Each has the type and name of the request field that sets it.
#[derive(Clone, Debug, Default)]
pub(crate) struct OriginFilter {
    pub(crate) created_after: Option<PastTime>,
    pub(crate) created_before: Option<PastTime>,
    pub(crate) address: Option<Network>,
    pub(crate) inviter: Option<BareAddress>,
}

impl OriginFilter {
    /// Whether the filter is narrow enough for [`Self::find`]. `created_before` alone selects most accounts, including
    /// old ones that the search index lacks.
    pub(crate) fn is_selective(&self) -> bool {
        self.created_after.is_some() || self.address.is_some() || self.inviter.is_some()
    }

    /// Whether the account with this status meets all conditions at the time `now`.
    pub(crate) fn matches(&self, status: &AccountStatus, now: u64) -> bool {
        self.conditions(now).iter().all(|it| it.matches(status))
    }

    /// Finds all matching accounts of a served host, sorted by name.
    ///
    /// # Errors
    /// The filter is not [selective](Self::is_selective), or its narrowest condition matches more than 10,000 accounts.
    pub(crate) async fn find(
        &self,
        cx: &OperationContext<'_>,
        host: &str,
    ) -> AdminResult<Vec<BareJid>> {
        if !self.is_selective() {
            let problem = "is required, unless address or inviter is given";
            return Err(AdminError::invalid("created_after", problem));
        }
        let (accounts, now) = (&cx.accounts, cx.now());
        let conditions = self.conditions(now);
        for condition in &conditions {
            let found = accounts.find_by_origin(host, condition, MAX_SELECTED + 1);
            let mut found = found.await?;
            if found.len() > MAX_SELECTED {
                continue;
            }
            found.sort_by(|one, other| one.local().cmp(&other.local()));
            if conditions.len() == 1 {
                return Ok(found);
            }
            let checked = stream::iter(found).map(|account| async move {
                let status = accounts.status(&account).await?;
                AdminResult::Ok(self.matches(&status, now).then_some(account))
            });
            let checked: Vec<_> = checked.buffered(CONCURRENT_READS).try_collect().await?;
            return Ok(checked.into_iter().flatten().collect());
        }
        Err(AdminError::refused(format!(
            "each condition matches more than {MAX_SELECTED} accounts of {host}; choose a shorter period or a smaller network"
        )))
    }

    /// The conditions, starting with the one that usually matches the fewest accounts.
    fn conditions(&self, now: u64) -> Vec<OriginCondition> {
        let [after, before] =
            [self.created_after, self.created_before].map(|it| it.map(|it| it.millis(now)));
        let period = after.unwrap_or(0)..before.unwrap_or(u64::MAX);
        let conditions = [
            self.inviter
                .clone()
                .map(|it| OriginCondition::Inviter(it.0)),
            self.address.map(|it| OriginCondition::Address(it.0)),
            after.or(before).map(|_| OriginCondition::Created(period)),
        ];
        conditions.into_iter().flatten().collect()
    }
}

impl PastTime {
    /// The time in Unix milliseconds.
    pub(crate) fn millis(self, now: u64) -> u64 {
        match self {
            Self::At(time) => time.0,
            Self::SecondsAgo(seconds) => now.saturating_sub(seconds.saturating_mul(1000)),
        }
    }
}

impl TryFrom<String> for PastTime {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)];
        let ago = units.into_iter().find_map(|(unit, seconds)| {
            let count: u64 = text.strip_suffix(unit)?.parse().ok()?;
            count.checked_mul(seconds).map(Self::SecondsAgo)
        });
        ago.or_else(|| text.try_into().ok().map(Self::At)).ok_or(
            "must be a time such as 2030-01-31T12:00:00Z, or a duration such as 30m, 2h or 7d",
        )
    }
}

impl From<PastTime> for String {
    fn from(time: PastTime) -> Self {
        match time {
            PastTime::At(time) => time.into(),
            PastTime::SecondsAgo(seconds) => format!("{seconds}s"),
        }
    }
}

impl TryFrom<String> for Network {
    type Error = AddressRangeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self)
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.0.into()
    }
}
