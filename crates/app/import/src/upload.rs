//! Checks and copies uploaded files.

use std::collections::HashSet;

use rookery_config::RookeryConfig;
use rookery_files::{ImportedFile, OldUrl, UploadManager, longest_retention};
use rookery_import_stream::{Excess, Placed, Report, Upload};
use rookery_stanza::BareJid;
use rookery_storage::{AccountRecordWrite, StoreError};

const DAY_MILLIS: u64 = 24 * 60 * 60 * 1000;

/// Counts an owner's uploads, and returns those to import: all that have not expired, if the server stores files.
pub(crate) fn check(
    owner: &BareJid,
    uploads: Vec<Placed<'_, Upload>>,
    config: &RookeryConfig,
    now: u64,
    report: &mut Report,
) -> Vec<Upload> {
    let (settings, mut kept, mut seen) = (&config.uploads, Vec::new(), HashSet::new());
    let of_hosts = config.host.iter().map(|it| it.archive_max_age_days);
    let archives = of_hosts.map(|it| it.unwrap_or(config.archive.max_age_days));
    let archives = archives.chain([config.muc.archive_max_age_days]);
    let max_days = (settings.max_age_days).unwrap_or_else(|| longest_retention(archives));
    let one_file = |needed| Excess {
        unit: "files",
        count: 1,
        needed,
        example: owner.to_string(),
        ..Excess::default()
    };
    for Placed { place, mut data } in uploads {
        if data.time == 0 || data.time > now {
            data.time = now;
        }
        let days = (now - data.time) / DAY_MILLIS + 1;
        let Some(url) = OldUrl::parse(&data.url_path) else {
            report.damaged(place, format_args!("{owner}: an upload has an invalid URL"));
            continue;
        };
        if !seen.insert(url) {
            report.lost("uploads with the URL of another one", 1, owner);
        } else if !settings.enabled {
            report.exceeded("uploads.enabled", one_file(1));
        } else if !settings.has_store(config.cluster.listen.is_some()) {
            report.exceeded("uploads.bucket or uploads.directory", one_file(1));
        } else if max_days > 0 && days > u64::from(max_days) {
            report.exceeded("uploads.max_age_days", one_file(days));
        } else {
            kept.push(data);
        }
    }
    let bytes = kept.iter().map(|it| it.size).fold(0, u64::saturating_add);
    if owner.local().is_some() && bytes > settings.bytes_per_account {
        let excess = Excess {
            unit: "bytes",
            count: bytes - settings.bytes_per_account,
            ..one_file(bytes)
        };
        report.exceeded("uploads.bytes_per_account", excess);
    }
    report.count("uploads", kept.len());
    kept
}

/// Makes `uploads` the owner's imported files. Returns the owner's records for their old URLs, one for each file.
pub(crate) async fn write(
    files: &UploadManager,
    owner: &BareJid,
    uploads: Vec<Upload>,
    report: &mut Report,
) -> Result<Vec<AccountRecordWrite>, StoreError> {
    let convert = |it: Upload| {
        Some(ImportedFile {
            url: OldUrl::parse(&it.url_path)?,
            path: it.file,
            size: it.size,
            uploaded: it.time / 1000,
        })
    };
    let wanted = uploads.into_iter().filter_map(convert).collect();
    let imported = files.import(owner, wanted).await?;
    for (path, error) in imported.unreadable {
        report.damaged(
            path.display(),
            format_args!("{owner}: cannot read the upload: {error}"),
        );
    }
    Ok(imported.records)
}

#[cfg(test)]
mod tests {
    use rookery_import_stream::Place;

    use super::*;

    #[test]
    fn expired_files_are_left_out_and_files_over_the_quota_are_kept() {
        let (mut config, mut report) = (RookeryConfig::default(), Report::default());
        (
            config.uploads.max_age_days,
            config.uploads.bytes_per_account,
        ) = (Some(10), 15);
        let uploads = [0, 90, 91].map(|day| Placed {
            place: Place::default(),
            data: Upload {
                url_path: format!("slot{day}/a"),
                size: 10,
                time: day * DAY_MILLIS,
                ..Upload::default()
            },
        });
        let (owner, now) = (BareJid::from_prepared("a@localhost"), 100 * DAY_MILLIS);
        assert_eq!(
            check(&owner, uploads.to_vec(), &config, now, &mut report).len(),
            2
        );
        assert_eq!(report.limits["uploads.max_age_days"].needed, 11);
        assert_eq!(report.limits["uploads.bytes_per_account"].needed, 20);
        config.uploads.enabled = false;
        assert_eq!(
            check(&owner, uploads.to_vec(), &config, now, &mut report),
            []
        );
        assert_eq!(report.limits["uploads.enabled"].count, 3);
    }
}
