//! Tests of the open-file limit and the allocator settings.

use std::net::TcpStream;
use std::process::Command;

use rookery_testkit::{Server, ServerOptions};

#[tokio::test(flavor = "multi_thread")]
async fn a_low_open_file_limit_is_logged_and_reserves_files_for_the_store() {
    let options = ServerOptions {
        extra: "[auth]\niterations = 4096\n[limits]\nunauthenticated_per_address = 10000\n"
            .to_owned(),
        under: ["sh", "-c", "ulimit -n 300; exec \"$0\" \"$@\""]
            .map(str::to_owned)
            .to_vec(),
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    assert!(
        server.log().contains("the open-file limit is too low"),
        "{}",
        server.log()
    );
    let capacity = server.metric("rookery_connection_capacity").await.unwrap();
    // The capacity is what the open-file limit allows, minus the quarter that is reserved for HTTP connections.
    assert_eq!(capacity, Some(113.0));
    // More connections than the open-file limit.
    let connections: Vec<TcpStream> = (0..400)
        .map(|_| TcpStream::connect(server.c2s).unwrap())
        .collect();
    let rejected =
        "rookery_connections_rejected_total{listener=\"c2s\",reason=\"max_connections\"}";
    server.until_metric(rejected, 287.0).await.unwrap();
    let add = ["user", "add", "alice@localhost", "--password", "one"];
    let output = server.command(&add).unwrap();
    assert!(output.status.success(), "{output:?}");
    drop(connections);
}

/// Reads a setting from the allocator's statistics, with `variable` added to `MALLOC_CONF`.
fn allocator(setting: &str, variable: &str) -> Option<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_rookery"))
        .arg("version")
        .env("MALLOC_CONF", format!("stats_print:true,{variable}"))
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    printed.lines().find_map(|line| {
        let value = line.trim().strip_prefix(&format!("opt.{setting}: "))?;
        value.split(' ').next().map(str::to_owned)
    })
}

#[test]
fn allocator_settings_are_built_in_and_can_be_overridden() {
    let read = |setting, variable| allocator(setting, variable).unwrap();
    assert_eq!(read("dirty_decay_ms", ""), "1000");
    assert_eq!(read("tcache_nslots_small_max", ""), "64");
    assert_eq!(read("background_thread", ""), "true");
    assert_eq!(read("dirty_decay_ms", "dirty_decay_ms:7"), "7");
}
