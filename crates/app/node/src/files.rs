//! Sets up file uploads and their public URLs.

use std::net::SocketAddr;

use rookery_extension::HostUploadSettings;
use rookery_files::{UploadDependencies, UploadManager};
use rookery_lifecycle::Clock;
use rookery_telemetry::MetricRegistry;
use rustix::fs::{Access, access};

use crate::directory::DataDirectory;
use crate::error::NodeError;
use crate::{components, service_names};
use rookery_config::RookeryConfig;

pub(crate) fn uploads_accepted(config: &RookeryConfig) -> bool {
    config.uploads.has_store(config.cluster.listen.is_some())
}

impl DataDirectory {
    /// Whether uploads are stored in a directory that does not exist.
    pub fn lacks_upload_directory(&self, config: &RookeryConfig) -> bool {
        let path = config.uploads.directory.clone();
        let exists = path.unwrap_or_else(|| self.uploads()).try_exists();
        uploads_accepted(config)
            && config.uploads.bucket.name.is_empty()
            && exists.is_ok_and(|it| !it)
    }
}

/// Opens the upload store; `None` if uploads are not accepted.
///
/// # Errors
/// When the store cannot be opened.
pub fn open(
    config: &RookeryConfig,
    directory: &DataDirectory,
    registry: &MetricRegistry,
) -> Result<Option<UploadManager>, NodeError> {
    open_with_secret(config, directory, &directory.secret()?, registry)
}

/// Like [`open`], but signs upload URLs with `secret` instead of the data directory's secret.
///
/// # Errors
/// When the upload store cannot be opened.
pub fn open_with_secret(
    config: &RookeryConfig,
    directory: &DataDirectory,
    secret: &[u8],
    registry: &MetricRegistry,
) -> Result<Option<UploadManager>, NodeError> {
    if !uploads_accepted(config) {
        return Ok(None);
    }
    let uploads = &config.uploads;
    let parts = UploadDependencies {
        default_directory: directory.uploads(),
        secret,
        clock: Clock::system(),
        registry,
    };
    Ok(Some(
        UploadManager::open(uploads, parts)?.with_components(components::upload_quotas(config)),
    ))
}

/// Returns a warning if uploads are enabled but cannot work with this configuration. Chat is not affected.
pub fn warning(config: &RookeryConfig) -> Option<String> {
    problem(config).map(|problem| format!("users cannot upload files: {problem}"))
}

fn problem(config: &RookeryConfig) -> Option<String> {
    let uploads = &config.uploads;
    if !uploads.enabled {
        return None;
    }
    if !uploads_accepted(config) {
        let text = "a cluster needs a place that all nodes share; set uploads.bucket, or uploads.directory with uploads.shared, or \
                    set uploads.enabled = false";
        return Some(text.to_owned());
    }
    if !uploads.bucket.name.is_empty() {
        return rookery_files::check_bucket(&uploads.bucket)
            .err()
            .map(|error| error.to_string());
    }
    let directory = uploads
        .directory
        .as_ref()
        .filter(|directory| directory.exists())?;
    let error = access(directory, Access::WRITE_OK).err()?;
    Some(format!(
        "uploads.directory {} is not writable ({error}); check its owner, its mount options, and ReadWritePaths \
         under systemd",
        directory.display()
    ))
}

/// The upload service's domain for each host that offers uploads.
pub(crate) fn domains(config: &RookeryConfig, hosts: &[String]) -> Vec<String> {
    let mut domains = service_names::domains(config, hosts, None, "upload");
    domains.retain(|domain| host_uploads(config, domain.trim_start_matches("upload.")).is_some());
    domains
}

/// The upload settings of a host; `None` if uploads are not accepted, or there is no public URL for downloads.
pub(crate) fn host_uploads(config: &RookeryConfig, host: &str) -> Option<HostUploadSettings> {
    let url = url(config, host).filter(|_| uploads_accepted(config))?;
    Some(HostUploadSettings {
        max_file_bytes: config.uploads.max_file_bytes,
        url,
    })
}

/// The public URL of the HTTP listener: the configured one, else HTTPS on the host, else plain HTTP if the server
/// is loopback-only.
pub(crate) fn url(config: &RookeryConfig, host: &str) -> Option<String> {
    let http = &config.listener.http;
    if let Some(url) = &http.url {
        return Some(url.trim_end_matches('/').to_owned());
    }
    if let Some(address) = http.tls_address.first() {
        return Some(match address.port() {
            443 => format!("https://{host}"),
            port => format!("https://{host}:{port}"),
        });
    }
    let plain = http.address.iter().find(|it| it.ip().is_loopback());
    plain
        .filter(|_| is_loopback_only(config))
        .map(|address: &SocketAddr| format!("http://{address}"))
}

/// Whether all client listeners are bound to loopback addresses.
pub(crate) fn is_loopback_only(config: &RookeryConfig) -> bool {
    let listener = &config.listener;
    let mut clients = listener.c2s.address.iter().chain(&listener.c2s_tls.address);
    clients.all(|address| address.ip().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(change: impl FnOnce(&mut RookeryConfig)) -> Option<String> {
        let mut config = RookeryConfig::default();
        change(&mut config);
        Some(host_uploads(&config, "a.example")?.url)
    }

    #[test]
    fn files_are_offered_where_others_can_get_them() {
        assert_eq!(of(|_| {}).as_deref(), Some("http://127.0.0.1:5280"));
        let open = |config: &mut RookeryConfig| {
            config.listener.c2s.address = vec!["0.0.0.0:5222".parse().unwrap()];
        };
        assert_eq!(of(open), None);
        let with_tls = of(|config| {
            open(config);
            config.listener.http.tls_address = vec!["0.0.0.0:5443".parse().unwrap()];
        });
        assert_eq!(with_tls.as_deref(), Some("https://a.example:5443"));
        let named = of(|config| {
            open(config);
            config.listener.http.url = Some("https://files.example/x/".to_owned());
        });
        assert_eq!(named.as_deref(), Some("https://files.example/x"));
    }

    #[test]
    fn a_node_of_a_cluster_takes_files_where_the_others_see_them() {
        let cluster = |config: &mut RookeryConfig| {
            config.cluster.listen = Some("127.0.0.1:7000".parse().unwrap());
        };
        assert_eq!(of(cluster), None);
        let with_bucket = of(|config| {
            cluster(config);
            config.uploads.bucket.name = "chat".to_owned();
        });
        assert!(with_bucket.is_some());
    }

    #[test]
    fn a_cluster_without_a_place_for_uploads_is_warned_unless_they_are_off() {
        let mut config = RookeryConfig::default();
        assert_eq!(problem(&config), None);
        config.cluster.listen = Some("127.0.0.1:7000".parse().unwrap());
        assert!(problem(&config).unwrap().contains("set uploads.bucket"));
        config.uploads.enabled = false;
        assert_eq!(problem(&config), None);
    }
}
