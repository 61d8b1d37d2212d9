//! Third-party clients against a real server process: each logs in, exchanges presence, and sends and receives
//! messages. The tests of a client fail if it is not installed; `make test-interop` installs them all.

#![cfg(test)]

mod coturn;
mod fixture;
mod go_sendxmpp;
mod javascript;
mod pebble;
mod process;
mod profanity;
mod slixmpp;
