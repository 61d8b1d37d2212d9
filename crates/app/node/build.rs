//! Records the source revision and the compiler version.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

fn main() {
    let given = option_env!("SOURCE_REVISION").map(str::to_owned);
    let revision = given.or_else(|| output("git", &["rev-parse", "--short=12", "HEAD"]));
    let compiler = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    set("REVISION", revision);
    set("RUSTC_VERSION", output(compiler, &["--version"]));
    instruct("rerun-if-env-changed=SOURCE_REVISION");
    // Rerun a release build after each commit or checkout, both of which append to the reflog of
    // HEAD. A debug build is not rerun for that, so its revision may be stale.
    let git = output("git", &["rev-parse", "--git-path", "logs/HEAD"]);
    let is_release = std::env::var_os("PROFILE").is_some_and(|profile| profile == "release");
    if let Some(path) = git.filter(|path| is_release && Path::new(path).exists()) {
        instruct(&format!("rerun-if-changed={path}"));
    }
    instruct("rerun-if-changed=build.rs");
}

/// Sets the compile-time variable `BUILD_{name}`. The prefix is not `ROOKERY_`, because `cargo run`
/// exports the variable and the server would read it as a setting.
fn set(name: &str, value: Option<String>) {
    let value = value.unwrap_or_else(|| "unknown".to_owned());
    instruct(&format!("rustc-env=BUILD_{name}={value}"));
}

/// Prints a build script instruction for Cargo.
fn instruct(text: &str) {
    println!("cargo::{text}");
}

/// Runs a command and returns its output; `None` if it fails.
fn output(program: impl AsRef<OsStr>, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output
        .status
        .success()
        .then(|| text.trim().to_owned())
        .filter(|text| !text.is_empty())
}
