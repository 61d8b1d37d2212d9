//! Day-to-day administration of running servers: through the API, the commands and the console.

mod access;
mod ad_hoc;
mod console;
mod files;
mod fixture;
mod host_data;
mod host_erasure;
mod host_policy;
mod hosts;
mod links;
mod manual;
mod messages;
mod room_posts;
mod service_data;
mod sessions;
mod tokens;
mod users;

pub(crate) use hosts::certificate_files;
