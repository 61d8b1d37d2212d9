//! The results of a check: problems with their location and remedy.

use std::fmt;

/// A problem that a repository check found, with its location.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CheckViolation {
    /// The path of the affected file, relative to the repository root.
    path: String,
    /// The affected line, counted from 1; `None` if the problem concerns the whole file.
    line: Option<usize>,
    /// What is wrong and what to do.
    message: String,
}

/// The result of a repository check that ran to completion.
#[derive(Debug)]
pub(crate) struct CheckReport {
    /// The line to print if there are no findings.
    pub(crate) summary: String,
    /// The problems found; empty if the check passed.
    pub(crate) findings: Vec<CheckViolation>,
}

impl CheckViolation {
    /// Creates a violation that concerns a whole file.
    pub(crate) fn file(path: &str, message: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            line: None,
            message: message.into(),
        }
    }

    /// Creates a violation that concerns one line. `index` counts from 0, as `enumerate` does.
    pub(crate) fn line(path: &str, index: usize, message: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            line: Some(index + 1),
            message: message.into(),
        }
    }
}

impl fmt::Display for CheckViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}: {}", self.path, self.message),
            None => write!(f, "{}: {}", self.path, self.message),
        }
    }
}
