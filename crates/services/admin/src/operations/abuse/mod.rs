//! The abuse desk: stored reports, and the ban that withdraws what its accounts have sent.

mod accounts;
mod ban;
mod expiry;
mod recipients;
mod reports;
mod rooms;
mod selection;

pub(super) use ban::BanSenders;
pub(super) use reports::{DismissReports, ListReports, ShowReports, exported_report};
