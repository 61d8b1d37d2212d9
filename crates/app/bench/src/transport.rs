//! The transport of a session: TCP, optionally with TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, DigitallySignedStruct, ProtocolVersion, RootCertStore, SignatureScheme,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::error::BenchError;
use crate::options::{BenchOptions, BenchTransportMode};

/// The TLS client settings. TLS session resumption is off, so that every login performs a full handshake.
#[derive(Clone)]
pub(crate) struct BenchTlsConnector {
    connector: TlsConnector,
    name: ServerName<'static>,
}

/// A benchmark client's TCP or TLS connection.
#[derive(Debug)]
pub(crate) enum BenchTransport {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    /// A placeholder while the socket is being upgraded to TLS, or after it was dropped.
    Disconnected,
}

/// Accepts any certificate, for `--insecure`. Handshake signatures are still verified.
#[derive(Debug)]
struct AcceptAnyCertificate(Arc<CryptoProvider>);

// === impl BenchTlsConnector ===

impl BenchTlsConnector {
    pub(crate) fn new(options: &BenchOptions) -> Result<Self, BenchError> {
        let bad = |error: &dyn std::fmt::Display| BenchError::Tls(error.to_string());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| bad(&error))?;
        let mut config = if options.insecure {
            let anybody = Arc::new(AcceptAnyCertificate(provider));
            let builder = builder
                .dangerous()
                .with_custom_certificate_verifier(anybody);
            builder.with_no_client_auth()
        } else {
            let roots = authorities(options.ca.as_deref())?;
            builder.with_root_certificates(roots).with_no_client_auth()
        };
        config.resumption = Resumption::disabled();
        if options.mode == BenchTransportMode::Tls {
            // Direct TLS uses the ALPN protocol `xmpp-client` (XEP-0368 §3).
            config.alpn_protocols = vec![b"xmpp-client".to_vec()];
        }
        let name = ServerName::try_from(options.domain.clone()).map_err(|error| bad(&error))?;
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Self { connector, name })
    }

    /// Performs the TLS handshake on a plain connection.
    pub(crate) async fn secure(&self, transport: BenchTransport) -> io::Result<BenchTransport> {
        let BenchTransport::Plain(socket) = transport else {
            return Ok(transport);
        };
        let stream = self.connector.connect(self.name.clone(), socket).await?;
        Ok(BenchTransport::Tls(Box::new(stream)))
    }
}

/// The trusted CAs: those in `file`, or else the system's.
fn authorities(file: Option<&str>) -> Result<RootCertStore, BenchError> {
    let mut roots = RootCertStore::empty();
    let Some(file) = file else {
        // Skip unparsable system certificates; the rest are still usable.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            let missing = "this system has no trusted CA certificates; give a file with --ca";
            return Err(BenchError::Tls(missing.to_owned()));
        }
        return Ok(roots);
    };
    let bad = |error: &dyn std::fmt::Display| BenchError::Tls(format!("{file}: {error}"));
    for certificate in CertificateDer::pem_file_iter(file).map_err(|error| bad(&error))? {
        let certificate = certificate.map_err(|error| bad(&error))?;
        roots.add(certificate).map_err(|error| bad(&error))?;
    }
    Ok(roots)
}

impl std::fmt::Debug for BenchTlsConnector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BenchTlsConnector")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

// === impl BenchTransport ===

impl BenchTransport {
    pub(crate) async fn connect(server: SocketAddr, source: Option<IpAddr>) -> io::Result<Self> {
        let socket = match server {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        if let Some(source) = source {
            socket.bind((source, 0).into())?;
        }
        let stream = socket.connect(server).await?;
        stream.set_nodelay(true)?;
        Ok(Self::Plain(stream))
    }

    /// The negotiated TLS version; `None` without TLS.
    pub(crate) fn tls_version(&self) -> Option<&'static str> {
        let Self::Tls(stream) = self else {
            return None;
        };
        match stream.get_ref().1.protocol_version()? {
            ProtocolVersion::TLSv1_3 => Some("TLS 1.3"),
            _ => Some("TLS 1.2"),
        }
    }

    /// The `tls-exporter` channel binding (RFC 9266 §2).
    pub(crate) fn exporter(&self) -> Option<[u8; 32]> {
        let Self::Tls(stream) = self else {
            return None;
        };
        let label = b"EXPORTER-Channel-Binding";
        let (_, connection) = stream.get_ref();
        connection
            .export_keying_material([0; 32], label, Some(b""))
            .ok()
    }
}

impl AsyncRead for BenchTransport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(cx, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Disconnected => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl AsyncWrite for BenchTransport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Disconnected => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::Disconnected => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Disconnected => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

// === impl AcceptAnyCertificate ===

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(
            message,
            cert,
            dss,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            cert,
            dss,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
