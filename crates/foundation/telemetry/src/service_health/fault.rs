//! The services that users notice, and the faults that degrade them.

use crate::labels::{MetricLabel as _, MetricLabelSet};

crate::label! {
    /// A function of the server that users notice.
    pub enum Service("service") {
        /// New client connections, up to TLS.
        Handshakes = "handshakes",
        /// Authentication.
        Logins = "logins",
        /// One-to-one messages.
        Messages = "messages",
        /// Multi-user chat.
        Rooms = "rooms",
        /// File uploads and downloads.
        Uploads = "uploads",
        /// Streams to other servers.
        Federation = "federation",
        /// Push notifications.
        Push = "push",
        /// The provider's webhooks.
        Webhooks = "webhooks",
        /// Directories of external accounts.
        Directories = "directories",
        /// External components.
        Components = "components",
        /// Backups.
        Backups = "backups",
        /// Block lists and forbidden phrases.
        SpamLists = "spam_lists",
    }
}

macro_rules! faults {
    ($($name:ident = $service:ident, $cause:literal, $text:literal;)+) => {
        /// A cause of a degraded [`Service`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Fault { $(#[doc = $text] $name),+ }

        impl Fault {
            pub(super) const ALL: &'static [Self] = &[$(Self::$name),+];

            /// The service that is degraded.
            pub fn service(self) -> Service {
                match self { $(Self::$name => Service::$service),+ }
            }

            /// The value of the label `cause`.
            pub fn cause(self) -> &'static str {
                match self { $(Self::$name => $cause),+ }
            }

            /// The cause as a clause.
            pub fn text(self) -> &'static str {
                match self { $(Self::$name => $text),+ }
            }
        }
    };
}

faults! {
    CertificateRejected = Handshakes, "certificate_rejected", "clients reject the certificate";
    CertificateInvalid = Handshakes, "certificate_invalid", "a certificate is not valid for its host";
    AtCapacity = Handshakes, "at_capacity", "the node refuses connections at one of its limits";
    AddressLimit = Handshakes, "address_limit", "an address that several users share is at a connection limit";
    LoginStore = Logins, "store", "the store fails";
    LoginError = Logins, "server_error", "the node cannot check passwords in time, or a directory fails";
    AddressBlocked = Logins, "address_blocked", "an address that several users share is blocked for failed logins";
    MessageStore = Messages, "store", "the store fails or is slow";
    RoomStore = Rooms, "store", "the store fails";
    FileWrites = Uploads, "writes", "files cannot be stored";
    FileReads = Uploads, "reads", "files cannot be read";
    FilesLost = Uploads, "lost", "files are missing";
    Dns = Federation, "dns", "DNS lookups fail";
    Unreachable = Federation, "unreachable", "no stream to another server can be opened";
    PushService = Push, "service", "a push service refuses notifications or does not answer";
    WebhookEvents = Webhooks, "events", "the webhook service does not accept events";
    WebhookChecks = Webhooks, "checks", "the webhook service does not answer checks";
    WebhookRequests = Webhooks, "requests", "the webhook service does not answer apps' requests";
    Directory = Directories, "unavailable", "a directory is unavailable";
    Component = Components, "not_connected", "a component is not connected";
    Backup = Backups, "too_old", "the last backup is too old";
    ListNotLoaded = SpamLists, "not_loaded", "a block list is not loaded";
    ListStale = SpamLists, "stale", "a block list or the phrase file cannot be updated";
}

impl Fault {
    /// The percentage of failed attempts from which the service is degraded.
    pub(super) fn threshold(self) -> usize {
        match self.service() {
            // Many servers in users' rosters have gone for good.
            Service::Federation => 90,
            _ => 25,
        }
    }
}

impl MetricLabelSet for Fault {
    const NAMES: &'static [&'static str] = &["service", "cause"];

    fn all() -> Vec<Self> {
        Self::ALL.to_vec()
    }

    fn values(self) -> Vec<&'static str> {
        vec![self.service().value(), self.cause()]
    }

    fn index(self) -> usize {
        self as usize
    }
}
