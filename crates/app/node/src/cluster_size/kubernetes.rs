//! Reads a StatefulSet's number of pods from the Kubernetes API.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use rookery_tls::ServerNameCheck;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(4);
const CREDENTIALS: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The `scale` subresource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scale {
    pub(super) wanted: u64,
    /// Includes the pods that are starting or stopping.
    pub(super) existing: u64,
}

/// Asks the API server of the pod's cluster for the resource at `path`. Both credentials rotate, so it reads them each time.
pub(super) async fn read_scale(path: &str) -> Result<Scale, Box<dyn Error + Send + Sync>> {
    let (tls, token) = tokio::task::spawn_blocking(|| {
        let [ca, token] = ["ca.crt", "token"].map(|it| Path::new(CREDENTIALS).join(it));
        let tls = rookery_tls::libpq_client_config(Some(&ca), None, ServerNameCheck::Required);
        (tls, std::fs::read_to_string(token))
    })
    .await?;
    #[expect(
        clippy::disallowed_methods,
        reason = "Kubernetes sets these, and they are no settings"
    )]
    let variable = |name| std::env::var(name).map_err(|_| format!("{name} is not set"));
    let (host, port) = (
        variable("KUBERNETES_SERVICE_HOST")?,
        variable("KUBERNETES_SERVICE_PORT")?,
    );
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls?)
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .http1_only()
        .timeout(TIMEOUT)
        .build()?;
    let request = client.get(format!("https://{host}:{port}{path}"));
    let response = request.bearer_auth(token?.trim()).send().await?;
    let body = response.error_for_status()?.bytes().await?;
    Ok(parse(&body).ok_or("the answer is no Scale")?)
}

/// Kubernetes omits a number that is 0.
fn parse(body: &[u8]) -> Option<Scale> {
    let scale: Value = serde_json::from_slice(body).ok()?;
    let number = |path| scale.pointer(path).map_or(Some(0), Value::as_u64);
    (scale.get("kind")? == "Scale").then_some(Scale {
        wanted: number("/spec/replicas")?,
        existing: number("/status/replicas")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_scale_gives_a_size() {
        let parse = |text: &str| parse(text.as_bytes()).map(|it| (it.wanted, it.existing));
        let scale = r#"{"kind": "Scale", "spec": {"replicas": 3}, "status": {"replicas": 4}}"#;
        assert_eq!(parse(scale), Some((3, 4)));
        assert_eq!(
            parse(r#"{"kind": "Scale", "spec": {}, "status": {"replicas": 1}}"#),
            Some((0, 1))
        );
        for other in [
            r#"{"kind": "Status"}"#,
            r#"{"kind": "Scale", "spec": {"replicas": -1}}"#,
            "<html>",
        ] {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
