//! XEP-0356: Privileged Entity: what a component may do for the accounts of a host.

use rookery_xml::Element;

/// The namespace of XEP-0356: Privileged Entity.
pub const PRIVILEGE: &str = "urn:xmpp:privilege:2";

/// The permissions of a privileged component.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComponentPrivileges {
    /// Whether the component may read rosters and receives roster pushes.
    pub reads_rosters: bool,
    /// Whether the component may change rosters.
    pub changes_rosters: bool,
    /// Whether the component may send messages from the bare JIDs of accounts.
    pub sends_messages: bool,
    /// The namespaces in which the component may send IQ requests on behalf of an account.
    pub iq_namespaces: Vec<String>,
}

// === impl ComponentPrivileges ===

impl ComponentPrivileges {
    /// Whether any permission is granted.
    pub fn grants_any(&self) -> bool {
        *self != Self::default()
    }

    /// The element that advertises the permissions to a connecting component (§3.2, §4.2, §5.2).
    pub fn to_element(&self) -> Element {
        let perm =
            |access: &'static str| Element::new("perm", PRIVILEGE).with_attribute("access", access);
        let mut told = Element::new("privilege", PRIVILEGE);
        let rosters = match (self.reads_rosters, self.changes_rosters) {
            (true, true) => Some("both"),
            (true, false) => Some("get"),
            (false, true) => Some("set"),
            (false, false) => None,
        };
        if let Some(kind) = rosters {
            let push = if self.reads_rosters { "true" } else { "false" };
            let perm = perm("roster").with_attribute("type", kind);
            told.push(perm.with_attribute("push", push));
        }
        if self.sends_messages {
            told.push(perm("message").with_attribute("type", "outgoing"));
        }
        if !self.iq_namespaces.is_empty() {
            let namespaces = self.iq_namespaces.iter().map(|namespace| {
                Element::new("namespace", PRIVILEGE)
                    .with_attribute("ns", namespace.clone())
                    .with_attribute("type", "both")
            });
            told.push(namespaces.fold(perm("iq"), Element::with_child));
        }
        told
    }
}
