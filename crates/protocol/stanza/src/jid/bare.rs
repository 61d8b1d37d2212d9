//! Bare addresses: an account, a room, or a host.

use super::{Jid, JidError, JidPart, JidPartProblem, prepare};
use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;

/// A JID without a resourcepart: `local@domain` or `domain`. It is prepared (normalised), cheap to clone, and
/// ordered and hashed by its text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BareJid(Jid);

impl BareJid {
    /// Returns the bare part of a JID, sharing its text.
    pub(super) fn of(jid: &Jid) -> Self {
        Self(Jid {
            text: jid.text.clone(),
            domain: jid.domain,
            bare: jid.bare,
            end: jid.bare,
        })
    }

    /// Parses and normalises a JID that has no resourcepart.
    ///
    /// # Errors
    /// Fails if [`Jid::parse`] fails, or if the JID has a resourcepart.
    pub fn parse(text: &str) -> Result<Self, JidError> {
        Self::try_from(Jid::parse(text)?)
    }

    /// Normalises the localpart and domainpart, and builds a bare JID from them.
    ///
    /// # Errors
    /// As for [`Jid::parse`].
    pub fn from_parts(local: Option<&str>, domain: &str) -> Result<Self, JidError> {
        Jid::from_parts(local, domain, None).map(Self)
    }

    /// Wraps an already normalised JID, such as the result of [`as_str`](Self::as_str), without
    /// validating it.
    pub fn from_prepared(text: &str) -> Self {
        let at = |offset: usize| u16::try_from(offset).unwrap_or(u16::MAX);
        let bare = at(text.len());
        Self(Jid {
            text: text.into(),
            domain: super::split_at(text, b'@').map_or(0, |(local, _)| at(local.len() + 1)),
            bare,
            end: bare,
        })
    }

    /// The localpart, if there is one.
    pub fn local(&self) -> Option<&str> {
        self.0.local()
    }

    /// The domainpart of the JID.
    pub fn domain(&self) -> &str {
        self.0.domain()
    }

    /// The address as a server that follows RFC 6122 stores it, if that differs: `strasse` for `straße`.
    pub fn nodeprep_form(&self) -> Option<Self> {
        let local = prepare::nodeprep(self.local().filter(|it| !it.is_ascii())?)?;
        let form = Self::from_parts(Some(&local), self.domain()).ok()?;
        (form != *self).then_some(form)
    }

    /// Builds the full JID with this resource.
    ///
    /// # Errors
    /// When the resourcepart breaks the rules of RFC 7622 §3.4.
    pub fn with_resource(&self, resource: &str) -> Result<Jid, JidError> {
        self.0.with_resource(resource)
    }

    /// The address as text.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// Converts to a [`Jid`] that shares the text.
    pub fn to_jid(&self) -> Jid {
        self.0.clone()
    }

    /// Borrows the address as a [`Jid`].
    pub fn as_jid(&self) -> &Jid {
        &self.0
    }
}

impl From<BareJid> for Jid {
    fn from(bare: BareJid) -> Self {
        bare.0
    }
}

impl TryFrom<Jid> for BareJid {
    type Error = JidError;

    fn try_from(jid: Jid) -> Result<Self, JidError> {
        if jid.is_bare() {
            Ok(Self(jid))
        } else {
            Err(JidPart::Resource.fault(JidPartProblem::Unexpected))
        }
    }
}

impl FromStr for BareJid {
    type Err = JidError;

    fn from_str(text: &str) -> Result<Self, JidError> {
        Self::parse(text)
    }
}

impl Borrow<str> for BareJid {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Display for BareJid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for BareJid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
