//! The benchmark accounts: their names and cached SCRAM keys.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::error::BenchError;
use crate::options::{BenchOptions, BenchSaslMechanism};
use crate::scram::ClientScramKeys;

/// The cached SCRAM keys of the benchmark accounts, by account index.
#[derive(Debug)]
pub(crate) struct ScramKeyCache {
    /// SCRAM keys of earlier logins; at most one entry for each account.
    keys: Mutex<HashMap<u32, ClientScramKeys>>,
}

// === impl ScramKeyCache ===

impl ScramKeyCache {
    pub(crate) fn new() -> Self {
        Self {
            keys: Mutex::new(HashMap::new()),
        }
    }

    /// The keys of an account, or else those of the first one, which fit if both were imported with the same salt.
    pub(crate) fn keys(&self, index: u32) -> Option<ClientScramKeys> {
        let keys = self.keys.lock();
        keys.get(&index).or_else(|| keys.get(&0)).cloned()
    }

    pub(crate) fn insert(&self, index: u32, keys: Option<ClientScramKeys>) {
        if let Some(keys) = keys {
            self.keys.lock().insert(index, keys);
        }
    }
}

/// The local part of an account.
pub(crate) fn user(options: &BenchOptions, index: u32) -> String {
    let number = options.first + index;
    options.user.replace("%d", &number.to_string())
}

/// The bare JID of an account.
pub(crate) fn jid(options: &BenchOptions, index: u32) -> String {
    format!("{}@{}", user(options, index), options.domain)
}

/// All accounts with their passwords, as `rookery user import` reads them.
pub(crate) fn lines(options: &BenchOptions) -> String {
    let line = |index| format!("{} {}\n", jid(options, index), options.password);
    (0..options.users).map(line).collect()
}

/// Reads the file of `--login-tokens`, if there is one.
pub(crate) fn tokens(options: &BenchOptions) -> Result<Vec<String>, BenchError> {
    let Some(file) = &options.login_tokens else {
        return Ok(Vec::new());
    };
    let text =
        std::fs::read_to_string(file).map_err(|error| BenchError::File(file.clone(), error))?;
    let tokens: Vec<String> = text.lines().map(str::to_owned).collect();
    let is_short = u32::try_from(tokens.len()).is_ok_and(|count| count < options.users);
    if is_short || options.mechanism != BenchSaslMechanism::Plain {
        return Err(BenchError::Options(
            "--login-tokens needs --mechanism plain, and a line for each account",
        ));
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_listed_in_the_import_format() {
        let options = BenchOptions {
            users: 2,
            first: 7,
            ..BenchOptions::default()
        };
        assert_eq!(
            lines(&options),
            "user7@localhost benchmark\nuser8@localhost benchmark\n"
        );
    }
}
