//! Checks the directories, and the hosts' settings that refer to them.

use rookery_directory::DirectoryConfig;
use rookery_stanza::BareJid;

use crate::sections::{HostSection, RookeryConfig};

/// Returns each problem with its key.
pub(crate) fn check(config: &RookeryConfig) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (index, directory) in config.directory.iter().enumerate() {
        if let Err(error) = directory.validate() {
            found.push((format!("directory.{index}.{}", error.key), error.problem));
        }
        if config
            .directory
            .iter()
            .take(index)
            .any(|it| it.name == directory.name)
        {
            found.push((
                format!("directory.{index}.name"),
                "is the name of another [[directory]] already".to_owned(),
            ));
        }
    }
    for (index, host) in config.host.iter().enumerate() {
        found.extend(
            host.directory_problem(&config.directory)
                .map(|(key, problem)| (format!("host.{index}.{key}"), problem.to_owned())),
        );
    }
    found
}

impl HostSection {
    /// The first option that does not fit the host's directory, with the reason.
    pub fn directory_problem(
        &self,
        directories: &[DirectoryConfig],
    ) -> Option<(&'static str, &'static str)> {
        const NO_SIGN_UP: &str =
            "must be false with auth.directory, which decides who has an account";
        let (auth, name) = (&self.auth, self.auth.directory.as_ref()?);
        let Some(directory) = directories.iter().find(|it| it.name == *name) else {
            return Some((
                "auth.directory",
                "must be the name of a [[directory]] in the configuration file",
            ));
        };
        let is_localpart = |name: &String| {
            BareJid::from_parts(Some(name), &self.name).is_ok_and(|it| it.local() == Some(name))
        };
        let problems = [
            (self.registration, "registration", NO_SIGN_UP),
            (self.invitations, "invitations", NO_SIGN_UP),
            (
                !(auth.plain || directory.takes_tokens() && auth.local_accounts.is_empty()),
                "auth.plain",
                "must be true: a host with a directory takes passwords only by PLAIN",
            ),
            (
                !auth.local_accounts.iter().all(is_localpart),
                "auth.local_accounts",
                "must list the parts before the @, in lower case",
            ),
        ];
        problems
            .into_iter()
            .find_map(|(applies, key, problem)| applies.then_some((key, problem)))
    }
}
