//! Configuration errors, with their location and remedy.

use std::fmt;

/// Where a setting's value comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SettingOrigin {
    /// A line of the file, counted from 1.
    Line {
        /// The path of the configuration file.
        file: String,
        /// The line number, counted from 1.
        line: usize,
    },
    /// An environment variable.
    Variable(String),
    /// No location: a default, or a missing setting.
    #[default]
    Default,
}

/// One configuration error.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfigProblem {
    /// The file line or environment variable that has the problem.
    pub origin: SettingOrigin,
    /// The key that has the problem; empty if the problem concerns no single key.
    pub key: String,
    /// What is wrong, and what to do.
    pub text: String,
}

/// All errors of a configuration; never empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigProblems(pub Vec<ConfigProblem>);

// === impl ConfigProblem ===

impl fmt::Display for ConfigProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            SettingOrigin::Line { file, line } => write!(f, "{file}:{line}: ")?,
            SettingOrigin::Variable(name) => write!(f, "{name}: ")?,
            SettingOrigin::Default => {}
        }
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.text)
    }
}

// === impl ConfigProblems ===

impl fmt::Display for ConfigProblems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            problem.fmt(f)?;
        }
        Ok(())
    }
}
