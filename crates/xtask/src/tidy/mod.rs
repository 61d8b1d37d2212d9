//! Style checks that the compiler does not make, with one file per kind of rule.

mod links;
mod sources;
mod words;

use crate::finding::{CheckReport, CheckViolation};
use crate::repository::{GitRepository, RepositoryError, extension};

/// Maximum size of a hand-written file.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// Vendored files that ship unchanged.
const VENDORED: &str = "crates/listeners/web/page/";

/// Checks every file of the repository.
pub(crate) fn run(repository: &GitRepository) -> Result<CheckReport, RepositoryError> {
    let mut findings = Vec::new();
    let mut looked_at = 0;
    for path in repository.files() {
        looked_at += 1;
        let size = repository.size(path)?;
        if size > MAX_FILE_BYTES && !path.starts_with(VENDORED) {
            findings.push(too_large(path, size));
            continue;
        }
        findings.extend(sources::check_name(path));
        let Some(text) = repository.text(path)? else {
            continue;
        };
        findings.extend(words::check(path, &text));
        if extension(path) == Some("rs") {
            findings.extend(sources::check(path, &text));
        }
        if links::is_document(path) {
            findings.extend(links::check(repository, path, &text));
        }
    }
    Ok(CheckReport {
        summary: format!("{looked_at} files passed the style checks"),
        findings,
    })
}

fn too_large(path: &str, size: u64) -> CheckViolation {
    let message = format!("{size} bytes, at most {MAX_FILE_BYTES}; generate it or leave it out");
    CheckViolation::file(path, message)
}
