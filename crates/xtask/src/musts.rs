//! Checks that every MUST and MUST NOT that a standard imposes on the server has a conformance
//! scene (a scripted XMPP exchange), a test or a stated exemption.

use std::collections::{BTreeMap, BTreeSet};

use crate::finding::{CheckReport, CheckViolation};
use crate::repository::{GitRepository, RepositoryError};

/// The requirements table: one requirement per line, with tab-separated columns.
const TABLE: &str = "docs/protocol/musts.tsv";
/// The header line of the requirements table.
const HEADER: &str = "standard\tsection\tdemand\tevidence";
/// The directory and file extension of conformance scenes, which are scripted XMPP exchanges.
const SCENES: (&str, &str) = ("tests/conformance/scenes/", ".scene");

/// The conformance scenes and Rust tests that the requirements table may cite as evidence.
#[derive(Debug, Default)]
struct KnownConformanceTests {
    /// Scene names: paths below the scene directory, without the extension.
    scenes: BTreeSet<String>,
    /// Names of test functions, for each crate by the name of its folder.
    tests: BTreeMap<String, BTreeSet<String>>,
}

/// Reads the table, and checks that all the evidence it names exists.
pub(crate) fn run(repository: &GitRepository) -> Result<CheckReport, RepositoryError> {
    if !repository.contains(TABLE) {
        let message = format!("is absent; create it with the line {HEADER:?} and fill it");
        let findings = vec![CheckViolation::file(TABLE, message)];
        return Ok(CheckReport {
            summary: String::new(),
            findings,
        });
    }
    let table = repository.text(TABLE)?.unwrap_or_default();
    let shown = collect_evidence(repository)?;
    let findings = check(&table, &shown);
    let demands = table.lines().skip(1).count();
    let summary = format!(
        "{demands} demands, {} scenes, all accounted for",
        shown.scenes.len()
    );
    Ok(CheckReport { summary, findings })
}

fn collect_evidence(repository: &GitRepository) -> Result<KnownConformanceTests, RepositoryError> {
    let mut shown = KnownConformanceTests::default();
    let (folder, ending) = SCENES;
    let scene = |path: &str| {
        path.strip_prefix(folder)?
            .strip_suffix(ending)
            .map(str::to_owned)
    };
    shown.scenes.extend(repository.files().filter_map(scene));
    for path in repository.sources() {
        let (Some(name), Some(text)) = (repository.crate_of(path), repository.text(path)?) else {
            continue;
        };
        shown
            .tests
            .entry(name.to_owned())
            .or_default()
            .extend(test_functions(&text));
    }
    Ok(shown)
}

/// The names of the functions with an attribute such as `#[test]` or `#[tokio::test]`.
fn test_functions(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut is_test = false;
    for line in text.lines().map(str::trim_start) {
        if line.starts_with("#[") {
            is_test |= line.contains("test") && !line.starts_with("#[cfg");
        } else if let Some(name) = declared_function(line) {
            names.extend(is_test.then(|| name.to_owned()));
            is_test = false;
        }
    }
    names
}

/// The name in a line that declares a function.
fn declared_function(line: &str) -> Option<&str> {
    let line = line.strip_prefix("pub ").unwrap_or(line);
    let line = line.strip_prefix("async ").unwrap_or(line);
    line.strip_prefix("fn ")?
        .split(|c: char| !c.is_alphanumeric() && c != '_')
        .next()
}

fn check(table: &str, shown: &KnownConformanceTests) -> Vec<CheckViolation> {
    let mut findings = Vec::new();
    let mut named = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut lines = table.lines().enumerate();
    if lines.next().is_none_or(|(_, first)| first != HEADER) {
        findings.push(CheckViolation::line(
            TABLE,
            0,
            format!("the first line must be {HEADER:?}"),
        ));
    }
    for (index, line) in lines {
        match check_row(line, shown) {
            Ok((demand, scenes)) => {
                named.extend(scenes);
                if !seen.insert(demand) {
                    findings.push(CheckViolation::line(
                        TABLE,
                        index,
                        "this requirement is listed twice",
                    ));
                }
            }
            Err(message) => findings.push(CheckViolation::line(TABLE, index, message)),
        }
    }
    for scene in shown
        .scenes
        .iter()
        .filter(|scene| !named.contains(scene.as_str()))
    {
        let path = format!("{}{scene}{}", SCENES.0, SCENES.1);
        findings.push(CheckViolation::file(
            &path,
            format!("no row of {TABLE} names this scene; add one"),
        ));
    }
    findings
}

/// A row of the requirements table: its standard, section and demand, and the conformance scripts that it cites.
type RequirementRow<'a> = ([&'a str; 3], Vec<&'a str>);

fn check_row<'a>(
    line: &'a str,
    shown: &KnownConformanceTests,
) -> Result<RequirementRow<'a>, String> {
    let columns: Vec<&str> = line.split('\t').map(str::trim).collect();
    let [standard, section, demand, evidence] = columns.as_slice() else {
        return Err(format!(
            "this row has {} columns, not 4; separate them by tabs",
            columns.len()
        ));
    };
    if [standard, section, demand]
        .iter()
        .any(|column| column.is_empty())
    {
        return Err("standard, section and demand must not be empty".to_owned());
    }
    let scenes = check_evidence(evidence, shown)?;
    Ok(([standard, section, demand], scenes))
}

/// Checks a requirement's evidence column. It cites conformance scenes (`scene:`) or Rust tests
/// (`test:`), or says why there is no test (`none:`). Returns the cited scenes.
fn check_evidence<'a>(
    evidence: &'a str,
    shown: &KnownConformanceTests,
) -> Result<Vec<&'a str>, String> {
    if let Some(reason) = evidence.strip_prefix("none:") {
        let told = !reason.trim().is_empty();
        return told
            .then(Vec::new)
            .ok_or_else(|| "none: must be followed by a reason".to_owned());
    }
    let mut scenes = Vec::new();
    for item in evidence.split_whitespace() {
        match item.split_once(':') {
            Some(("scene", name)) if shown.scenes.contains(name) => scenes.push(name),
            Some(("scene", name)) => {
                return Err(format!("scene not found: {}{name}{}", SCENES.0, SCENES.1));
            }
            Some(("test", path)) => check_test(path, shown)?,
            _ => return Err(format!("{item:?} must begin with scene:, test: or none:")),
        }
    }
    if evidence.is_empty() {
        return Err(
            "the evidence column is empty; give scene:NAME, test:PATH or none: REASON".to_owned(),
        );
    }
    Ok(scenes)
}

/// Checks that the test named by `crate::path::to::function` exists in that crate.
fn check_test(path: &str, shown: &KnownConformanceTests) -> Result<(), String> {
    let name = path
        .split("::")
        .next()
        .unwrap_or_default()
        .replace('_', "-");
    let folder = name.strip_prefix("rookery-").unwrap_or(&name);
    let Some(tests) = shown.tests.get(folder) else {
        return Err(format!(
            "test:{path} names no crate of crates/ or tests/; write crate::path"
        ));
    };
    let function = path.rsplit("::").next().unwrap_or_default();
    if path.contains("::") && tests.contains(function) {
        Ok(())
    } else {
        Err(format!("crate {folder} has no test `fn {function}`"))
    }
}

#[cfg(test)]
mod tests {
    use super::{HEADER, KnownConformanceTests, check, test_functions};

    fn found(rows: &str) -> Vec<String> {
        let mut shown = KnownConformanceTests::default();
        shown.scenes.insert("ping".to_owned());
        let tests = shown
            .tests
            .entry("storage-embedded".to_owned())
            .or_default();
        tests.insert("holds_what_it_confirmed".to_owned());
        let table = format!("{HEADER}\nRFC 6120\t8.1\tanswer pings\tscene:ping\n{rows}");
        check(&table, &shown)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn requirement_is_covered_by_a_scene_a_test_or_a_reason() {
        let rows = "RFC 6120\t4.1\ta\tscene:ping test:storage-embedded::a::holds_what_it_confirmed\n\
                    RFC 6120\t4.2\tb\ttest:rookery_storage_embedded::holds_what_it_confirmed\n\
                    RFC 6120\t4.3\tc\tnone: binds clients";
        assert_eq!(found(rows), Vec::<String>::new());
    }

    #[test]
    fn requirement_without_evidence_is_reported() {
        for evidence in ["", "none:", "none:  ", "maybe", "scene"] {
            assert_eq!(
                found(&format!("RFC 6120\t4.1\ta\t{evidence}")).len(),
                1,
                "{evidence:?}"
            );
        }
        assert_eq!(found("RFC 6120\t4.1\ta").len(), 1);
        assert_eq!(found("RFC 6120\t\ta\tscene:ping").len(), 1);
        assert_eq!(found("\n").len(), 1);
    }

    #[test]
    fn nonexistent_evidence_is_reported() {
        for evidence in [
            "scene:gone",
            "test:storage-embedded::gone",
            "test:gone::holds_what_it_confirmed",
            "test:holds_what_it_confirmed",
            "scene:ping test:storage-embedded",
        ] {
            assert_eq!(
                found(&format!("RFC 6120\t4.1\ta\t{evidence}")).len(),
                1,
                "{evidence:?}"
            );
        }
    }

    #[test]
    fn duplicate_requirement_is_reported() {
        assert_eq!(found("RFC 6120\t8.1\tanswer pings\tnone: why").len(), 1);
    }

    #[test]
    fn unreferenced_scene_is_reported() {
        let mut shown = KnownConformanceTests::default();
        shown.scenes.insert("roster/push".to_owned());
        let found = check(HEADER, &shown);
        assert!(
            found[0]
                .to_string()
                .starts_with("tests/conformance/scenes/roster/push.scene: ")
        );
    }

    #[test]
    fn missing_table_header_is_reported() {
        assert_eq!(check("", &KnownConformanceTests::default()).len(), 1);
        assert_eq!(
            check("standard\tsection\n", &KnownConformanceTests::default()).len(),
            1
        );
    }

    #[test]
    fn test_functions_are_distinguished_from_helpers() {
        let text = "#[cfg(test)]\nmod tests {\n    fn help() {}\n    #[test]\n    #[ignore]\n    fn a() {\n\
                    fn inner() {}\n    #[tokio::test(start_paused = true)]\n    async fn b() {\n\
                    // fn c()\n    #[expect(x)]\n    pub fn d() {}\n";
        assert_eq!(test_functions(text), ["a", "b"]);
    }
}
