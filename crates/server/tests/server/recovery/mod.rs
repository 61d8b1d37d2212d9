//! Recovery from disasters: each row of the table in `docs/operations/disaster-recovery.md`, dated backups, and keys.

mod backups;
mod fixture;
mod keys;
mod kinds;
mod latest;
mod nothing;
mod postgres;
mod standalone;
mod table;
mod uploads;
