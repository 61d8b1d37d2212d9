//! Passwords and SCRAM keys, in each server's spelling.

use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use rookery_import_stream::AccountData;
use rookery_xml::Element;

use crate::account::named;

pub(crate) const PLACEHOLDER_WARNING: &str = "some accounts have their name as their password, which Openfire writes \
    when it has only a hash; they are imported without a password and need a new one";
/// Prosody writes the fields of an account that the XEP lacks as attributes in this namespace.
const PROSODY: &str = "http://prosody.im/protocol/extended-xep0227";
/// The key lengths of SHA-1, SHA-256 and SHA-512.
const KEY_BYTES: [usize; 3] = [20, 32, 64];

/// Whether the password is Openfire's placeholder. Openfire uses double quotes, unlike ejabberd and Prosody.
pub(crate) fn has_placeholder(user: &Element, raw: &[u8]) -> bool {
    user.attribute("password") == user.attribute("name") && raw.starts_with(b"<user name=\"")
}

/// Reads the attribute `password`.
pub(crate) fn password(text: &str) -> AccountData {
    // COMPAT: older versions of ejabberd ban an account with the password `BANNED_ACCOUNT--TIME--RANDOM--REASON`.
    if let Some(ban) = text.strip_prefix("BANNED_ACCOUNT--") {
        return AccountData::Ban {
            reason: ban.splitn(3, "--").nth(2).map(str::to_owned),
            since: 0,
        };
    }
    // COMPAT: they also write keys as `scram:[HASH,]STORED,SERVER,SALT,ITERATIONS`.
    let parts: Vec<_> = text
        .strip_prefix("scram:")
        .unwrap_or_default()
        .splitn(5, ',')
        .collect();
    let keys = match *parts {
        [.., stored, server, salt, iterations] => keys([stored, server, salt], iterations),
        _ => None,
    };
    keys.unwrap_or_else(|| AccountData::Password(text.to_owned()))
}

/// Reads `<scram-credentials/>`. Its `mechanism` is ignored, because prosody-migrator calls all keys SHA-1.
pub(crate) fn scram(credentials: &Element) -> Option<AccountData> {
    let text = |name| named(credentials, name).next().map(Element::text);
    keys(
        [&text("stored-key")?, &text("server-key")?, &text("salt")?],
        &text("iter-count")?,
    )
}

/// COMPAT: Prosody before 0.12 has no `<scram-credentials/>`.
pub(crate) fn prosody_keys(user: &Element) -> Option<AccountData> {
    let field = |name| user.attribute_ns(name, PROSODY);
    let key = |name| HEXLOWER_PERMISSIVE.decode(field(name)?.as_bytes()).ok();
    Some(AccountData::ScramKeys {
        salt: field("salt")?.into(),
        iterations: count(field("iteration_count")?)?,
        stored_key: key("stored_key")?,
        server_key: key("server_key")?,
    })
}

pub(crate) fn prosody_ban(user: &Element) -> Option<AccountData> {
    let disabled = user.attribute_ns("disabled", PROSODY)?;
    (disabled != "false").then_some(AccountData::Ban {
        reason: None,
        since: 0,
    })
}

/// Decodes the stored key, the server key and the salt.
fn keys(encoded: [&str; 3], iterations: &str) -> Option<AccountData> {
    let mut parts = encoded.map(Vec::from);
    // COMPAT: ejabberd encodes all three twice.
    for _ in 0..2 {
        for part in &mut parts {
            part.retain(|it| !it.is_ascii_whitespace());
            *part = BASE64.decode(part).ok()?;
        }
        if KEY_BYTES.contains(&parts[0].len()) && parts[0].len() == parts[1].len() {
            let [stored_key, server_key, salt] = parts;
            return Some(AccountData::ScramKeys {
                salt,
                iterations: count(iterations)?,
                stored_key,
                server_key,
            });
        }
    }
    None
}

/// COMPAT: Lua may write `10000.0`.
fn count(text: &str) -> Option<u32> {
    text.trim().trim_end_matches(".0").parse().ok()
}
