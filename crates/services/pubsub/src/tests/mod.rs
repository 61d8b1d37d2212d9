//! Tests of the engine together with the store.

mod hidden;
mod records;
