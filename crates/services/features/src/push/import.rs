//! Converts another server's push registrations. They belong to no session until their client enables them again.

use std::error::Error;

use rookery_import_stream::parse_xml;
use rookery_stanza::Jid;
use rookery_storage::AccountRecordWrite;
use rookery_storage::record::VersionedRecord as _;

use super::services::{EnabledPushServices, PushDevice, PushServiceAddress};
use crate::migration::AccountImport;

/// A valid registration.
pub(crate) struct Registration(PushServiceAddress, PushDevice);

/// Parses a registration. Its options stay as the push service has got them so far.
pub(crate) fn registration(
    service: &str,
    node: Option<String>,
    options: Option<String>,
    time: u64,
) -> Result<Registration, Box<dyn Error>> {
    let target = PushServiceAddress {
        jid: Jid::parse(service)?,
        node: node.unwrap_or_default(),
    };
    let options = options
        .as_deref()
        .filter(|it| !it.is_empty())
        .map(parse_xml)
        .transpose()?;
    let device = PushDevice {
        options,
        enabled: Some(time),
        ..PushDevice::default()
    };
    // Stored options are parsed with tighter limits, and an unreadable record would lock the account.
    Ok(Registration(
        target,
        PushDevice::from_record(&device.to_record())?,
    ))
}

/// Builds the records. Of several registrations of one node, the newest counts.
pub(crate) fn writes(
    import: &mut AccountImport<'_>,
    mut all: Vec<Registration>,
) -> Vec<AccountRecordWrite> {
    let (limits, mut services) = (&import.features.push, EnabledPushServices::default());
    all.sort_by_key(|Registration(_, device)| device.enabled);
    for Registration(target, device) in all {
        services.enable(target, device);
    }
    let writes: Vec<_> = services
        .iter()
        .map(|(target, device)| target.enable(device))
        .collect();
    for write in &writes {
        import.check_limit(
            "features.push.max_options_bytes",
            limits.max_options_bytes,
            super::size(write),
            "bytes",
        );
    }
    import.check_limit(
        "features.push.max_services",
        limits.max_services,
        writes.len(),
        "push registrations",
    );
    import.report.count("push registrations", writes.len());
    writes
}
