//! Day-to-day administration of running servers: through the API, the commands and the console.

mod abuse_bans;
mod abuse_reports;
mod access;
mod ad_hoc;
mod addresses;
mod console;
mod ejabberd_api;
mod files;
pub(crate) mod fixture;
mod grants;
mod history;
mod host_data;
mod host_erasure;
mod host_policy;
mod host_restore;
mod hosts;
mod links;
mod listing;
mod login_tokens;
mod manual;
mod messages;
mod revocation;
mod room_defences;
mod room_erasure;
mod room_members;
mod room_posts;
mod service_data;
mod sessions;
mod signup;
mod strangers;
mod tokens;
mod users;

pub(crate) use grants::{ask, between, is_pushed, registration};
pub(crate) use hosts::certificate_files;
