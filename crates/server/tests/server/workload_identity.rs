//! Tests that an upload bucket without an access key uses the platform's workload identity.

use std::time::Duration;

use rookery_testkit::{Server, ServerOptions};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::time::timeout;

fn options(service: &TcpListener, environment: &[(&str, &str)]) -> ServerOptions {
    let endpoint = service.local_addr().unwrap();
    let variable = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    ServerOptions {
        extra: format!("[uploads.bucket]\nname = \"chat\"\nendpoint = \"http://{endpoint}\"\n"),
        environment: environment.iter().map(variable).collect(),
        ..ServerOptions::default()
    }
}

/// Answers the next HTTP request with this body, and returns the request's head in lower case.
async fn answer(service: &TcpListener, body: &str) -> String {
    let accepted = timeout(Duration::from_secs(30), service.accept()).await;
    let mut socket = BufReader::new(accepted.unwrap().unwrap().0);
    let mut head = String::new();
    while socket.read_line(&mut head).await.unwrap() > "\r\n".len() {}
    let length = body.len();
    let response =
        format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    socket.write_all(response.as_bytes()).await.unwrap();
    head.to_lowercase()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_signed_with_the_temporary_credentials_of_the_pod() {
    let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "pod-token").unwrap();
    let agent = format!("http://{}/credentials", service.local_addr().unwrap());
    let environment = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*agent),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            token.path().to_str().unwrap(),
        ),
    ];
    let _server = Server::start(options(&service, &environment))
        .await
        .unwrap();
    let credentials = r#"{"AccessKeyId":"temporary","SecretAccessKey":"s","Token":"session","Expiration":"2999-01-01T00:00:00Z"}"#;
    let request = answer(&service, credentials).await;
    assert!(request.contains("authorization: pod-token"), "{request}");
    // The sweep of expired files lists the bucket.
    let request = answer(&service, "<ListBucketResult/>").await;
    assert!(request.starts_with("get /chat?"), "{request}");
    assert!(request.contains("credential=temporary/"), "{request}");
    assert!(
        request.contains("x-amz-security-token: session"),
        "{request}"
    );
}

#[tokio::test]
async fn a_bucket_without_any_credentials_is_a_configuration_error() {
    let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let refused = Server::start(options(&service, &[]))
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("exit status: 2"), "{refused}");
    assert!(refused.contains("no workload identity"), "{refused}");
}
