//! Notifications to systemd (`Type=notify`): readiness, watchdog and shutdown.

use std::time::Duration;

use rookery_testkit::{Server, ServerOptions, free_address};
use tokio::net::UnixDatagram;
use tokio::time::timeout;

/// Receives the next notification.
async fn notification(socket: &UnixDatagram) -> String {
    let mut message = [0; 4096];
    let received = timeout(Duration::from_secs(30), socket.recv(&mut message)).await;
    let length = received.expect("no notification").unwrap();
    String::from_utf8_lossy(&message[..length])
        .trim()
        .to_owned()
}

#[tokio::test]
async fn systemd_receives_ready_watchdog_and_stopping() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let options = ServerOptions {
        environment: vec![
            ("NOTIFY_SOCKET".to_owned(), path.display().to_string()),
            ("WATCHDOG_USEC".to_owned(), "100000".to_owned()),
        ],
        ..ServerOptions::default()
    };
    let mut server = Server::start(options).await.unwrap();
    assert_eq!(notification(&socket).await, "READY=1");
    for _ in 0..3 {
        assert_eq!(notification(&socket).await, "WATCHDOG=1");
    }
    server.signal("TERM").unwrap();
    while notification(&socket).await != "STOPPING=1" {}
    // Close the notification socket. If it stayed open and unread, it could fill up and block the
    // server.
    drop(socket);
    assert!(server.exited().await.unwrap().success());
}

#[tokio::test]
async fn waiting_for_the_store_reports_status_and_extends_the_start_timeout() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let [redis, listen] = [(); 2].map(|()| free_address().unwrap());
    let options = ServerOptions {
        extra: format!(
            "[store]\nkind = \"redis\"\n[store.redis]\nurls = [\"redis://{redis}\"]\n[cluster]\nlisten = \"{listen}\"\n"
        ),
        environment: vec![("NOTIFY_SOCKET".to_owned(), path.display().to_string())],
        ..ServerOptions::default()
    };
    let reports = async {
        for _ in 0..2 {
            let report = notification(&socket).await;
            assert!(
                report.starts_with("STATUS=waiting for the store"),
                "{report}"
            );
            assert!(
                report.ends_with("\nEXTEND_TIMEOUT_USEC=30000000"),
                "{report}"
            );
        }
    };
    tokio::select! {
        started = Server::start(options) => panic!("the start has ended: {started:?}"),
        () = reports => {}
    }
}
