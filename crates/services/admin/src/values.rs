//! Field types that requests share. Each is validated while the request is parsed.

use std::fmt;

use rookery_stanza::{BareJid, Jid, date};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum size of a certificate chain or a key. TLS libraries refuse larger chains.
const MAX_PEM_BYTES: usize = 64 << 10;

/// A string that is hidden in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(extend("format" = "password"))]
pub struct Secret(pub String);

/// Text in PEM format.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(inline, extend("format" = "pem", "maxLength" = MAX_PEM_BYTES))]
pub(crate) struct Pem(pub(crate) Secret);

/// A domain.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(inline, extend("format" = "domain"))]
pub(crate) struct DomainName(pub(crate) String);

/// A JID without a resource.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline, extend("format" = "bare-jid"))]
pub(crate) struct BareAddress(pub(crate) BareJid);

/// A JID.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline, extend("format" = "jid"))]
pub(crate) struct AnyAddress(pub(crate) Jid);

/// A time, such as `2030-01-31T12:00:00Z`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline, extend("format" = "date-time"))]
pub(crate) struct Timestamp(pub(crate) u64);

/// A number from 1 to `MAX`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "u32")]
#[schemars(inline, extend("minimum" = 1, "maximum" = MAX))]
pub(crate) struct Bounded<const MAX: u32, const DEFAULT: u32>(pub(crate) u32);

/// The maximum number of items in a page.
pub(crate) type PageLimit = Bounded<1000, 100>;

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

impl TryFrom<String> for Pem {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let valid = (text.len() <= MAX_PEM_BYTES).then_some(Self(Secret(text)));
        valid.ok_or_else(|| format!("must have at most {MAX_PEM_BYTES} bytes"))
    }
}

impl TryFrom<String> for DomainName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let jid = Jid::parse(&text)
            .ok()
            .filter(|it| it.as_str() == it.domain());
        jid.map(|it| Self(it.to_string()))
            .ok_or("must be a domain, such as example.org")
    }
}

impl TryFrom<String> for BareAddress {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let AnyAddress(jid) = text.try_into()?;
        let bare = jid.is_bare().then(|| Self(jid.bare()));
        bare.ok_or_else(|| "the JID must not have a resource".to_owned())
    }
}

impl From<BareAddress> for String {
    fn from(address: BareAddress) -> Self {
        address.0.to_string()
    }
}

impl TryFrom<String> for AnyAddress {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Jid::parse(&text)
            .map(Self)
            .map_err(|error| error.to_string())
    }
}

impl From<AnyAddress> for String {
    fn from(address: AnyAddress) -> Self {
        address.0.to_string()
    }
}

impl AnyAddress {
    /// Whether `jid` is this address, a resource of this account, or an address at this domain.
    pub(crate) fn includes(&self, jid: &Jid) -> bool {
        match (self.0.local(), self.0.resource()) {
            (None, None) => jid.domain() == self.0.domain(),
            (Some(_), None) => jid.bare_str() == self.0.as_str(),
            (_, Some(_)) => *jid == self.0,
        }
    }
}

impl TryFrom<String> for Timestamp {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let time = date::parse(&text).and_then(|it| u64::try_from(it).ok());
        time.map(Self)
            .ok_or("must be a time, such as 2030-01-31T12:00:00Z")
    }
}

impl From<Timestamp> for String {
    fn from(time: Timestamp) -> Self {
        date::format(i64::try_from(time.0).unwrap_or(i64::MAX))
    }
}

impl Timestamp {
    /// The time in whole seconds, for Unix milliseconds.
    pub(crate) fn rounded(millis: u64) -> Self {
        Self(millis - millis % 1000)
    }
}

impl<const MAX: u32, const DEFAULT: u32> Bounded<MAX, DEFAULT> {
    pub(crate) fn count(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl<const MAX: u32, const DEFAULT: u32> Default for Bounded<MAX, DEFAULT> {
    fn default() -> Self {
        Self(DEFAULT)
    }
}

impl<const MAX: u32, const DEFAULT: u32> TryFrom<u32> for Bounded<MAX, DEFAULT> {
    type Error = String;

    fn try_from(number: u32) -> Result<Self, String> {
        let valid = (1..=MAX).contains(&number).then_some(Self(number));
        valid.ok_or_else(|| format!("must be from 1 to {MAX}"))
    }
}

/// Cuts a sorted list to a page. Returns the cursor of the next page, if items were cut.
pub(crate) fn cut_page<T>(
    items: &mut Vec<T>,
    limit: usize,
    cursor: impl Fn(&T) -> String,
) -> Option<String> {
    let has_more = items.len() > limit;
    items.truncate(limit);
    items.last().filter(|_| has_more).map(cursor)
}
