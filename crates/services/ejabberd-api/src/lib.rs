//! ejabberd's HTTP API, as a translation to the operations of `rookery_admin`.
//!
//! A command reaches the server only through [`AdminOperations::perform`], which checks roles and hosts and writes the
//! audit log. The listener authenticates the caller, and then uses:
//!
//! * [`EjabberdApi::endpoint`] to find the command and version of a path;
//! * [`Endpoint`] to parse the [`Arguments`] and run the command;
//! * [`Chunk`] to send the result. A long list has one chunk for each page of its operation.

mod arguments;
mod call;
mod commands;
mod error;
mod reply;

use std::sync::Arc;

use rookery_admin::{AdminCaller, AdminOperations, EjabberdApiConfig};

pub use arguments::Arguments;
use call::Call;
use commands::{Command, VcardLocks};
pub use error::{CommandError, CommandResult};
pub use reply::{Chunk, Remainder};

/// The API of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct EjabberdApi {
    default_version: u8,
    vcard_locks: Arc<VcardLocks>,
}

/// A command in one version of the API.
#[derive(Debug)]
pub struct Endpoint {
    command: &'static Command,
    version: u8,
    vcard_locks: Arc<VcardLocks>,
}

impl EjabberdApi {
    /// Creates the API. A path that names no version gets `default_version`.
    pub fn new(default_version: u8) -> Self {
        Self {
            default_version,
            vcard_locks: Arc::default(),
        }
    }

    /// Resolves the path after `/api/`: a command, with an optional `vN` before or after it.
    pub fn endpoint(&self, path: &str) -> CommandResult<Endpoint> {
        let version_in = |segment: &str| segment.strip_prefix('v')?.parse::<u32>().ok();
        let mut names = path
            .split('/')
            .filter(|it| !it.is_empty() && version_in(it).is_none());
        let name = names
            .next()
            .ok_or_else(|| CommandError::coded(400, 40, "Missing command name."))?;
        let command = commands::ALL
            .iter()
            .find(|it| it.name == name)
            .filter(|_| names.next().is_none());
        let version = path
            .rsplit('/')
            .find_map(version_in)
            .map(|it| u8::try_from(it).unwrap_or(u8::MAX));
        Ok(Endpoint {
            command: command.ok_or_else(CommandError::unknown_command)?,
            version: version
                .unwrap_or(self.default_version)
                .min(EjabberdApiConfig::NEWEST_VERSION),
            vcard_locks: Arc::clone(&self.vcard_locks),
        })
    }
}

impl Endpoint {
    /// The command's name.
    pub fn name(&self) -> &'static str {
        self.command.name
    }

    /// Parses the body of a `POST` request, whatever its content type.
    pub fn parse_body(&self, body: &[u8]) -> CommandResult<Arguments> {
        Arguments::from_json(self.command.signature, body)
    }

    /// Parses the query of a `GET` request.
    pub fn parse_query(&self, query: &str) -> CommandResult<Arguments> {
        Arguments::from_query(self.command.signature, query)
    }

    /// Runs the command, and returns the start of its result.
    pub async fn run(
        self,
        operations: AdminOperations,
        caller: AdminCaller,
        arguments: Arguments,
    ) -> CommandResult<Chunk> {
        let call = Call {
            operations,
            caller,
            arguments,
            version: self.version,
            vcard_locks: self.vcard_locks,
        };
        let reply = (self.command.run)(&call).await?;
        reply.into_first_chunk(call).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_names_a_command_and_maybe_a_version() {
        for (path, expected) in [
            ("stats", Ok(1)),
            ("stats/", Ok(1)),
            ("v0/stats", Ok(0)),
            ("stats/v2", Ok(2)),
            ("v0/stats/v2", Ok(2)),
            ("stats/v1000000", Ok(3)),
            ("", Err(400)),
            ("v1", Err(400)),
            ("stats/vx", Err(404)),
            ("stop", Err(404)),
        ] {
            let endpoint = EjabberdApi::new(1).endpoint(path);
            assert_eq!(
                endpoint.map(|it| it.version).map_err(|it| it.status()),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn the_manual_lists_every_command() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/operations/ejabberd-apps.md"
        );
        let manual = std::fs::read_to_string(path).unwrap();
        for Command { name, .. } in commands::ALL {
            assert!(manual.contains(&format!("`{name}`")), "{name}");
        }
    }
}
