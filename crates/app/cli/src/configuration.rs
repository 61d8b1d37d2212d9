//! Loads the configuration for a command.
//!
//! A running server keeps its settings when its file becomes invalid. That is when operators need their commands most,
//! so those that do not depend on the invalid settings go on with a warning.

use std::collections::BTreeMap;
use std::fs;
use std::path::{self, Path, PathBuf};

use rookery_admin::AdminClient;
use rookery_config::{ConfigKeys, ConfigProblem, ConfigSources, LoadedConfig, RookeryConfig};
use rookery_node::DataDirectory;

use crate::exit::CliError;
use crate::output;

/// The tables on which backups and other direct uses of the store depend.
const STORE_TABLES: [&str; 3] = ["store", "backup", "uploads"];

/// The file of the Debian package, which its systemd unit names.
const INSTALLED_FILE: &str = "/etc/rookery/rookery.toml";
/// The variables that the systemd unit gives the server.
const INSTALLED_VARIABLES: &str = "/etc/default/rookery";
/// The variables by which a command names a server that has no file.
const SERVER_VARIABLES: [&str; 2] = ["ROOKERY_DATA_DIR", "ROOKERY_ADMIN_SOCKET"];

/// Loads the configuration of a server that is to start. Without a file, that is a development server.
pub(crate) fn to_serve(file: Option<PathBuf>) -> Result<LoadedConfig, CliError> {
    let loaded = rookery_config::load(&given(file))?;
    if loaded.file.is_none() && Path::new(INSTALLED_FILE).exists() {
        output::print_error(&format!(
            "note: this server does not use {INSTALLED_FILE}; name that file with --config"
        ));
    }
    Ok(loaded)
}

/// Loads a configuration to check it. For the installed one, root continues as the service's user, who can read fewer files.
pub(crate) fn to_check(file: Option<PathBuf>) -> Result<LoadedConfig, CliError> {
    let loaded = load(file)?;
    if !is_installed_file(loaded.file.as_deref()) {
        return Ok(loaded);
    }
    DataDirectory::switch_to_owner(&loaded.config.data_dir)?;
    Ok(rookery_config::load(&loaded.sources)?)
}

/// Loads the configuration of the server that a command is meant for.
pub(crate) fn load(file: Option<PathBuf>) -> Result<LoadedConfig, CliError> {
    Ok(rookery_config::load(&sources(file))?)
}

/// Loads the configuration for a command that asks the running server. It may be invalid if that server answers.
pub(crate) fn for_server(file: Option<PathBuf>) -> Result<RookeryConfig, CliError> {
    load_if(file, |config, _| {
        AdminClient::connect(&config.admin_socket()).is_ok_and(|it| it.is_some())
    })
}

/// Loads the configuration for a command that opens the store. Tables that do not concern the store may be invalid.
pub(crate) fn for_store(file: Option<PathBuf>) -> Result<RookeryConfig, CliError> {
    load_if(file, |_, problems| {
        let keys = ConfigKeys::new();
        problems.iter().all(|problem| {
            let table = problem.key.split('.').next().unwrap_or_default();
            let is_known = !table.is_empty() && keys.sections().iter().any(|it| it.path == table);
            is_known && !STORE_TABLES.contains(&table)
        })
    })
}

/// Fails if nothing names a server, and no development server has run here. A command would create a store that nobody serves.
pub(crate) fn require_server(file: Option<&Path>) -> Result<(), CliError> {
    let sources = given(file.map(Path::to_owned));
    let data = RookeryConfig::default().data_dir;
    let is_named = sources.file().is_some()
        || (sources.variables.iter()).any(|(name, _)| name.starts_with("ROOKERY_"));
    if is_named || data.exists() || is_installed() {
        return Ok(());
    }
    Err(CliError::Usage(format!(
        "there is no configuration file, and no development server's {}; name a file with --config",
        data.display()
    )))
}

/// Recommends the public preset if a host has open registration, and no preset was chosen for it.
pub(crate) fn preset_advice(config: &RookeryConfig) -> Option<String> {
    let mut open = config.host.iter().filter(|host| {
        let has_preset = host.abuse.preset.or(config.abuse.preset).is_some();
        host.registration && host.auth.directory.is_none() && !has_preset
    });
    let first = &open.next()?.name;
    let others = match open.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!(
        "anyone can register at {first}{others}, and spammers will; set preset = \"public\" under [abuse], or \"none\" to silence this note"
    ))
}

fn load_if(
    file: Option<PathBuf>,
    is_usable: impl FnOnce(&RookeryConfig, &[ConfigProblem]) -> bool,
) -> Result<RookeryConfig, CliError> {
    let sources = sources(file);
    let problems = match rookery_config::load(&sources) {
        Ok(loaded) => return Ok(loaded.config),
        Err(problems) => problems,
    };
    let config = rookery_config::load_usable(&sources);
    let Some(config) = config.filter(|config| is_usable(config, &problems.0)) else {
        return Err(problems.into());
    };
    output::print_error("warning: no server can start with this configuration:");
    for problem in &problems.0 {
        output::print_error(&format!("warning: {problem}"));
    }
    Ok(config)
}

fn is_installed() -> bool {
    // A file that this user may not see is there, and loading it reports that.
    Path::new(INSTALLED_FILE).try_exists().unwrap_or(true)
}

fn is_installed_file(file: Option<&Path>) -> bool {
    let path = file.and_then(|it| path::absolute(it).ok());
    path.is_some_and(|it| it == Path::new(INSTALLED_FILE))
}

/// Adds the service's variables to the installed file, because they can name another store. The caller's own go first.
fn sources(file: Option<PathBuf>) -> ConfigSources {
    let mut sources = with_installed_file(file);
    if is_installed_file(sources.file().as_deref())
        && let Ok(text) = fs::read_to_string(INSTALLED_VARIABLES)
    {
        let mut variables: BTreeMap<_, _> = text.lines().filter_map(assignment).collect();
        variables.extend(sources.variables);
        sources.variables = variables.into_iter().collect();
    }
    sources
}

/// Reads a line of systemd's `EnvironmentFile=`, which expands nothing.
fn assignment(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=')?;
    let value = match value.trim() {
        quoted if quoted.starts_with(['"', '\'']) => shlex::split(quoted)?.concat(),
        plain => plain.to_owned(),
    };
    Some((name.trim().to_owned(), value)).filter(|it| it.0.starts_with("ROOKERY_"))
}

/// Adds the installed file, unless the caller has named a server, or a development server has its data here.
fn with_installed_file(file: Option<PathBuf>) -> ConfigSources {
    let mut sources = given(file);
    let variables = || sources.variables.iter().map(|(name, _)| name.as_str());
    if sources.file().is_some() || variables().any(|it| SERVER_VARIABLES.contains(&it)) {
        return sources;
    }
    let defaults = RookeryConfig::default();
    let accounts = DataDirectory::at(&defaults.data_dir).development_accounts();
    let is_development = accounts.exists() || defaults.admin_socket().exists();
    let names_store = variables().any(|it| it == "ROOKERY_STORE_KIND");
    let data = defaults.data_dir.display();
    match (is_installed(), is_development) {
        (true, false) => sources.file = Some(INSTALLED_FILE.into()),
        (true, true) => output::print_error(&format!(
            "note: this is for the development server in {data}; for the installed one, add --config {INSTALLED_FILE}"
        )),
        (false, false) if !names_store => output::print_error(&format!(
            "note: there is no configuration file, so this is for a development server in {data}; name a file with --config"
        )),
        (false, _) => {}
    }
    sources
}

fn given(file: Option<PathBuf>) -> ConfigSources {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    ConfigSources {
        file,
        variables: variables.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_s_variables_are_read_as_systemd_reads_them() {
        for (line, value) in [
            ("ROOKERY_A=a $b=#c \r", Some("a $b=#c")),
            (" ROOKERY_A = \"a \\\"$b\"", Some("a \"$b")),
            ("ROOKERY_A='a\\b'", Some("a\\b")),
            ("ROOKERY_A=", Some("")),
            ("#ROOKERY_A=a", None),
            ("OTHER=a", None),
        ] {
            let expected = value.map(|it| ("ROOKERY_A".to_owned(), it.to_owned()));
            assert_eq!(assignment(line), expected, "{line}");
        }
    }
}
