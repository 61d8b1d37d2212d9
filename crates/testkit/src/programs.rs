//! Finds the programs that tests run: the server, and tools on the `PATH`.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use crate::cluster::variable;

/// The environment variable that names the server binary to test. Whoever sets it keeps that binary up to date.
const SERVER: &str = "ROOKERY";

static SERVER_BINARY: LazyLock<Result<PathBuf, String>> = LazyLock::new(|| {
    if let Some(path) = variable(SERVER) {
        return std::path::absolute(path).map_err(|error| format!("{SERVER}: {error}"));
    }
    build().map_err(|error| format!("cannot build the server: {error}"))
});

/// The server binary: the one that `ROOKERY` names, or else one built from the current sources.
pub(crate) fn server() -> io::Result<PathBuf> {
    SERVER_BINARY.clone().map_err(io::Error::other)
}

/// Brings the server up to date in the profile of the running test. Cargo does that only for the server's own tests.
fn build() -> io::Result<PathBuf> {
    let test = std::env::current_exe()?;
    let directory = test.ancestors().nth(2).ok_or(io::ErrorKind::NotFound)?;
    if variable("CARGO_PKG_NAME").as_deref() == Some("rookery-server") {
        return Ok(directory.join("rookery"));
    }
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/build"));
    command.args(directory.file_name().filter(|profile| *profile != "debug"));
    // Build scripts watch the variables that cargo has set for this test, and would run again.
    let is_from_cargo = |name: &str| {
        name == "OUT_DIR" || name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
    };
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_from_cargo) {
            command.env_remove(name);
        }
    }
    let output = command.stdin(Stdio::null()).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    Ok(directory.join("rookery"))
}

/// The server binary of the previous release, which `PREVIOUS_ROOKERY` names.
///
/// # Errors
/// When the variable is not set.
pub fn previous_release() -> io::Result<PathBuf> {
    let unset = || io::Error::other("PREVIOUS_ROOKERY is not set: run `make test-upgrade`");
    std::path::absolute(variable("PREVIOUS_ROOKERY").ok_or_else(unset)?)
}

/// Looks a program up on the `PATH`, and in `/usr/sbin`, where Debian installs some servers.
///
/// # Errors
/// When it is missing. The test must then fail.
pub fn program(name: &str) -> io::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain([Path::new("/usr/sbin").to_owned()]);
    let found = directories.map(|it| it.join(name)).find(|it| it.is_file());
    found.ok_or_else(|| {
        io::Error::other(format!(
            "{name} is not on the PATH: run this test through its tier (docs/development/testing.md)"
        ))
    })
}
