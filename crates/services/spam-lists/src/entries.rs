//! The entries of a block list, in the format of the public lists that XMPP operators share.

use std::collections::HashSet;
use std::sync::Arc;

use data_encoding::HEXLOWER_PERMISSIVE;
use parking_lot::RwLock;
use rookery_stanza::{BareJid, Jid};
use sha2::{Digest, Sha256};

use crate::files::lines;

/// Entries that their source changes while lookups use them.
pub(crate) type SharedEntries = Arc<RwLock<Entries>>;

/// Bare JIDs and domains (including their subdomains), each in plain text or as its SHA-256.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entries {
    pub(crate) plain: HashSet<String>,
    pub(crate) hashed: HashSet<[u8; 32]>,
}

impl Entries {
    /// Parses a file with one entry per line, in which `#` starts a comment.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut entries = Self::default();
        for (number, line) in lines(text) {
            let entry = line.split('#').next().unwrap_or_default().trim();
            if !entries.add(entry) {
                return Err(format!(
                    "line {number} is not a domain, a JID or a SHA-256 hash"
                ));
            }
        }
        Ok(entries)
    }

    /// Collects the entries that are not malformed.
    pub(crate) fn of(entries: impl IntoIterator<Item: AsRef<str>>) -> Self {
        let mut all = Self::default();
        for entry in entries {
            all.add(entry.as_ref());
        }
        all
    }

    pub(crate) fn len(&self) -> usize {
        self.plain.len() + self.hashed.len()
    }

    /// Removes an entry; false if it was not listed.
    pub(crate) fn remove(&mut self, entry: &str) -> bool {
        match hash(entry) {
            Some(hash) => self.hashed.remove(&hash),
            None => BareJid::parse(entry).is_ok_and(|jid| self.plain.remove(jid.as_str())),
        }
    }

    /// Adds an entry; false if it is malformed.
    pub(crate) fn add(&mut self, entry: &str) -> bool {
        if let Some(hash) = hash(entry) {
            self.hashed.insert(hash);
            return true;
        }
        let jid = BareJid::parse(entry);
        self.plain.extend(jid.iter().map(ToString::to_string));
        jid.is_ok()
    }

    /// Whether the bare JID, its domain or a parent domain is listed.
    pub(crate) fn contains(&self, jid: &Jid) -> bool {
        let domains = std::iter::successors(Some(jid.domain()), |it| Some(it.split_once('.')?.1));
        std::iter::once(jid.bare_str()).chain(domains).any(|name| {
            self.plain.contains(name)
                || !self.hashed.is_empty()
                    && self.hashed.contains(&*Sha256::digest(name.as_bytes()))
        })
    }
}

fn hash(entry: &str) -> Option<[u8; 32]> {
    HEXLOWER_PERMISSIVE
        .decode(entry.as_bytes())
        .ok()?
        .try_into()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_list_matches_jids_and_domains_in_plain_text_or_by_hash() {
        let list = Entries::parse(
            "\u{feff}# those of today\r\nbad.example\r\nTybalt@capulet.example # rude\n\n\
             9F86D081884C7D659A2FEAA0C55AD015A3BF4F1B2B0B822CD15D6C15B0F00A08\n",
        );
        let list = list.unwrap();
        let names = |jid| list.contains(&Jid::parse(jid).unwrap());
        for blocked in [
            "a@bad.example/x",
            "b.bad.example",
            "tybalt@capulet.example/x",
            "me@test",
        ] {
            assert!(names(blocked), "{blocked}");
        }
        for other in [
            "notbad.example",
            "juliet@capulet.example",
            "capulet.example",
        ] {
            assert!(!names(other), "{other}");
        }
    }

    #[test]
    fn error_gives_the_number_of_the_invalid_line() {
        for text in ["a.example\n@@\n", "a.example\r\n@@", "# a\r@@\r"] {
            let error = Entries::parse(text).unwrap_err();
            assert!(error.starts_with("line 2 "), "{error}");
        }
    }
}
