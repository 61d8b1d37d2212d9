//! Generates Rust from the definitions in `proto/`, without external tools.

use std::error::Error;

const FILES: [&str; 4] = [
    "rookery/cluster/v1/leases.proto",
    "rookery/cluster/v1/raft.proto",
    "rookery/cluster/v1/forwarding.proto",
    "rookery/cluster/v1/sessions.proto",
];

/// The directory of the `.proto` files, relative to this package, where cargo runs the script.
const ROOT: &str = "../../../proto";

fn main() -> Result<(), Box<dyn Error>> {
    let descriptors = protox::compile(FILES, [ROOT])?;
    tonic_prost_build::configure()
        .bytes(".rookery.cluster.v1")
        .compile_fds(descriptors)?;
    std::io::Write::write_all(
        &mut std::io::stdout(),
        format!("cargo:rerun-if-changed={ROOT}\n").as_bytes(),
    )?;
    Ok(())
}
