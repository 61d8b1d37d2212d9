//! Parses the JIDs of new and existing accounts.

use rookery_stanza::BareJid;
use rookery_stanza::jid::enforce_localpart;

use super::AccountManager;
use crate::account_error::AccountError;

impl AccountManager {
    /// Parses the JID of a new account (RFC 7622 §3.3, RFC 6120 §8.3.3.8), and checks that its host is served.
    pub fn parse_account_jid(&self, jid: &str) -> Result<BareJid, AccountError> {
        let (local, host) = jid.split_once('@').ok_or(AccountError::NoLocalpart)?;
        // Check the raw localpart before parsing the JID, because parsing may map disallowed characters to allowed
        // ones, and so hide them.
        self.served_account(&enforce_localpart(local)?, host)
    }

    /// Like [`Self::parse_account_jid`], but also accepts the names of RFC 6122, which an imported account may have.
    pub fn parse_existing_jid(&self, jid: &str) -> Result<BareJid, AccountError> {
        let (local, host) = jid.split_once('@').ok_or(AccountError::NoLocalpart)?;
        self.served_account(local, host)
    }

    fn served_account(&self, local: &str, host: &str) -> Result<BareJid, AccountError> {
        let account = BareJid::from_parts(Some(local), host)?;
        if self.hosts.contains(account.domain()) {
            Ok(account)
        } else {
            Err(AccountError::UnknownHost(account.domain().to_owned()))
        }
    }
}
