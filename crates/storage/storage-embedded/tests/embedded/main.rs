//! Tests of the embedded store on real files.

#![cfg(test)]

mod backup;
mod earlier;
mod erasure;
mod faults;
mod log_model;
mod message_log;
mod open;
mod parts;
mod starts;
mod suite;
