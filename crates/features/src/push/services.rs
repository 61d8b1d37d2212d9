//! The push services that an account has enabled, and what is published to each (§5, §6).

use std::collections::BTreeMap;

use prost::Message;
use rookery_extension::{AccountData, AccountView};
use rookery_stanza::Jid;
use rookery_storage::record::{Record, RecordError};
use rookery_storage::{DataWrite, Datum, StoreError};
use rookery_xml::{Element, Limits, StreamNamespaces};

/// The kind of the records: one for each service, named by its address and node.
const KIND: &str = "push";

/// Names a service: no two of an account have the same address and node (§5).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    /// The service.
    pub(super) jid: Jid,
    /// Its node; empty for none.
    pub(super) node: String,
}

/// The form with the options that its client wants published with each notification, if any.
pub(super) type PublishOptions = Option<Element>;

/// The services of one account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Services {
    enabled: BTreeMap<Target, Device>,
}

/// The client that enabled a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Device {
    pub(super) options: PublishOptions,
    /// The resource of its session at that time; empty in records of older versions.
    pub(super) resource: String,
}

#[derive(Clone, PartialEq, Message)]
struct EnabledMessage {
    #[prost(bytes = "vec", optional, tag = "1")]
    options: Option<Vec<u8>>,
    #[prost(string, tag = "2")]
    resource: String,
}

// === impl Target ===

impl Target {
    /// The name of its record. An address has no line end.
    fn name(&self) -> String {
        format!("{}\n{}", self.jid, self.node)
    }

    fn read(name: &str) -> Option<Self> {
        let (jid, node) = name.split_once('\n')?;
        Some(Self {
            jid: Jid::parse(jid).ok()?,
            node: node.to_owned(),
        })
    }

    /// The write that enables it.
    pub(super) fn enable(&self, device: &Device) -> DataWrite {
        DataWrite::Put {
            kind: KIND,
            name: self.name(),
            value: device.to_record(),
            terms: Vec::new(),
        }
    }

    /// The write that disables it.
    pub(super) fn disable(&self) -> DataWrite {
        DataWrite::Remove {
            kind: KIND,
            name: self.name(),
        }
    }
}

// === impl Services ===

impl Services {
    pub(super) fn len(&self) -> usize {
        self.enabled.len()
    }

    /// All of them, with their devices.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Target, &Device)> {
        self.enabled.iter()
    }

    pub(super) fn contains(&self, target: &Target) -> bool {
        self.enabled.contains_key(target)
    }

    /// Enables one, or changes its options (§5).
    pub(super) fn enable(&mut self, target: Target, device: Device) {
        self.enabled.insert(target, device);
    }

    /// Disables one.
    pub(super) fn disable(&mut self, target: &Target) {
        self.enabled.remove(target);
    }

    /// Those of a service; with a node, the one that has it (§6).
    pub(super) fn of(&self, jid: &Jid, node: Option<&str>) -> Vec<Target> {
        let is_meant =
            |target: &&Target| target.jid == *jid && node.is_none_or(|node| target.node == node);
        self.enabled.keys().filter(is_meant).cloned().collect()
    }

    /// Itself, if there is one.
    pub(super) fn or_none(self) -> Option<Self> {
        (!self.enabled.is_empty()).then_some(self)
    }
}

impl AccountData for Services {
    const KIND: &'static str = KIND;

    fn read(records: &[Datum]) -> Result<Option<Self>, StoreError> {
        let mut services = Self::default();
        for datum in records {
            let target = Target::read(&datum.name)
                .ok_or_else(|| StoreError::Corrupt("a push service has no address".to_owned()))?;
            services.enable(target, Device::from_record(&datum.value)?);
        }
        Ok(services.or_none())
    }
}

// === impl Device ===

impl Device {
    /// Whether this is the address of its session.
    pub(super) fn has_session(&self, session: &Jid) -> bool {
        session.resource() == Some(&self.resource)
    }

    /// Whether its session is available and has a connection, so that it needs no notification.
    pub(super) fn is_online(&self, account: AccountView<'_>) -> bool {
        let mut is_online = false;
        account.sessions.each(&mut |session| {
            is_online |=
                self.has_session(session.jid) && session.is_connected && session.presence.is_some();
        });
        is_online
    }
}

impl Record for Device {
    const NAME: &'static str = "push service";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let options = self.options.as_ref().map(|form| form.to_bytes("").to_vec());
        let resource = self.resource.clone();
        EnabledMessage { options, resource }.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordError> {
        let EnabledMessage { options, resource } = EnabledMessage::decode(body)?;
        let parse = |xml: Vec<u8>| {
            Element::parse(&xml, &StreamNamespaces::default(), &Limits::default())
                .map_err(|_| RecordError::Field("the options are not an element"))
        };
        let options = options.map(parse).transpose()?;
        Ok(Self { options, resource })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(node: &str) -> Target {
        Target {
            jid: Jid::parse("push.example.net").unwrap(),
            node: node.to_owned(),
        }
    }

    fn device(options: Option<Element>) -> Device {
        let resource = "phone".to_owned();
        Device { options, resource }
    }

    #[test]
    fn a_service_reads_back_as_it_was_written() {
        let options = Some(Element::new("x", "jabber:x:data").with_attribute("type", "submit"));
        for (target, options) in [(target("a b"), options), (target(""), None)] {
            let device = device(options);
            let DataWrite::Put {
                kind, name, value, ..
            } = target.enable(&device)
            else {
                panic!("a record")
            };
            let datum = Datum {
                kind: kind.to_owned(),
                name,
                value,
            };
            let read = Services::read(&[datum]).unwrap().unwrap();
            assert_eq!(read.iter().next(), Some((&target, &device)));
        }
    }

    #[test]
    fn all_nodes_of_a_service_or_one_are_meant_by_s6() {
        let mut services = Services::default();
        for node in ["a", "b"] {
            services.enable(target(node), device(None));
        }
        let jid = target("").jid;
        assert_eq!(services.of(&jid, None).len(), 2);
        assert_eq!(services.of(&jid, Some("b")), [target("b")]);
        assert!(services.of(&jid, Some("c")).is_empty());
    }
}
