//! Resolves the file's relative paths from its directory, so that it names the same server in every working directory.

use std::fs;
use std::path::Path;

use crate::keys::join;
use crate::load::{PartiallyLoadedConfig, without_indices};
use crate::problem::SettingOrigin;
use crate::sections::RookeryConfig;

/// The settings that name a directory with data.
const DIRECTORIES: [&str; 3] = ["data_dir", "uploads.directory", "backup.directory"];
/// The names of the keys that name files, apart from `tls.key` and those that end in `_file`.
const FILES: [&str; 9] = [
    "authorities",
    "block_lists",
    "ca",
    "certificate",
    "client_ca",
    "client_crl",
    "dnssec_keys",
    "file",
    "socket",
];

/// Whether the setting is a path, or a list of paths.
pub(crate) fn is_path(setting: &str) -> bool {
    let name = setting.rsplit('.').next().unwrap_or_default();
    DIRECTORIES.contains(&setting)
        || FILES.contains(&name)
        || name.ends_with("_file")
        || setting.ends_with("tls.key")
}

/// Resolves the default `data_dir` and the paths that `file` has set. Environment variables are left as they are.
pub(crate) fn resolve(file: &Path, draft: &mut PartiallyLoadedConfig) {
    let base = file.parent().unwrap_or(Path::new(""));
    let mut table = std::mem::take(&mut draft.table);
    let default = RookeryConfig::default().data_dir.display().to_string();
    table.entry("data_dir").or_insert(default.into());
    for (name, value) in &mut table {
        visit(base, name, value, draft);
    }
    draft.table = table;
}

fn visit(base: &Path, at: &str, value: &mut toml::Value, draft: &mut PartiallyLoadedConfig) {
    match value {
        toml::Value::Table(table) => {
            for (name, value) in table {
                visit(base, &join(at, name), value, draft);
            }
        }
        toml::Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                visit(base, &format!("{at}.{index}"), item, draft);
            }
        }
        toml::Value::String(text) if !text.is_empty() => {
            let (setting, origin) = (without_indices(at), draft.origin(at));
            if !is_path(&setting) || matches!(origin, SettingOrigin::Variable(_)) {
                return;
            }
            let resolved = base.join(&*text);
            if DIRECTORIES.contains(&&*setting)
                && let Some(problem) = ambiguity(Path::new(text), &resolved)
            {
                draft.problem(origin, &setting, problem);
            }
            *text = resolved.to_string_lossy().into_owned();
        }
        _ => {}
    }
}

/// Refuses to pass over data that has the same name in the working directory, where a server may have kept it.
fn ambiguity(written: &Path, resolved: &Path) -> Option<String> {
    let here = fs::canonicalize(written).ok()?;
    let has_data = fs::read_dir(&here).map_or(true, |mut it| it.next().is_some());
    (has_data && fs::canonicalize(resolved).ok().as_ref() != Some(&here)).then(|| {
        format!(
            "is {}, beside the file, but {} has data too; write the absolute path of the one that you mean",
            resolved.display(),
            here.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{ConfigKeys, ConfigValueKind};
    use crate::load::check_deserializes;
    use crate::{ConfigSources, load, load_usable};

    #[test]
    fn the_paths_are_the_settings_whose_type_is_a_path() {
        let keys = ConfigKeys::new();
        for key in keys.keys() {
            let number = match key.kind {
                ConfigValueKind::List(_) => toml::Value::from(vec![0]),
                _ => toml::Value::from(0),
            };
            let error = check_deserializes(&keys, key, number).err();
            let has_the_type = error.is_some_and(|it| it.contains("expected path string"));
            assert_eq!(is_path(&key.path), has_the_type, "{}", key.path);
        }
    }

    #[test]
    fn the_file_s_paths_start_at_its_directory_and_a_variable_s_do_not() {
        let directory = tempfile::tempdir().unwrap();
        let base = directory.path();
        let text = "[[host]]\nname = 'a.example'\ntls = { certificate = 'a.pem', key = '/a.key' }\n\
            [federation]\nblock_lists = ['spam']\n[backup]\ndirectory = 'mine'\n";
        fs::write(base.join("rookery.toml"), text).unwrap();
        let sources = ConfigSources {
            file: Some(base.join("rookery.toml")),
            variables: vec![("ROOKERY_BACKUP_DIRECTORY".into(), "other".into())],
        };
        let config = load(&sources).unwrap().config;
        assert_eq!(load_usable(&sources).as_ref(), Some(&config));
        assert_eq!(config.data_dir, base.join("rookery-data"));
        assert_eq!(config.host[0].tls.certificate, Some(base.join("a.pem")));
        assert_eq!(config.host[0].tls.key, Some("/a.key".into()));
        assert_eq!(config.federation.block_lists, [base.join("spam")]);
        assert_eq!(config.backup.directory, Some("other".into()));
    }
}
