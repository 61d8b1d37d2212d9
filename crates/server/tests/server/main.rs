//! End-to-end tests of the binary: its commands, its administration and its operation.

#![cfg(test)]

mod administration;
mod all_data;
mod backup;
mod bench;
mod check;
mod cluster;
mod command;
mod components;
mod directories;
mod files;
mod followers;
mod groups;
mod import_logins;
mod import_passes;
mod metrics;
mod operators;
mod recovery;
mod rooms;
mod running;
mod secrets;
mod settings;
mod shared_stores;
mod surroundings;
mod webhooks;
mod workload_identity;
