//! Integration tests of the Redis store against real Redis processes.

#![cfg(test)]

mod read_sizes;
mod backup;
mod clusters;
mod costs;
mod disks;
mod erasure;
mod faults;
mod fences;
mod special_characters;
mod indexing;
mod locales;
mod messages;
mod opening;
mod proxies;
mod security;
mod sentinels;
mod servers;
mod managed_services;
mod suite;
mod times;
