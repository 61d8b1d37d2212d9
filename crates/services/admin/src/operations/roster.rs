//! Reads and changes rosters (RFC 6121 §2, §3).

use rookery_stanza::{BareJid, IqType, PresenceType, Stanza, ns};
use rookery_storage::{RosterItem, Subscription};
use rookery_xml::Element;

use super::prelude::*;
use crate::user_session::check_no_error;

/// List an account's contacts in the order of their JIDs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListContacts {
    /// The account's JID.
    jid: BareAddress,
    /// Start after this contact.
    after: Option<String>,
    /// The maximum number of contacts.
    #[serde(default)]
    limit: PageLimit,
    /// List the roster as a client gets it: with the contacts of shared groups, and without inbound requests.
    #[serde(default)]
    as_client: bool,
}

/// A page of a roster.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ContactPage {
    contacts: Vec<Contact>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Contact {
    contact: String,
    name: Option<String>,
    groups: Vec<String>,
    /// `none`, `to`, `from` or `both` (RFC 6121 §2.1.2.5).
    subscription: String,
    /// The unanswered subscription requests: `out` is the account's, `in` the contact's.
    pending: Vec<String>,
}

impl Operation for ListContacts {
    type Answer = ContactPage;
    const SPEC: OperationSpec = OperationSpec::read("list_contacts", "contacts", SUPPORT)
        .host_field("jid")
        .command("roster", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ContactPage> {
        cx.check_account(&self.jid.0).await?;
        let mut contacts: Vec<_> = if self.as_client {
            let query = cx
                .ask_as(&self.jid.0, IqType::Get, Element::new("query", ns::ROSTER))
                .await?;
            query
                .iter()
                .flat_map(Element::children)
                .map(Contact::from_element)
                .collect()
        } else {
            let stored = cx.data.store.load_account(&self.jid.0, &[]).await?;
            let items = stored.unwrap_or_default().roster.items;
            items.into_iter().map(Contact::from).collect()
        };
        contacts.retain(|it| self.after.as_ref().is_none_or(|after| it.contact > *after));
        contacts.sort_by(|one, other| one.contact.cmp(&other.contact));
        let next = cut_page(&mut contacts, self.limit.count(), |it| it.contact.clone());
        Ok(ContactPage { contacts, next })
    }
}

impl Contact {
    fn from_element(item: &Element) -> Self {
        let attribute = |name| item.attribute(name).map(str::to_owned);
        Self {
            contact: attribute("jid").unwrap_or_default(),
            name: attribute("name"),
            groups: item.children().map(|it| it.text().into_owned()).collect(),
            subscription: attribute("subscription").unwrap_or_default(),
            pending: attribute("ask").iter().map(|_| "out".to_owned()).collect(),
        }
    }
}

impl From<RosterItem> for Contact {
    fn from(item: RosterItem) -> Self {
        let subscription = match item.subscription {
            Subscription::None => "none",
            Subscription::To => "to",
            Subscription::From => "from",
            Subscription::Both => "both",
        };
        let pending = [
            item.pending_out.then_some("out"),
            item.pending_in.map(|_| "in"),
        ];
        Self {
            contact: item.jid.to_string(),
            name: item.name,
            groups: item.groups,
            subscription: subscription.to_owned(),
            pending: pending.into_iter().flatten().map(str::to_owned).collect(),
        }
    }
}

/// Add a contact to a roster, or replace its name and groups.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetContact {
    /// The account's JID.
    jid: BareAddress,
    /// The contact's JID.
    contact: BareAddress,
    /// The contact's display name.
    name: Option<String>,
    /// The roster groups of the contact.
    #[serde(default)]
    groups: Vec<String>,
    /// Also subscribe the two to each other's presence. The contact must be an account of this server.
    #[serde(default)]
    mutual: bool,
    /// Set this roster's subscription to `none`, `to`, `from` or `both`, without asking or changing the contact.
    #[schemars(extend("x-audit" = true))]
    subscription: Option<String>,
}

impl Operation for SetContact {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("set_contact", "done", SUPPORT)
        .host_field("jid")
        .command("roster", "set")
        .message("{contact} is a contact of {jid}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let (account, contact) = (&self.jid.0, &self.contact.0);
        let mut item = item(contact);
        if let Some(state) = self.subscription {
            if self.mutual || !["none", "to", "from", "both"].contains(&state.as_str()) {
                return Err(AdminError::invalid(
                    "subscription",
                    "must be none, to, from or both, and cannot be combined with mutual",
                ));
            }
            // The account honours this only from an operation's session.
            item.set_attribute("forced", "true");
            item.set_attribute("subscription", state);
        }
        if self.mutual {
            cx.check_host(contact.as_str())?;
            cx.accounts.provision(contact).await?;
            if contact == account || cx.data.store.credentials(contact).await?.is_none() {
                return Err(AdminError::invalid(
                    "contact",
                    "must be another account of this server",
                ));
            }
        }
        if let Some(name) = self.name {
            item.set_attribute("name", name);
        }
        for group in &self.groups {
            item.push(Element::new("group", ns::ROSTER).with_text(group));
        }
        change(cx, account, item).await?;
        if self.mutual {
            // Both approve in advance (RFC 6121 §3.4), so that no client asks its user.
            let presence = |kind, to: &BareJid| Stanza::presence(kind).with_to(to.to_jid());
            let steps = [
                (account, vec![presence(PresenceType::Subscribed, contact)]),
                (
                    contact,
                    vec![
                        presence(PresenceType::Subscribed, account),
                        presence(PresenceType::Subscribe, account),
                    ],
                ),
                (account, vec![presence(PresenceType::Subscribe, contact)]),
            ];
            for (sender, stanzas) in steps {
                check_no_error(&cx.send_as(sender, stanzas).await?)?;
            }
        }
        Ok(Done {})
    }
}

/// Remove a contact from a roster, and end the presence subscriptions in both directions.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveContact {
    /// The account's JID.
    jid: BareAddress,
    /// The contact's JID.
    contact: BareAddress,
}

impl Operation for RemoveContact {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("remove_contact", "done", SUPPORT)
        .host_field("jid")
        .command("roster", "remove")
        .message("{contact} is no longer a contact of {jid}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let item = item(&self.contact.0).with_attribute("subscription", "remove");
        change(cx, &self.jid.0, item).await
    }
}

fn item(contact: &BareJid) -> Element {
    Element::new("item", ns::ROSTER).with_attribute("jid", contact.to_string())
}

async fn change(cx: &OperationContext<'_>, account: &BareJid, item: Element) -> AdminResult<Done> {
    let query = Element::new("query", ns::ROSTER).with_child(item);
    cx.ask_as(account, IqType::Set, query)
        .await
        .map(|_| Done {})
}
