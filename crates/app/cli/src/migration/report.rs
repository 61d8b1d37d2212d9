//! Prints the outcome of an import.

use rookery_import::{Changes, Comparison, Outcome};
use rookery_import_stream::{Excess, Omission};
use serde_json::json;

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::output;

/// `answer` is the JSON field that tells how the import has ended.
pub(super) fn print(
    outcome: &Outcome,
    source: &str,
    answer: &str,
    format: OutputFormat,
) -> Result<(), CliError> {
    if format == OutputFormat::Json {
        let mut json = json!(outcome);
        if let Some(fields) = json.as_object_mut() {
            fields.shift_insert(0, "answer".to_owned(), answer.into());
            fields.shift_insert(1, "format".to_owned(), source.into());
        }
        return format.print_result("", &json);
    }
    findings(outcome, source)?;
    comparison(outcome)
}

fn findings(outcome: &Outcome, source: &str) -> Result<(), CliError> {
    let report = &outcome.report;
    let omission =
        |what: &str, it: &Omission| format!("{:>10}  {what} (such as {})", it.count, it.example);
    section(
        &format!("In the source ({source})"),
        report
            .counts
            .iter()
            .map(|(what, count)| format!("{count:>10}  {what}")),
    )?;
    section(
        "Not understood, or without a counterpart; not imported",
        report.omissions.iter().map(|(what, it)| omission(what, it)),
    )?;
    let unnamed = Some(report.damaged - report.damage.len() as u64).filter(|it| *it > 0);
    let damage = report
        .damage
        .iter()
        .map(|it| format!("  {}: {}", it.place, it.reason));
    section(
        "Damaged; not imported",
        damage.chain(unnamed.map(|it| format!("  and {it} more"))),
    )?;
    section(
        "Beyond a limit or the retention",
        report.limits.iter().map(|(setting, it)| {
            let Excess {
                unit,
                count,
                needed,
                example,
            } = it;
            format!("{count:>10}  {unit} beyond {setting} ({example} needs {needed})")
        }),
    )?;
    section(
        "Left alone; --overwrite replaces them",
        outcome
            .conflicts
            .iter()
            .map(|(reason, it)| omission(&format!("accounts and rooms that {reason}"), it)),
    )?;
    section(
        "Warnings",
        report.warnings.iter().map(|it| format!("  {it}")),
    )
}

fn comparison(outcome: &Outcome) -> Result<(), CliError> {
    if outcome.comparison.is_empty() {
        return Ok(());
    }
    let Changes {
        created,
        updated,
        deleted,
        unchanged,
        messages,
    } = outcome.changes;
    output::print(&format!(
        "This pass: {created} accounts, rooms and services created, {updated} updated, {deleted} deleted, {unchanged} unchanged; {messages} messages written"
    ))?;
    let rows = outcome.comparison.iter().map(|(what, it)| {
        let Comparison {
            source,
            left_out,
            store,
        } = *it;
        let mark = if source == left_out + store {
            ""
        } else {
            " (differs)"
        };
        format!("{source:>10}  {left_out:>10}  {store:>10}  {what}{mark}")
    });
    section(
        "Comparison",
        ["    source    left out       store".to_owned()]
            .into_iter()
            .chain(rows),
    )
}

fn section(title: &str, lines: impl Iterator<Item = String>) -> Result<(), CliError> {
    let mut lines = lines.peekable();
    if lines.peek().is_some() {
        output::print(&format!("{title}:"))?;
    }
    lines.try_for_each(|it| output::print(&it))
}

/// Fails with the exit code for partial success unless all readable data is in the store.
pub(super) fn verdict(outcome: &Outcome) -> Result<(), CliError> {
    let problems = [
        ("damaged records", outcome.report.damaged),
        (
            "accounts and rooms left alone",
            outcome.conflicts.values().map(|it| it.count).sum(),
        ),
        (
            "accounts and rooms that differ in the store",
            outcome.different,
        ),
    ];
    let problems: Vec<_> = problems
        .iter()
        .filter(|it| it.1 > 0)
        .map(|(what, count)| format!("{what}: {count}"))
        .collect();
    if problems.is_empty() {
        Ok(())
    } else {
        Err(CliError::Partial(problems.join("; ")))
    }
}
