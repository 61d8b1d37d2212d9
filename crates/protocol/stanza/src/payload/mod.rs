//! Typed payloads that more than one feature needs.

pub mod archive;
pub mod carbon;
pub mod client_state;
pub mod command;
pub mod data_form;
pub mod delay;
pub mod forwarded;
pub mod hint;
pub mod mucsub;
pub mod result_set;
pub mod retraction;
pub mod room_status;
pub mod room_update;
pub mod stanza_id;
#[cfg(test)]
mod tests;
