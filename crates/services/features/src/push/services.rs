//! The push services that an account has enabled, with their publish options (XEP-0357 §5, §6).

use std::collections::BTreeMap;

use rookery_auth::PushRegistration;
use rookery_extension::{AccountData, AccountView};
use rookery_stanza::{ClientId, Jid};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};
use rookery_xml::{Element, StreamNamespaces, XmlLimits};

/// The store's record kind for push services. There is one record per service, named by its address and node.
const KIND: &str = PushRegistration::KIND;

/// Identifies a push service by address and node, which are unique within an account (§5).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PushServiceAddress {
    /// The JID of the push service.
    pub(super) jid: Jid,
    /// The pubsub node at the push service; empty if the client named none.
    pub(super) node: String,
}

/// The options form, if any, that the client wants sent with each notification.
pub(super) type PushPublishOptions = Option<Element>;

/// The push services that one account has enabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EnabledPushServices {
    enabled: BTreeMap<PushServiceAddress, PushDevice>,
}

/// The client device that enabled a push service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PushDevice {
    pub(super) options: PushPublishOptions,
    /// The resource of the session that enabled the service; empty in records that older versions wrote.
    pub(super) resource: String,
    pub(super) client: Option<ClientId>,
    pub(super) credential_version: Option<u64>,
    /// When the service was last enabled, in Unix milliseconds.
    pub(super) enabled: Option<u64>,
}

// === impl PushServiceAddress ===

impl PushServiceAddress {
    /// The key of this service's stored record: its JID and node, separated by a newline, which a
    /// JID cannot contain.
    fn name(&self) -> String {
        format!("{}\n{}", self.jid, self.node)
    }

    /// Identifies the service's device, by FNV-1a. Stored records contain it.
    pub(super) fn key(&self) -> u64 {
        let add = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let name = self
            .jid
            .as_str()
            .bytes()
            .chain([b'\n'])
            .chain(self.node.bytes());
        name.fold(0xcbf2_9ce4_8422_2325, add)
    }

    fn read(name: &str) -> Option<Self> {
        let (jid, node) = name.split_once('\n')?;
        Some(Self {
            jid: Jid::parse(jid).ok()?,
            node: node.to_owned(),
        })
    }

    /// Builds the write that enables the service.
    pub(super) fn enable(&self, device: &PushDevice) -> AccountRecordWrite {
        PushRegistration::write(self.name(), device.to_record())
    }

    /// Builds the write that disables the service.
    pub(super) fn disable(&self) -> AccountRecordWrite {
        AccountRecordWrite::Remove {
            kind: KIND,
            name: self.name(),
        }
    }
}

// === impl EnabledPushServices ===

impl EnabledPushServices {
    /// Disables the services that were enabled longest ago, until `keep` are left. Returns the writes for that.
    pub(super) fn evict(&mut self, keep: usize) -> Vec<AccountRecordWrite> {
        let mut by_age: Vec<_> = std::mem::take(&mut self.enabled).into_iter().collect();
        by_age.sort_by_key(|(_, device)| device.enabled);
        self.enabled
            .extend(by_age.split_off(by_age.len().saturating_sub(keep)));
        by_age.iter().map(|(target, _)| target.disable()).collect()
    }

    /// Iterates over the services and their devices.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&PushServiceAddress, &PushDevice)> {
        self.enabled.iter()
    }

    pub(super) fn contains(&self, target: &PushServiceAddress) -> bool {
        self.enabled.contains_key(target)
    }

    /// Enables a service, or updates its options (§5).
    pub(super) fn enable(&mut self, target: PushServiceAddress, device: PushDevice) {
        self.enabled.insert(target, device);
    }

    /// Disables a service.
    pub(super) fn disable(&mut self, target: &PushServiceAddress) {
        self.enabled.remove(target);
    }

    /// Returns the enabled push services that have this JID and, if given, this pubsub node (§6).
    pub(super) fn of(&self, jid: &Jid, node: Option<&str>) -> Vec<PushServiceAddress> {
        let is_meant = |target: &&PushServiceAddress| {
            target.jid == *jid && node.is_none_or(|node| target.node == node)
        };
        self.enabled.keys().filter(is_meant).cloned().collect()
    }

    /// Returns `Some(self)` if at least one push service is enabled, or else `None`.
    pub(super) fn or_none(self) -> Option<Self> {
        (!self.enabled.is_empty()).then_some(self)
    }
}

impl AccountData for EnabledPushServices {
    const KIND: &'static str = KIND;

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let mut services = Self::default();
        for datum in records {
            let target = PushServiceAddress::read(&datum.name)
                .ok_or_else(|| StoreError::Corrupt("invalid push service JID".to_owned()))?;
            services.enable(target, PushDevice::from_record(&datum.value)?);
        }
        Ok(services.or_none())
    }
}

// === impl PushDevice ===

impl PushDevice {
    /// Whether `session` belongs to this device, that is, has the resource that the device used
    /// when it enabled push.
    pub(super) fn has_session(&self, session: &Jid) -> bool {
        session.resource() == Some(&self.resource)
    }

    /// Whether the registration is neither revoked nor suspended by a ban.
    pub(super) fn is_allowed(&self, account: AccountView<'_>) -> bool {
        account
            .access
            .allows(self.credential_version, self.client, account.now)
    }
}

impl VersionedRecord for PushDevice {
    const NAME: &'static str = PushRegistration::NAME;
    const VERSION: u32 = PushRegistration::VERSION;

    fn encode_body(&self) -> Vec<u8> {
        let stored = PushRegistration {
            options: self.options.as_ref().map(|form| form.to_bytes("").to_vec()),
            resource: self.resource.clone(),
            client: self.client.map_or_else(Vec::new, |it| it.bytes().to_vec()),
            credential_version: self.credential_version,
            enabled: self.enabled,
        };
        stored.encode_body()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let stored = PushRegistration::decode_body(body)?;
        let parse = |xml: Vec<u8>| {
            Element::parse(&xml, &StreamNamespaces::default(), &XmlLimits::default())
                .map_err(|_| RecordDecodeError::Field("the publish options are not valid XML"))
        };
        Ok(Self {
            client: stored.client_id(),
            options: stored.options.map(parse).transpose()?,
            resource: stored.resource,
            credential_version: stored.credential_version,
            enabled: stored.enabled,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(node: &str) -> PushServiceAddress {
        PushServiceAddress {
            jid: Jid::parse("push.example.net").unwrap(),
            node: node.to_owned(),
        }
    }

    fn device(options: Option<Element>) -> PushDevice {
        let resource = "phone".to_owned();
        PushDevice {
            options,
            resource,
            client: Some(ClientId::new([3; 16])),
            credential_version: Some(7),
            enabled: Some(9),
        }
    }

    #[test]
    fn a_push_registration_round_trips() {
        let options = Some(Element::new("x", "jabber:x:data").with_attribute("type", "submit"));
        for (target, options) in [(target("a b"), options), (target(""), None)] {
            let device = device(options);
            let AccountRecordWrite::Put {
                kind, name, value, ..
            } = target.enable(&device)
            else {
                panic!("a record")
            };
            let datum = AccountRecord {
                kind: kind.to_owned(),
                name,
                value,
            };
            let read = EnabledPushServices::read(&[datum]).unwrap().unwrap();
            assert_eq!(read.iter().next(), Some((&target, &device)));
        }
    }

    #[test]
    fn the_services_that_were_enabled_longest_ago_are_evicted() {
        let mut services = EnabledPushServices::default();
        for (node, enabled) in [("a", Some(3)), ("b", Some(2)), ("c", None)] {
            services.enable(
                target(node),
                PushDevice {
                    enabled,
                    ..device(None)
                },
            );
        }
        assert_eq!(
            services.evict(1),
            [target("c").disable(), target("b").disable()]
        );
        assert_eq!(services.of(&target("").jid, None), [target("a")]);
    }

    #[test]
    fn a_lookup_matches_one_node_or_all_nodes_of_a_service_by_s6() {
        let mut services = EnabledPushServices::default();
        for node in ["a", "b"] {
            services.enable(target(node), device(None));
        }
        let jid = target("").jid;
        assert_eq!(services.of(&jid, None).len(), 2);
        assert_eq!(services.of(&jid, Some("b")), [target("b")]);
        assert!(services.of(&jid, Some("c")).is_empty());
    }
}
