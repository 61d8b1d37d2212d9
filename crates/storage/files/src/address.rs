//! Upload URLs. The server decodes a URL to the file's location with its secret. Without that secret, a URL reveals
//! neither the file's owner nor which files belong to the same account.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use hmac::{Hmac, KeyInit, Mac};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rookery_stanza::BareJid;
use sha2::Sha256;

/// Maximum length of a file name, in bytes.
const MAX_NAME_BYTES: usize = 200;

/// The characters that are percent-encoded in a URL: all but the unreserved ones (RFC 3986 §2.3).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Number of bytes in which an uploaded file's expiry time is encoded.
const EXPIRY_BYTES: usize = 5;

/// The expiry times that stand for an upload time, which is their distance from the start. They lie after the year
/// 6000, so releases up to 0.3.0 keep such a file.
const DATED: Range<u64> = 1 << 37..(1 << 37) + (1 << 33);

/// Precedes [`GRANT_MARK`] if the expiry time is the uploader's deadline.
const EPHEMERAL_MARK: [u8; 4] = [0x65, 0x70, 0x68, 0x01];

/// The end of the random id of a file whose slot has a grant. The slots of release 0.1.0 have none, and are signed alike.
const GRANT_MARK: [u8; 4] = [0x67, 0x72, 0x61, 0x01];

/// The end of the id of a file that came from another server.
const IMPORT_MARK: [u8; 4] = [0x69, 0x6d, 0x70, 0x01];

/// The cluster-wide key that signs upload URLs and hides which account uploaded a file.
#[derive(Clone)]
pub(crate) struct UploadUrlSecret(Arc<[u8]>);

/// Keyed hash of an account, which names the folder of its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FileOwnerId([u8; 16]);

/// Identifies a stored file: owner, random id and expiry time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FileLocation {
    pub(crate) owner: FileOwnerId,
    random: [u8; 16],
    /// The expiry time in the name, in seconds since the Unix epoch. See [`DATED`], and `retention` for the real one.
    pub(crate) expires: u64,
}

/// The signed query parameters of a PUT URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedUploadParams {
    /// Size of the file in bytes.
    pub size: u64,
    /// When the upload slot expires, in seconds since the Unix epoch.
    pub until: u64,
    /// The content type; empty if none was given.
    pub content_type: String,
    /// The server's signature over the fields above and the file's URL token.
    pub signature: String,
    /// The masked account and its credential version.
    pub grant: String,
}

// === impl UploadUrlSecret ===

impl UploadUrlSecret {
    pub(crate) fn new(secret: &[u8]) -> Self {
        Self(secret.into())
    }

    /// Computes the HMAC of `parts` with this secret. Each part is prefixed with its length, so
    /// that the boundaries between the parts are unambiguous.
    fn hash(&self, parts: &[&[u8]]) -> Option<Hmac<Sha256>> {
        let mut hash = Hmac::<Sha256>::new_from_slice(&self.0).ok()?;
        for part in parts {
            hash.update(&(part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        Some(hash)
    }

    pub(crate) fn truncated_hash(&self, parts: &[&[u8]]) -> [u8; 16] {
        let hash = self.hash(parts).map(|hash| hash.finalize().into_bytes());
        let half = hash.and_then(|hash| hash.first_chunk().copied());
        half.unwrap_or_default()
    }

    /// The path of the file that marks a directory or bucket as this installation's. It looks like an account's folder,
    /// so that it is lost with those.
    pub(crate) fn marker(&self) -> String {
        let id = HEXLOWER.encode(&self.truncated_hash(&[b"marker"]));
        format!("{id}/rookery.marker")
    }

    /// Computes the keyed hash that stands for an account in file paths.
    pub(crate) fn owner(&self, account: &BareJid) -> FileOwnerId {
        FileOwnerId(self.truncated_hash(&[b"owner", account.as_str().as_bytes()]))
    }
}

impl fmt::Debug for UploadUrlSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

// === impl FileOwnerId ===

impl FileOwnerId {
    /// The name of the folder that holds this owner's files.
    pub(crate) fn folder(self) -> String {
        HEXLOWER.encode(&self.0)
    }
}

// === impl FileLocation ===

impl FileLocation {
    /// Generates a location that cannot be guessed, for an upload at `now`.
    pub(crate) fn new(
        owner: FileOwnerId,
        now: u64,
        deadline: Option<u64>,
    ) -> Result<Self, getrandom::Error> {
        let deadline = deadline.filter(|it| *it < DATED.start);
        let marks = match deadline {
            Some(_) => [EPHEMERAL_MARK, GRANT_MARK].concat(),
            None => GRANT_MARK.to_vec(),
        };
        let mut random = [0; 16];
        let (id, end) = random.split_at_mut(16 - marks.len());
        getrandom::fill(id)?;
        end.copy_from_slice(&marks);
        Ok(Self {
            owner,
            random,
            expires: deadline.unwrap_or(DATED.start + now),
        })
    }

    /// The location of an imported file, whose id comes from its old URL.
    pub(crate) fn imported(owner: FileOwnerId, id: [u8; 12], expires: u64) -> Self {
        let mut random = [0; 16];
        let (start, mark) = random.split_at_mut(id.len());
        start.copy_from_slice(&id);
        mark.copy_from_slice(&IMPORT_MARK);
        Self {
            owner,
            random,
            expires,
        }
    }

    /// This location with an upload time in its name.
    pub(crate) fn dated(self, uploaded: u64) -> Self {
        Self {
            expires: DATED.start.saturating_add(uploaded).min(DATED.end - 1),
            ..self
        }
    }

    /// The upload time, if the name has it.
    pub(crate) fn uploaded(&self) -> Option<u64> {
        DATED
            .contains(&self.expires)
            .then(|| self.expires - DATED.start)
    }

    pub(crate) fn is_ephemeral(&self) -> bool {
        let rest = self.random.strip_suffix(&GRANT_MARK);
        rest.is_some_and(|it| it.ends_with(&EPHEMERAL_MARK))
    }

    /// Whether the name has an expiry time of an earlier release, so that the file may have been renamed.
    pub(crate) fn is_undated(&self) -> bool {
        self.expires < DATED.start && !self.is_ephemeral()
    }

    /// Whether both are the same file of one owner, perhaps under different names.
    pub(crate) fn has_id_of(&self, other: &Self) -> bool {
        self.random == other.random
    }

    pub(crate) fn is_imported(&self) -> bool {
        self.random.ends_with(&IMPORT_MARK)
    }

    pub(crate) fn needs_grant(&self) -> bool {
        self.random.ends_with(&GRANT_MARK)
    }

    /// Parses a path in the directory or bucket; `None` if it is not that of an upload.
    pub(crate) fn from_path(path: &str) -> Option<Self> {
        let (folder, file) = path.split_once('/')?;
        let owner = HEXLOWER.decode(folder.as_bytes()).ok()?.try_into().ok()?;
        Self::from_file_name(FileOwnerId(owner), file)
    }

    /// Parses a file name in the owner's folder; `None` if it is not the name of an upload.
    pub(crate) fn from_file_name(owner: FileOwnerId, file: &str) -> Option<Self> {
        let (expires, random) = file.split_once('-')?;
        let place = Self {
            owner,
            random: HEXLOWER.decode(random.as_bytes()).ok()?.try_into().ok()?,
            expires: expires.parse().ok()?,
        };
        (place.file() == file).then_some(place)
    }

    /// Encodes the location as the token in a URL.
    pub(crate) fn token(&self, secret: &UploadUrlSecret) -> String {
        let owner = self.masked(self.owner.0, secret);
        let expires = self.expires.to_be_bytes();
        let expires = expires.get(8 - EXPIRY_BYTES..).unwrap_or_default();
        BASE64URL_NOPAD.encode(&[&self.random[..], &owner[..], expires].concat())
    }

    /// Decodes a URL token; `None` if it is malformed.
    pub(crate) fn from_token(token: &str, secret: &UploadUrlSecret) -> Option<Self> {
        let bytes = BASE64URL_NOPAD.decode(token.as_bytes()).ok()?;
        let (random, rest) = bytes.split_first_chunk::<16>()?;
        let (owner, rest) = rest.split_first_chunk::<16>()?;
        let rest: [u8; EXPIRY_BYTES] = rest.try_into().ok()?;
        let expires = rest.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        let mut place = Self {
            owner: FileOwnerId(*owner),
            random: *random,
            expires,
        };
        place.owner = FileOwnerId(place.masked(*owner, secret));
        Some(place)
    }

    /// Hides the owner's id in a file's URL, by XORing the id with a per-file mask. Calling this on
    /// the result restores the id.
    fn masked(&self, owner: [u8; 16], secret: &UploadUrlSecret) -> [u8; 16] {
        let mask = secret.truncated_hash(&[b"mask", &self.random, &self.expires.to_be_bytes()]);
        std::array::from_fn(|at| {
            owner.get(at).copied().unwrap_or(0) ^ mask.get(at).copied().unwrap_or(0)
        })
    }

    /// The name of the file in the folder of its owner.
    pub(crate) fn file(&self) -> String {
        format!("{}-{}", self.expires, HEXLOWER.encode(&self.random))
    }
}

/// Name suffix of the marker file that is left in an account's upload folder when the account is
/// deleted.
pub(crate) const DELETED: &str = "deleted";

/// Extracts the expiry time from a file's path. Returns `None` unless the path has exactly the format of an upload, so
/// that unrelated files in the directory or bucket are never removed as expired.
pub(crate) fn expiry(path: &str) -> Option<u64> {
    let (folder, file) = path.split_once('/')?;
    let (expires, rest) = file.split_once('-')?;
    let is_ours = is_id(folder) && (is_id(rest) || rest == DELETED);
    let time: u64 = expires.parse().ok().filter(|_| is_ours)?;
    (time.to_string() == expires).then_some(time)
}

/// Whether a name has the form of an account's upload folder: 16 bytes in lower-case hexadecimal.
pub(crate) fn is_id(name: &str) -> bool {
    HEXLOWER
        .decode(name.as_bytes())
        .is_ok_and(|bytes| bytes.len() == 16)
}

// === impl SignedUploadParams ===

impl SignedUploadParams {
    /// Signs the upload parameters for the file with this URL token.
    pub(crate) fn sign(mut self, token: &str, secret: &UploadUrlSecret) -> Self {
        let hash = self.hash(token, secret);
        let hash = hash
            .map(|hash| hash.finalize().into_bytes())
            .unwrap_or_default();
        self.signature = BASE64URL_NOPAD.encode(&hash);
        self
    }

    /// Verifies the signature for the file with this token.
    pub(crate) fn verify(&self, token: &str, secret: &UploadUrlSecret) -> bool {
        let signature = BASE64URL_NOPAD.decode(self.signature.as_bytes());
        let hash = self.hash(token, secret);
        let verified = hash.zip(signature.ok());
        verified.is_some_and(|(hash, signature)| hash.verify_slice(&signature).is_ok())
    }

    fn hash(&self, token: &str, secret: &UploadUrlSecret) -> Option<Hmac<Sha256>> {
        let (size, until) = (self.size.to_be_bytes(), self.until.to_be_bytes());
        secret.hash(&[
            b"put",
            token.as_bytes(),
            &size,
            &until,
            self.content_type.as_bytes(),
        ])
    }

    /// Formats the query string of the PUT URL.
    pub(crate) fn query(&self) -> String {
        let Self {
            size,
            until,
            content_type,
            signature,
            grant,
        } = self;
        let content_type = utf8_percent_encode(content_type, RESERVED);
        format!("size={size}&until={until}&type={content_type}&grant={grant}&signature={signature}")
    }
}

/// Sanitises a file name for the last segment of a URL: keeps its extension and removes path separators.
pub fn name_in_url(name: &str) -> String {
    let plain = |c: char| {
        if c.is_control() || matches!(c, '/' | '\\') {
            '_'
        } else {
            c
        }
    };
    let name: String = name.trim().chars().map(plain).collect();
    let start = name.len().saturating_sub(MAX_NAME_BYTES);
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

    fn secret() -> UploadUrlSecret {
        UploadUrlSecret::new(b"what only the server knows")
    }

    fn owner(jid: &str) -> FileOwnerId {
        secret().owner(&BareJid::parse(jid).unwrap())
    }

    #[test]
    fn url_token_resolves_to_its_location_and_hides_the_owner() {
        let romeo = owner("romeo@montague.example");
        let places = [(); 2].map(|()| FileLocation::new(romeo, 1_800_000_000, None).unwrap());
        let tokens = places.map(|place| place.token(&secret()));
        for (place, token) in places.iter().zip(&tokens) {
            assert_eq!(FileLocation::from_token(token, &secret()), Some(*place));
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
    fn invalid_url_tokens_are_rejected() {
        for token in ["", "../../etc/passwd", "AAAA", &"A".repeat(200)] {
            assert_eq!(FileLocation::from_token(token, &secret()), None, "{token}");
        }
    }

    #[test]
    fn tampered_upload_claims_fail_verification() {
        let claims = SignedUploadParams {
            grant: String::new(),
            size: 10,
            until: 1_700_000_300,
            content_type: "image/png".to_owned(),
            signature: String::new(),
        };
        let signed = claims.sign("token", &secret());
        assert!(signed.verify("token", &secret()));
        assert!(!signed.verify("another", &secret()));
        let larger = SignedUploadParams {
            size: 11,
            ..signed.clone()
        };
        let later = SignedUploadParams {
            until: u64::MAX,
            ..signed.clone()
        };
        let other = SignedUploadParams {
            content_type: "text/html".to_owned(),
            ..signed
        };
        for changed in [larger, later, other] {
            assert!(!changed.verify("token", &secret()), "{changed:?}");
        }
    }

    #[test]
    fn sanitised_file_name_keeps_its_extension_and_has_no_path() {
        assert_eq!(name_in_url("très cool.jpg"), "tr%C3%A8s%20cool.jpg");
        assert_eq!(name_in_url("../../a\r\nb"), ".._.._a__b");
        assert_eq!(name_in_url(".."), "file");
        let long = format!("{}.png", "ä".repeat(300));
        assert!(name_in_url(&long).ends_with("%C3%A4.png"));
    }
}
