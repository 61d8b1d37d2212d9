//! The store in Redis, on real servers.

#![cfg(test)]

mod answers;
mod backup;
mod clusters;
mod costs;
mod disks;
mod erasure;
mod faults;
mod fences;
mod hostile;
mod indexing;
mod locales;
mod messages;
mod opening;
mod proxies;
mod secured;
mod sentinels;
mod servers;
mod services;
mod suite;
mod times;
