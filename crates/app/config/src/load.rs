//! Loads the configuration: the file, then environment overrides, then validation across keys.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::keys::{ConfigKey, ConfigKeys};
use crate::problem::{ConfigProblem, ConfigProblems, SettingOrigin};
use crate::sections::RookeryConfig;
use crate::text;
use crate::{check, environment, file, paths};

/// Where the configuration comes from.
#[derive(Clone, Default)]
pub struct ConfigSources {
    /// The file given by `--config` or `ROOKERY_CONFIG`.
    pub file: Option<PathBuf>,
    /// All environment variables.
    pub variables: Vec<(String, String)>,
}

/// A validated configuration.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    /// The settings from the file and the environment.
    pub config: RookeryConfig,
    /// The file that was read, if any.
    pub file: Option<PathBuf>,
    /// Whether the file was empty.
    pub is_empty: bool,
    /// The file path and environment variables that were used, kept so that a reload reads the same file.
    pub sources: ConfigSources,
}

/// A configuration being assembled.
#[derive(Debug, Default)]
pub(crate) struct PartiallyLoadedConfig {
    /// The valid settings read so far.
    pub(crate) table: toml::Table,
    /// The file line or environment variable that set each setting, by path. Paths in an array of
    /// tables include the index: `host.0.name`.
    pub(crate) origins: BTreeMap<String, SettingOrigin>,
    pub(crate) problems: Vec<ConfigProblem>,
}

/// The file that is read by default, if it exists.
const DEFAULT_FILE: &str = "rookery.toml";

/// Reads and checks the configuration.
///
/// If no file is given, `rookery.toml` in the working directory is read if it exists.
///
/// # Errors
/// All problems found in the configuration.
pub fn load(sources: &ConfigSources) -> Result<LoadedConfig, ConfigProblems> {
    let file = sources.file();
    let (name, text) = match &file {
        Some(path) => {
            let text = read_file(path).map_err(|problem| ConfigProblems(vec![problem]))?;
            (path.display().to_string(), text)
        }
        None => Default::default(),
    };
    let variables = sources.variables.clone();
    let mut draft = PartiallyLoadedConfig::read(&name, &text, &variables);
    if let Some(file) = &file {
        paths::resolve(file, &mut draft);
    }
    Ok(LoadedConfig {
        config: draft.finish()?,
        is_empty: text.trim().is_empty(),
        sources: ConfigSources {
            file: file.clone(),
            variables,
        },
        file,
    })
}

/// Reads as much as possible of a configuration that [`load`] refuses, for commands that need only a few settings. What
/// cannot be read has its default. Returns `None` if the file cannot be read at all.
pub fn load_usable(sources: &ConfigSources) -> Option<RookeryConfig> {
    let text = sources
        .file()
        .map(|path| read_file(&path))
        .transpose()
        .ok()?;
    let (keys, mut draft) = (ConfigKeys::new(), PartiallyLoadedConfig::default());
    file::read_despite_errors(&keys, &text.unwrap_or_default(), &mut draft);
    environment::read(&keys, &sources.variables, &mut draft);
    if let Some(file) = sources.file() {
        paths::resolve(&file, &mut draft);
    }
    if let Some(toml::Value::Table(admin)) = draft.table.get_mut("admin") {
        // A token without its invalid field may be incomplete, and must not take `admin.socket` with it.
        admin.remove("token");
    }
    draft.table.retain(|name, value| {
        let alone = toml::Table::from_iter([(name.to_owned(), value.clone())]);
        alone.try_into::<RookeryConfig>().is_ok()
    });
    draft.table.try_into().ok()
}

/// Parses the text of the file `name`, applies environment overrides, and validates the result.
///
/// # Errors
/// All problems found in the configuration.
pub fn parse(
    name: &str,
    text: &str,
    variables: &[(String, String)],
) -> Result<RookeryConfig, ConfigProblems> {
    PartiallyLoadedConfig::read(name, text, variables).finish()
}

fn read_file(path: &Path) -> Result<String, ConfigProblem> {
    let problem = |origin, text| ConfigProblem {
        origin,
        key: String::new(),
        text,
    };
    let file = path.display().to_string();
    let bytes = std::fs::read(path).map_err(|error| {
        let text = format!("cannot read the configuration {file}: {error}");
        problem(SettingOrigin::Default, text)
    })?;
    text::decode(&bytes, None).map_err(|error| {
        let line = error.line();
        let text = "this line is not in UTF-8; save the file as UTF-8".to_owned();
        problem(SettingOrigin::Line { file, line }, text)
    })
}

/// Validates a configuration that was assembled in memory, such as the running one with reloaded changes.
///
/// # Errors
/// All problems found in the configuration.
pub fn validate(config: &RookeryConfig) -> Result<(), ConfigProblems> {
    let problem = |(path, text): (String, String)| ConfigProblem {
        origin: SettingOrigin::Default,
        key: without_indices(&path),
        text,
    };
    let problems: Vec<_> = check::check(config).into_iter().map(problem).collect();
    if problems.is_empty() {
        Ok(())
    } else {
        Err(ConfigProblems(problems))
    }
}

// === impl ConfigSources ===

impl ConfigSources {
    /// The configuration file to read: the given one, else `rookery.toml` if it exists.
    pub fn file(&self) -> Option<PathBuf> {
        let usual = || Some(PathBuf::from(DEFAULT_FILE)).filter(|path| path.exists());
        self.file.clone().or_else(usual)
    }
}

impl fmt::Debug for ConfigSources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Leave the environment variables out of the `Debug` output, because they may hold secrets.
        let file = &self.file;
        f.debug_struct("ConfigSources")
            .field("file", file)
            .finish_non_exhaustive()
    }
}

// === impl PartiallyLoadedConfig ===

impl PartiallyLoadedConfig {
    fn read(name: &str, text: &str, variables: &[(String, String)]) -> Self {
        let (keys, mut draft) = (ConfigKeys::new(), Self::default());
        file::read(&keys, name, text, &mut draft);
        environment::read(&keys, variables, &mut draft);
        draft
    }

    pub(crate) fn problem(&mut self, origin: SettingOrigin, key: &str, text: String) {
        self.problems.push(ConfigProblem {
            origin,
            key: key.to_owned(),
            text,
        });
    }

    fn finish(mut self) -> Result<RookeryConfig, ConfigProblems> {
        let config = match self.table.clone().try_into::<RookeryConfig>() {
            Ok(config) => config,
            Err(error) if self.problems.is_empty() => {
                self.problem(SettingOrigin::Default, "", error.message().to_owned());
                return Err(ConfigProblems(self.problems));
            }
            Err(_) => return Err(ConfigProblems(self.problems)),
        };
        for (path, text) in check::check(&config) {
            let origin = self.origin(&path);
            self.problem(origin, &without_indices(&path), text);
        }
        self.problems.sort();
        if self.problems.is_empty() {
            Ok(config)
        } else {
            Err(ConfigProblems(self.problems))
        }
    }

    /// The file line or environment variable where the setting at `path` was set. If it was not
    /// set, falls back to the origin of the nearest enclosing table.
    pub(crate) fn origin(&self, path: &str) -> SettingOrigin {
        let mut path = path;
        loop {
            match (self.origins.get(path), path.rsplit_once('.')) {
                (Some(origin), _) => return origin.clone(),
                (None, Some((parent, _))) => path = parent,
                (None, None) => return SettingOrigin::Default,
            }
        }
    }
}

/// Checks that a value is valid for its setting's Rust type, by deserialising a configuration with only this key set.
pub(crate) fn check_deserializes(
    keys: &ConfigKeys,
    key: &ConfigKey,
    value: toml::Value,
) -> Result<toml::Value, String> {
    let Some(table) = config_with_only(keys, &key.path, value.clone())
        .as_table()
        .cloned()
    else {
        return Ok(value);
    };
    match table.try_into::<RookeryConfig>() {
        Ok(_) => Ok(value),
        Err(error) => {
            let like = key
                .default_text()
                .map(|text| format!("; the default is {text}"));
            Err(format!(
                "{value}: {}{}",
                error.message(),
                like.unwrap_or_default()
            ))
        }
    }
}

/// Removes the array indices from a path: `host.0.name` becomes `host.name`.
pub(crate) fn without_indices(path: &str) -> String {
    let names = path
        .split('.')
        .filter(|name| name.parse::<usize>().is_err());
    names.collect::<Vec<_>>().join(".")
}

/// Builds a TOML document that sets only the key at `path`.
fn config_with_only(keys: &ConfigKeys, path: &str, value: toml::Value) -> toml::Value {
    let Some((parent, name)) = path.rsplit_once('.') else {
        return toml::Value::Table([(path.to_owned(), value)].into_iter().collect());
    };
    let table = toml::Value::Table([(name.to_owned(), value)].into_iter().collect());
    let repeated = keys
        .sections()
        .iter()
        .any(|section| section.repeated && section.path == parent);
    let value = if repeated {
        toml::Value::Array(vec![table])
    } else {
        table
    };
    config_with_only(keys, parent, value)
}
