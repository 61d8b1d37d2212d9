//! One row interface over SQL dumps, PostgreSQL and SQLite.
//!
//! A [`SqlSource`] offers each [`Table`] to a [`RowReader`], which selects columns and then gets the [`Row`]s. Values
//! stay escaped until they are used. No statement of a dump is executed.

mod dump;
mod input;
mod lexer;
mod postgres;
mod row;
mod scan;
mod source;
mod sqlite;
#[cfg(test)]
mod tests;

pub use row::{Row, Value};
pub use scan::{Filter, RowReader, Selection, Table, Wanted};
pub use source::SqlSource;
