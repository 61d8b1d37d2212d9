//! Regenerates the documents listed in `docs/generated.toml`.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;

use crate::finding::Report;
use crate::repository::{Repository, RepositoryError};

/// The file that lists each generated document with the command that prints it.
const LIST: &str = "docs/generated.toml";

/// Why the documents cannot be generated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DocumentsError {
    #[error("{LIST}, the list of generated documents, is missing")]
    NoList,
    #[error("{LIST}: {0}")]
    List(#[from] toml::de::Error),
    #[error("cannot run cargo: {0}")]
    NoCargo(#[source] io::Error),
    #[error("`{command}` failed; fix it first\n{output}")]
    Failed { command: String, output: String },
    #[error("`{command}` printed invalid UTF-8")]
    NotText { command: String },
    #[error(transparent)]
    Repository(#[from] RepositoryError),
}

/// Rewrites every generated document that is out of date.
pub(crate) fn write(repository: &Repository) -> Result<Report, DocumentsError> {
    let list = repository.text(LIST)?.ok_or(DocumentsError::NoList)?;
    let list: BTreeMap<String, String> = toml::from_str(&list)?;
    let mut written = Vec::new();
    for (path, command) in list {
        let fresh = produce(&command)?;
        let is_fresh =
            repository.holds(&path) && repository.text(&path)?.as_deref() == Some(&fresh);
        if !is_fresh {
            repository.replace(&path, &fresh)?;
            written.push(path);
        }
    }
    let summary = match written.as_slice() {
        [] => "all generated documents are up to date".to_owned(),
        paths => format!("wrote {}", paths.join(", ")),
    };
    Ok(Report {
        summary,
        findings: Vec::new(),
    })
}

/// The output of a `rookery` command; cargo builds the binary first if needed.
fn produce(command: &str) -> Result<String, DocumentsError> {
    let output = Command::new("cargo")
        .args(["run", "--quiet", "--package", "rookery-server", "--"])
        .args(command.split_whitespace().skip(1))
        .output()
        .map_err(DocumentsError::NoCargo)?;
    let command = command.to_owned();
    if !output.status.success() {
        let output = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(DocumentsError::Failed { command, output });
    }
    String::from_utf8(output.stdout).map_err(|_| DocumentsError::NotText { command })
}
