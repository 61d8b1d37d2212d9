//! Lua scripts that read or change an account's keys atomically.
//!
//! Each script receives all its keys as arguments, and they share one hash tag. Each is idempotent, because a command
//! that timed out may still have run.

use data_encoding::HEXLOWER;
use redis::{Cmd, ToRedisArgs};
use sha1::{Digest, Sha1};

/// A Lua script and its SHA-1 digest.
#[derive(Debug)]
pub(crate) struct Script {
    source: &'static str,
    digest: String,
}

/// All Lua scripts of the Redis store.
#[derive(Debug)]
pub(crate) struct Scripts {
    pub(crate) mark: Script,
    pub(crate) append: Script,
    pub(crate) index: Script,
    pub(crate) open: Script,
    pub(crate) confirm: Script,
    pub(crate) owed: Script,
    pub(crate) range: Script,
    pub(crate) rows: Script,
    pub(crate) count: Script,
    pub(crate) replace: Script,
    pub(crate) trim: Script,
    pub(crate) create_account: Script,
    pub(crate) set_credentials: Script,
    pub(crate) delete_account: Script,
    pub(crate) update_roster: Script,
    pub(crate) update_data: Script,
    pub(crate) release_claim: Script,
    pub(crate) unlist: Script,
}

// === impl Script ===

impl Script {
    fn new(source: &'static str) -> Self {
        let digest = HEXLOWER.encode(&Sha1::digest(source.as_bytes()));
        Self { source, digest }
    }

    /// Builds the `EVALSHA` command with these keys. The caller appends the script's arguments.
    pub(crate) fn call<K: ToRedisArgs>(&self, keys: &[K]) -> Cmd {
        // Reserve room for a message of usual size, because most calls append one.
        let mut cmd = Cmd::with_capacity(16, 1024);
        cmd.arg("EVALSHA").arg(&self.digest).arg(keys.len());
        for key in keys {
            cmd.arg(key);
        }
        cmd
    }

    /// Builds the `SCRIPT LOAD` command.
    pub(crate) fn load(&self) -> Cmd {
        let mut cmd = redis::cmd("SCRIPT");
        cmd.arg("LOAD").arg(self.source);
        cmd
    }
}

// === impl Scripts ===

impl Scripts {
    pub(crate) fn new() -> Self {
        Self {
            mark: Script::new(include_str!("scripts/mark.lua")),
            append: Script::new(include_str!("scripts/append.lua")),
            index: Script::new(include_str!("scripts/index.lua")),
            open: Script::new(include_str!("scripts/open.lua")),
            confirm: Script::new(include_str!("scripts/confirm.lua")),
            owed: Script::new(include_str!("scripts/owed.lua")),
            range: Script::new(include_str!("scripts/range.lua")),
            rows: Script::new(include_str!("scripts/rows.lua")),
            count: Script::new(include_str!("scripts/count.lua")),
            replace: Script::new(include_str!("scripts/replace.lua")),
            trim: Script::new(include_str!("scripts/trim.lua")),
            create_account: Script::new(include_str!("scripts/create_account.lua")),
            set_credentials: Script::new(include_str!("scripts/set_credentials.lua")),
            delete_account: Script::new(include_str!("scripts/delete_account.lua")),
            update_roster: Script::new(include_str!("scripts/update_roster.lua")),
            update_data: Script::new(include_str!("scripts/update_data.lua")),
            release_claim: Script::new(include_str!("scripts/release_claim.lua")),
            unlist: Script::new(include_str!("scripts/unlist.lua")),
        }
    }

    pub(crate) fn all(&self) -> [&Script; 18] {
        [
            &self.mark,
            &self.append,
            &self.index,
            &self.open,
            &self.confirm,
            &self.owed,
            &self.range,
            &self.rows,
            &self.count,
            &self.replace,
            &self.trim,
            &self.create_account,
            &self.set_credentials,
            &self.delete_account,
            &self.update_roster,
            &self.update_data,
            &self.release_claim,
            &self.unlist,
        ]
    }
}
