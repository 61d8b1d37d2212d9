//! `rookery config diff`: compares the running settings with the file.

use rookery_admin::Difference;
use rookery_admin::operations::CompareSettings;

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::target::AdminRequestTarget;
use rookery_config::RookeryConfig;

pub(crate) fn print(form: OutputFormat, config: &RookeryConfig) -> Result<(), CliError> {
    let differences = AdminRequestTarget::connect(config)?
        .call(&CompareSettings {})?
        .differences;
    form.print(&differences, |differences| text(differences))?;
    if differences.is_empty() {
        return Ok(());
    }
    let pending = differences.iter().filter(|it| it.needs_restart).count();
    Err(CliError::Refused(format!(
        "the running server differs from its file; settings that differ: {}, of which a restart is needed for {pending}",
        differences.len()
    )))
}

fn text(differences: &[Difference]) -> String {
    if differences.is_empty() {
        return "the running server has the settings of its file\n".to_owned();
    }
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "nothing".to_owned());
    let line = |difference: &Difference| {
        let Difference {
            key, running, file, ..
        } = difference;
        let restart = if difference.needs_restart {
            "  (needs a restart)"
        } else {
            ""
        };
        let (running, file) = (value(running), value(file));
        format!("{key}{restart}\n  running  {running}\n  file     {file}\n")
    };
    differences.iter().map(line).collect()
}
