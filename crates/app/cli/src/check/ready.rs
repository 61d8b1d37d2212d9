//! `rookery check ready`: queries the running server's `/readyz`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use super::super::exit::CliError;
use super::metrics::{client, request_failure};
use rookery_config::RookeryConfig;

/// Queries `/readyz` at the configured `[listener.ops]` address.
pub(super) async fn check(config: &RookeryConfig) -> Result<String, CliError> {
    let Some(address) = config.listener.ops.address.first() else {
        let text = "listener.ops.address: no address is configured, so readiness cannot be checked";
        return Err(CliError::Usage(text.to_owned()));
    };
    let url = format!("http://{}/readyz", reachable(*address));
    let answer = async {
        let answer = client()?.get(url).send().await?;
        Ok::<_, reqwest::Error>((answer.status().is_success(), answer.text().await?))
    };
    let (is_ready, text) = answer.await.map_err(|error| request_failure(&error))?;
    let text = text.lines().collect::<Vec<_>>().join(", ");
    if is_ready {
        Ok(text)
    } else {
        Err(CliError::Failed(text))
    }
}

/// Replaces a wildcard listen address with loopback.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_listens_everywhere_is_asked_on_loopback() {
        for (listens, reached) in [
            ("0.0.0.0:9091", "127.0.0.1:9091"),
            ("[::]:9091", "[::1]:9091"),
            ("192.0.2.1:9091", "192.0.2.1:9091"),
        ] {
            let address = listens.parse().unwrap();
            assert_eq!(reachable(address).to_string(), reached);
        }
    }
}
