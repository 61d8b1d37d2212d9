//! Addresses of files. One says where the file is to whoever knows the server's secret, and nothing to anybody else: not whose it is,
//! nor which other files are of the same account.

use std::fmt;
use std::sync::Arc;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use hmac::{Hmac, KeyInit, Mac};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rookery_stanza::BareJid;
use sha2::Sha256;

/// The most bytes of a file's name.
const LONGEST_NAME: usize = 200;

/// The characters of a name that stand for themselves in an address (RFC 3986 §2.3).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// How many bytes say until when a file is kept.
const EXPIRY: usize = 5;

/// The latest time that they can say.
pub(crate) const FOR_EVER: u64 = (1 << (8 * EXPIRY)) - 1;

/// The secret of all nodes.
#[derive(Clone)]
pub(crate) struct Secret(Arc<[u8]>);

/// Whose files are kept together: a hash of the account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Owner([u8; 16]);

/// The place of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) owner: Owner,
    random: [u8; 16],
    /// Until when it is kept, in seconds since 1970-01-01T00:00:00Z.
    pub(crate) expires: u64,
}

/// What somebody says who puts a file: the query of the address that he was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The bytes of the file.
    pub size: u64,
    /// Until when it may be put there, in seconds since 1970-01-01T00:00:00Z.
    pub until: u64,
    /// Its content type, or nothing.
    pub content_type: String,
    /// What shows that the server has said all this.
    pub signature: String,
}

// === impl Secret ===

impl Secret {
    pub(crate) fn new(secret: &[u8]) -> Self {
        Self(secret.into())
    }

    /// A hash of these parts that nobody else can make. No part can be taken for the end of another one.
    fn hash(&self, parts: &[&[u8]]) -> Option<Hmac<Sha256>> {
        let mut hash = Hmac::<Sha256>::new_from_slice(&self.0).ok()?;
        for part in parts {
            hash.update(&(part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        Some(hash)
    }

    fn half(&self, parts: &[&[u8]]) -> [u8; 16] {
        let hash = self.hash(parts).map(|hash| hash.finalize().into_bytes());
        let half = hash.and_then(|hash| hash.first_chunk().copied());
        half.unwrap_or_default()
    }

    /// Whose files are these of an account.
    pub(crate) fn owner(&self, account: &BareJid) -> Owner {
        Owner(self.half(&[b"owner", account.as_str().as_bytes()]))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

// === impl Owner ===

impl Owner {
    /// The folder of the files.
    pub(crate) fn folder(self) -> String {
        HEXLOWER.encode(&self.0)
    }
}

// === impl Place ===

impl Place {
    /// A new one, which nobody can guess.
    pub(crate) fn new(owner: Owner, expires: u64) -> Result<Self, getrandom::Error> {
        let mut random = [0; 16];
        getrandom::fill(&mut random)?;
        Ok(Self {
            owner,
            random,
            expires: expires.min(FOR_EVER),
        })
    }

    /// The place that has this file name in the owner's folder, if it is the name of an upload.
    pub(crate) fn named(owner: Owner, file: &str) -> Option<Self> {
        let (expires, random) = file.split_once('-')?;
        let place = Self {
            owner,
            random: HEXLOWER.decode(random.as_bytes()).ok()?.try_into().ok()?,
            expires: expires.parse().ok()?,
        };
        (place.file() == file).then_some(place)
    }

    /// Its part of an address.
    pub(crate) fn token(&self, secret: &Secret) -> String {
        let owner = self.masked(self.owner.0, secret);
        let expires = self.expires.to_be_bytes();
        let expires = expires.get(8 - EXPIRY..).unwrap_or_default();
        BASE64URL_NOPAD.encode(&[&self.random[..], &owner[..], expires].concat())
    }

    /// The place that an address names, if it is one of ours.
    pub(crate) fn read(token: &str, secret: &Secret) -> Option<Self> {
        let bytes = BASE64URL_NOPAD.decode(token.as_bytes()).ok()?;
        let (random, rest) = bytes.split_first_chunk::<16>()?;
        let (owner, rest) = rest.split_first_chunk::<16>()?;
        let rest: [u8; EXPIRY] = rest.try_into().ok()?;
        let expires = rest.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        let mut place = Self {
            owner: Owner(*owner),
            random: *random,
            expires,
        };
        place.owner = Owner(place.masked(*owner, secret));
        Some(place)
    }

    /// Hides an owner, or shows him again.
    fn masked(&self, owner: [u8; 16], secret: &Secret) -> [u8; 16] {
        let mask = secret.half(&[b"mask", &self.random, &self.expires.to_be_bytes()]);
        std::array::from_fn(|at| {
            owner.get(at).copied().unwrap_or(0) ^ mask.get(at).copied().unwrap_or(0)
        })
    }

    /// The name of the file in the folder of its owner.
    pub(crate) fn file(&self) -> String {
        format!("{}-{}", self.expires, HEXLOWER.encode(&self.random))
    }
}

/// The end of the name of a marker that says that its account was deleted.
pub(crate) const DELETED: &str = "deleted";

/// Until when the file at this path is kept. `None` unless the path is exactly one that the server makes: the directory or bucket
/// may hold other people's files.
pub(crate) fn expiry(path: &str) -> Option<u64> {
    let (folder, file) = path.split_once('/')?;
    let (expires, rest) = file.split_once('-')?;
    let is_ours = is_id(folder) && (is_id(rest) || rest == DELETED);
    let time: u64 = expires.parse().ok().filter(|_| is_ours)?;
    (time.to_string() == expires).then_some(time)
}

/// Whether a name is 16 bytes in lower-case hexadecimal, as the folder of an owner is.
pub(crate) fn is_id(name: &str) -> bool {
    HEXLOWER
        .decode(name.as_bytes())
        .is_ok_and(|bytes| bytes.len() == 16)
}

// === impl Claims ===

impl Claims {
    /// Claims with the signature that makes them true.
    pub(crate) fn sign(mut self, token: &str, secret: &Secret) -> Self {
        let hash = self.hash(token, secret);
        let hash = hash
            .map(|hash| hash.finalize().into_bytes())
            .unwrap_or_default();
        self.signature = BASE64URL_NOPAD.encode(&hash);
        self
    }

    /// Whether the server has said this of the file at this address.
    pub(crate) fn are_true(&self, token: &str, secret: &Secret) -> bool {
        let signature = BASE64URL_NOPAD.decode(self.signature.as_bytes());
        let hash = self.hash(token, secret);
        let verified = hash.zip(signature.ok());
        verified.is_some_and(|(hash, signature)| hash.verify_slice(&signature).is_ok())
    }

    fn hash(&self, token: &str, secret: &Secret) -> Option<Hmac<Sha256>> {
        let (size, until) = (self.size.to_be_bytes(), self.until.to_be_bytes());
        secret.hash(&[
            b"put",
            token.as_bytes(),
            &size,
            &until,
            self.content_type.as_bytes(),
        ])
    }

    /// The query of the address.
    pub(crate) fn query(&self) -> String {
        let Self {
            size,
            until,
            content_type,
            signature,
        } = self;
        let content_type = utf8_percent_encode(content_type, RESERVED);
        format!("size={size}&until={until}&type={content_type}&signature={signature}")
    }
}

/// The name of a file as the last part of an address: it keeps its ending, and names no folder.
pub fn name_in_url(name: &str) -> String {
    let plain = |c: char| {
        if c.is_control() || matches!(c, '/' | '\\') {
            '_'
        } else {
            c
        }
    };
    let name: String = name.trim().chars().map(plain).collect();
    let start = name.len().saturating_sub(LONGEST_NAME);
    let start = (start..=name.len()).find(|at| name.is_char_boundary(*at));
    let name = name.get(start.unwrap_or_default()..).unwrap_or_default();
    match name {
        "" | "." | ".." => "file".to_owned(),
        name => utf8_percent_encode(name, RESERVED).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret() -> Secret {
        Secret::new(b"what only the server knows")
    }

    fn owner(jid: &str) -> Owner {
        secret().owner(&BareJid::parse(jid).unwrap())
    }

    #[test]
    fn an_address_leads_to_its_place_and_does_not_say_whose_it_is() {
        let romeo = owner("romeo@montague.example");
        let places = [(); 2].map(|()| Place::new(romeo, 1_800_000_000).unwrap());
        let tokens = places.map(|place| place.token(&secret()));
        for (place, token) in places.iter().zip(&tokens) {
            assert_eq!(Place::read(token, &secret()), Some(*place));
        }
        let masked =
            |token: &String| BASE64URL_NOPAD.decode(token.as_bytes()).unwrap()[16..32].to_vec();
        assert_ne!(
            masked(&tokens[0]),
            masked(&tokens[1]),
            "two files of one account"
        );
        assert_ne!(masked(&tokens[0]), romeo.0);
    }

    #[test]
    fn what_is_no_address_of_ours_leads_nowhere() {
        for token in ["", "../../etc/passwd", "AAAA", &"A".repeat(200)] {
            assert_eq!(Place::read(token, &secret()), None, "{token}");
        }
    }

    #[test]
    fn nobody_changes_what_he_was_allowed() {
        let claims = Claims {
            size: 10,
            until: 1_700_000_300,
            content_type: "image/png".to_owned(),
            signature: String::new(),
        };
        let signed = claims.sign("token", &secret());
        assert!(signed.are_true("token", &secret()));
        assert!(!signed.are_true("another", &secret()));
        let larger = Claims {
            size: 11,
            ..signed.clone()
        };
        let later = Claims {
            until: u64::MAX,
            ..signed.clone()
        };
        let other = Claims {
            content_type: "text/html".to_owned(),
            ..signed
        };
        for changed in [larger, later, other] {
            assert!(!changed.are_true("token", &secret()), "{changed:?}");
        }
    }

    #[test]
    fn a_name_keeps_its_ending_and_names_no_folder() {
        assert_eq!(name_in_url("très cool.jpg"), "tr%C3%A8s%20cool.jpg");
        assert_eq!(name_in_url("../../a\r\nb"), ".._.._a__b");
        assert_eq!(name_in_url(".."), "file");
        let long = format!("{}.png", "ä".repeat(300));
        assert!(name_in_url(&long).ends_with("%C3%A4.png"));
    }
}
