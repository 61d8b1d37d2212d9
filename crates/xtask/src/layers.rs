//! Checks that each crate depends only on crates of lower layers and on no higher folder, as listed in the workspace's `Cargo.toml`.

use std::collections::BTreeMap;

use cargo_metadata::camino::Utf8Path;
use cargo_metadata::{DependencyKind, Metadata, MetadataCommand};

use crate::finding::{CheckReport, CheckViolation};

/// A crate's layer in `[workspace.metadata.layers]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CrateLayer {
    /// A product crate, which may depend only on crates with a lower level.
    Level(u8),
    /// A development crate: it may use everything, and only tests and other development crates may use it.
    Development,
}

/// A crate under `crates/`, named by its own directory.
#[derive(Debug)]
struct WorkspaceCrate {
    name: String,
    /// The folder that groups it with others; `None` if it lies directly in `crates/`.
    folder: Option<String>,
    edges: Vec<CrateDependency>,
}

impl WorkspaceCrate {
    fn violation(&self, message: String) -> CheckViolation {
        let path = match &self.folder {
            Some(folder) => format!("crates/{folder}/{}/Cargo.toml", self.name),
            None => format!("crates/{}/Cargo.toml", self.name),
        };
        CheckViolation::file(&path, message)
    }
}

/// A dependency on another crate of the repository.
#[derive(Debug)]
struct CrateDependency {
    /// The dependency's name; `None` if the dependency is outside `crates/`.
    to: Option<String>,
    development: bool,
}

/// Why the layers cannot be checked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LayerCheckError {
    #[error("cannot read the workspace: {0}")]
    Metadata(#[from] cargo_metadata::Error),
    #[error("Cargo.toml has no table [workspace.metadata.layers]; add it")]
    NoTable,
    #[error("Cargo.toml has no list `folders` in [workspace.metadata]; add it")]
    NoFolders,
    #[error("layer {0:?} in [workspace.metadata.layers] is neither a number nor \"dev\"")]
    BadLayer(String),
    #[error("layer {0:?} in [workspace.metadata.layers] is not a list of names")]
    BadList(String),
}

type CrateLayerTable = BTreeMap<String, CrateLayer>;

/// Checks the dependencies of all workspace crates against the layer table.
pub(crate) fn run() -> Result<CheckReport, LayerCheckError> {
    let metadata = MetadataCommand::new()
        .no_deps()
        .other_options(vec!["--offline".to_owned()])
        .exec()?;
    let mut findings = Vec::new();
    let table = read_table(&metadata, &mut findings)?;
    let members = read_members(&metadata);
    findings.extend(check(&table, &members));
    findings.extend(check_folders(&read_folders(&metadata)?, &members));
    let edges: usize = members.iter().map(|member| member.edges.len()).sum();
    let summary = format!(
        "{} crates, {edges} dependencies between them, all downwards",
        members.len()
    );
    Ok(CheckReport { summary, findings })
}

fn read_table(
    metadata: &Metadata,
    findings: &mut Vec<CheckViolation>,
) -> Result<CrateLayerTable, LayerCheckError> {
    let layers = metadata
        .workspace_metadata
        .get("layers")
        .and_then(|value| value.as_object());
    let mut table = CrateLayerTable::new();
    for (key, names) in layers.ok_or(LayerCheckError::NoTable)? {
        let layer = match key.as_str() {
            "dev" => CrateLayer::Development,
            number => CrateLayer::Level(
                number
                    .parse()
                    .map_err(|_| LayerCheckError::BadLayer(number.to_owned()))?,
            ),
        };
        for name in names
            .as_array()
            .ok_or_else(|| LayerCheckError::BadList(key.clone()))?
        {
            let name = name
                .as_str()
                .ok_or_else(|| LayerCheckError::BadList(key.clone()))?;
            if table.insert(name.to_owned(), layer).is_some() {
                findings.push(table_violation(format!(
                    "crate {name} is in two layers; leave it in one"
                )));
            }
        }
    }
    Ok(table)
}

fn read_folders(metadata: &Metadata) -> Result<Vec<&str>, LayerCheckError> {
    let folders = metadata.workspace_metadata.get("folders");
    folders
        .and_then(|folders| folders.as_array()?.iter().map(|it| it.as_str()).collect())
        .ok_or(LayerCheckError::NoFolders)
}

fn read_members(metadata: &Metadata) -> Vec<WorkspaceCrate> {
    let crates = metadata.workspace_root.join("crates");
    let name = |path: &Utf8Path| Some(path.strip_prefix(&crates).ok()?.file_name()?.to_owned());
    let member = |package: &cargo_metadata::Package| {
        let edges = package.dependencies.iter().filter_map(|dependency| {
            let path = dependency.path.as_ref()?;
            let development = dependency.kind == DependencyKind::Development;
            Some(CrateDependency {
                to: name(path),
                development,
            })
        });
        let directory = package.manifest_path.parent()?;
        Some(WorkspaceCrate {
            name: name(directory)?,
            folder: directory.parent().and_then(name),
            edges: edges.collect(),
        })
    };
    metadata
        .workspace_packages()
        .into_iter()
        .filter_map(member)
        .collect()
}

fn check(table: &CrateLayerTable, members: &[WorkspaceCrate]) -> Vec<CheckViolation> {
    let mut findings = Vec::new();
    for name in table
        .keys()
        .filter(|name| members.iter().all(|member| member.name != **name))
    {
        findings.push(table_violation(format!(
            "crate {name} is listed but does not exist; remove it"
        )));
    }
    for member in members {
        let Some(&layer) = table.get(&member.name) else {
            findings.push(table_violation(format!(
                "crate {} is in no layer; list it",
                member.name
            )));
            continue;
        };
        for edge in &member.edges {
            if let Err(message) = check_edge(table, layer, edge) {
                findings.push(member.violation(message));
            }
        }
    }
    findings
}

/// Checks that no crate depends on a higher folder. The crates beside the folders are left to the layer table.
fn check_folders(folders: &[&str], members: &[WorkspaceCrate]) -> Vec<CheckViolation> {
    let rank = |folder: &str| folders.iter().position(|it| *it == folder);
    let folder_of = |name: &str| members.iter().find(|it| it.name == name)?.folder.as_deref();
    let mut findings = Vec::new();
    for member in members {
        let Some(own) = member.folder.as_deref() else {
            continue;
        };
        if rank(own).is_none() {
            findings.push(member.violation(format!(
                "folder {own} is not in `folders` of [workspace.metadata]; list it"
            )));
            continue;
        }
        for name in member.edges.iter().filter_map(|edge| edge.to.as_deref()) {
            if let Some(higher) = folder_of(name).filter(|other| rank(other) > rank(own)) {
                findings.push(member.violation(format!(
                    "folder {own} depends on {name} in the higher folder {higher}; \
                     define a trait in a lower crate and connect the two in a higher one"
                )));
            }
        }
    }
    findings
}

fn check_edge(
    table: &CrateLayerTable,
    from: CrateLayer,
    edge: &CrateDependency,
) -> Result<(), String> {
    let Some(name) = &edge.to else {
        return Err(
            "depends on a package outside crates/; move what it needs into a crate".to_owned(),
        );
    };
    // Skip a dependency that has no layer: a separate check reports it.
    let Some(&to) = table.get(name) else {
        return Ok(());
    };
    match (from, to) {
        (CrateLayer::Development, _) => Ok(()),
        (CrateLayer::Level(_), CrateLayer::Development) if edge.development => Ok(()),
        (CrateLayer::Level(_), CrateLayer::Development) => Err(format!(
            "depends on the development-only crate {name}; make it a dev-dependency"
        )),
        (CrateLayer::Level(upper), CrateLayer::Level(lower)) if upper > lower => Ok(()),
        (CrateLayer::Level(from), CrateLayer::Level(to)) => Err(format!(
            "layer {from} depends on {name} of layer {to}; \
             define a trait in a lower layer and connect the two crates in a higher one"
        )),
    }
}

fn table_violation(message: String) -> CheckViolation {
    CheckViolation::file(
        "Cargo.toml",
        format!("[workspace.metadata.layers]: {message}"),
    )
}

#[cfg(test)]
mod tests {
    use super::{
        CrateDependency, CrateLayer, CrateLayerTable, WorkspaceCrate, check, check_folders,
    };

    fn table() -> CrateLayerTable {
        [
            ("xml", CrateLayer::Level(0)),
            ("stanza", CrateLayer::Level(1)),
            ("tls", CrateLayer::Level(1)),
        ]
        .into_iter()
        .chain([("testkit", CrateLayer::Development)])
        .map(|(name, layer)| (name.to_owned(), layer))
        .collect()
    }

    /// Runs the layer check on a test workspace in which the crate `from` depends on `to`, and returns the violations.
    fn found_with(from: &str, to: Option<&str>, development: bool) -> Vec<String> {
        let members: Vec<WorkspaceCrate> = ["xml", "stanza", "tls", "testkit"]
            .into_iter()
            .map(|name| WorkspaceCrate {
                name: name.to_owned(),
                folder: None,
                edges: (name == from)
                    .then(|| CrateDependency {
                        to: to.map(str::to_owned),
                        development,
                    })
                    .into_iter()
                    .collect(),
            })
            .collect();
        check(&table(), &members)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn a_crate_may_depend_on_lower_layers() {
        assert_eq!(
            found_with("stanza", Some("xml"), false),
            Vec::<String>::new()
        );
    }

    #[test]
    fn a_crate_may_not_depend_upwards_or_sideways_even_in_tests() {
        for development in [false, true] {
            assert_eq!(found_with("xml", Some("stanza"), development).len(), 1);
            assert_eq!(found_with("stanza", Some("tls"), development).len(), 1);
        }
    }

    #[test]
    fn only_tests_may_depend_on_development_crates() {
        assert_eq!(
            found_with("xml", Some("testkit"), true),
            Vec::<String>::new()
        );
        let found = found_with("xml", Some("testkit"), false);
        assert!(
            found
                .iter()
                .any(|line| line.contains("make it a dev-dependency")),
            "{found:?}"
        );
    }

    #[test]
    fn development_crates_may_depend_on_everything() {
        assert_eq!(
            found_with("testkit", Some("stanza"), false),
            Vec::<String>::new()
        );
    }

    #[test]
    fn a_crate_may_not_depend_on_a_package_outside_the_crates_folder() {
        assert_eq!(found_with("xml", None, false).len(), 1);
    }

    #[test]
    fn a_crate_may_depend_on_its_own_and_lower_folders_only() {
        let found = |from: &str, to: &str| {
            let edge = CrateDependency {
                to: Some("to".to_owned()),
                development: false,
            };
            let members = [("from", from, vec![edge]), ("to", to, Vec::new())];
            let members = members.map(|(name, folder, edges)| WorkspaceCrate {
                name: name.to_owned(),
                folder: Some(folder.to_owned()),
                edges,
            });
            check_folders(&["low", "high"], &members).len()
        };
        assert_eq!(found("high", "low"), 0);
        assert_eq!(found("low", "low"), 0);
        assert_eq!(found("low", "high"), 1);
        assert_eq!(found("unlisted", "low"), 1);
    }

    #[test]
    fn the_table_and_the_folders_must_agree() {
        let member = |name: &str| WorkspaceCrate {
            name: name.to_owned(),
            folder: None,
            edges: Vec::new(),
        };
        let members = [
            member("xml"),
            member("stanza"),
            member("testkit"),
            member("new"),
        ];
        let found: Vec<String> = check(&table(), &members)
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(
            found
                .iter()
                .any(|line| line.contains("tls is listed but does not exist"))
        );
        assert!(found.iter().any(|line| line.contains("new is in no layer")));
    }
}
