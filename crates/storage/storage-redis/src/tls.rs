//! Loads the CA file, client certificate and key for TLS to Redis. They are read again for each connection.

use std::path::Path;

use redis::{Client, ClientTlsConfig, ConnectionInfo, RedisError, TlsCertificates};

use rookery_tls::{PemBlockKind, clean_pem};

use crate::config::RedisTlsConfig;
use crate::connect::{RedisOpenError, file};

/// Reads the CA file and the client certificate and key.
pub(crate) async fn certificates(tls: &RedisTlsConfig) -> Result<TlsCertificates, RedisOpenError> {
    let root_cert = match &tls.ca {
        Some(path) => Some(pem("tls.ca", path, PemBlockKind::Certificate).await?),
        None => None,
    };
    let client_tls = match (&tls.certificate, &tls.key) {
        (Some(certificate), Some(key)) => Some(ClientTlsConfig {
            client_cert: pem("tls.certificate", certificate, PemBlockKind::Certificate).await?,
            client_key: pem("tls.key", key, PemBlockKind::Key).await?,
        }),
        _ => None,
    };
    Ok(TlsCertificates {
        client_tls,
        root_cert,
    })
}

/// Reads a PEM file, and tolerates the formatting changes that text editors make.
async fn pem(
    key: &'static str,
    path: &Path,
    wanted: PemBlockKind,
) -> Result<Vec<u8>, RedisOpenError> {
    let bytes = file(key, path).await?;
    let pem = clean_pem(path, &bytes, wanted).map_err(|_| RedisOpenError::File {
        key,
        path: path.to_owned(),
        what: must_have(wanted).to_owned(),
    })?;
    Ok(pem.as_bytes().to_vec())
}

fn must_have(wanted: PemBlockKind) -> &'static str {
    match wanted {
        PemBlockKind::Key => "must have a key in PEM, without a passphrase",
        _ => "must have certificates in PEM",
    }
}

/// Creates the `redis` crate's client for a TLS server.
pub(crate) fn client(
    to: ConnectionInfo,
    certificates: TlsCertificates,
    tls: &RedisTlsConfig,
) -> Result<Client, RedisOpenError> {
    Client::build_with_tls(to, certificates).map_err(|error| unusable(tls, &error))
}

/// Builds the error that names the unusable TLS file. Omits the `redis` crate's message, which may quote part of the
/// private key.
fn unusable(tls: &RedisTlsConfig, error: &RedisError) -> RedisOpenError {
    let said = error.to_string();
    let (key, path, wanted) = if said.contains("private key") {
        ("tls.key", &tls.key, PemBlockKind::Key)
    } else if said.contains("client certificate") {
        (
            "tls.certificate",
            &tls.certificate,
            PemBlockKind::Certificate,
        )
    } else {
        ("tls.ca", &tls.ca, PemBlockKind::Certificate)
    };
    RedisOpenError::File {
        key,
        path: path.clone().unwrap_or_default(),
        what: must_have(wanted).to_owned(),
    }
}
