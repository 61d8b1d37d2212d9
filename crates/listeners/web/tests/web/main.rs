//! Tests of the HTTP listeners over real sockets.

#![cfg(test)]

mod administration;
mod ops;
