//! Integration tests of the Redis store against real Redis processes.

#![cfg(test)]

mod backup;
mod clusters;
mod costs;
mod disks;
mod erasure;
mod faults;
mod fences;
mod indexing;
mod locales;
mod managed_services;
mod messages;
mod opening;
mod proxies;
mod read_sizes;
mod security;
mod sentinels;
mod servers;
mod special_characters;
mod suite;
mod times;
