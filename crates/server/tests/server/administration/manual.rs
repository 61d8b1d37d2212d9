//! Runs the commands of the manual's administration pages.

use std::path::Path;
use std::process::Command;

use rookery_testkit::{Server, TestCertificateAuthority};

use super::fixture::{options, run, token};
use super::hosts::certificate_files;

const PAGES: [&str; 6] = [
    "groups.md",
    "administration.md",
    "cannot-log-in.md",
    "abuse.md",
    "backend.md",
    "many-domains.md",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "interop tier"]
async fn every_command_on_the_pages_succeeds() {
    let server = Server::start(options()).await.unwrap();
    for user in ["alice", "bob", "mallory"] {
        run(
            &server,
            &format!("user add {user}@example.org --password correct-horse"),
        );
    }
    run(
        &server,
        "room create lobby@conference.example.org --owner alice@example.org",
    );
    run(&server, "host add old.example");
    run(&server, "user add eve@old.example --password correct-horse");
    run(
        &server,
        "room create den@conference.old.example --owner alice@example.org",
    );
    let authority = TestCertificateAuthority::new("CA").unwrap();
    certificate_files(&server, &authority, "shop.example");
    let binaries = Path::new(env!("CARGO_BIN_EXE_rookery")).parent().unwrap();
    for page in PAGES {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../docs/operations")
            .join(page);
        let text = std::fs::read_to_string(path).unwrap();
        let blocks: Vec<_> = text
            .split("```sh\n")
            .skip(1)
            .filter_map(|it| it.split("```").next())
            .collect();
        assert!(!blocks.is_empty(), "{page}");
        let script = blocks
            .concat()
            .replace("127.0.0.1:9091", &server.ops.to_string());
        let output = Command::new("bash")
            .args([
                "-o",
                "pipefail",
                "-exc",
                &format!("PATH=$BINARIES:$PATH\n{script}"),
            ])
            .current_dir(server.directory())
            .env("BINARIES", binaries)
            .env("TOKEN", token("admin"))
            .env("no_proxy", "*")
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{page}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    // The page's commands have erased the removed host's data.
    run(&server, "host add old.example");
    for (list, field) in [("user list", "users"), ("room list", "rooms")] {
        assert_eq!(
            run(&server, &format!("{list} old.example"))[field],
            serde_json::json!([])
        );
    }
}
