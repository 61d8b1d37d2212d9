//! Exports an account without its messages.

use rookery_import_stream::{Report, parse_xml};
use rookery_storage::backup::AccountBackup;
use rookery_storage::{RosterItem, Subscription};
use rookery_xml::Element;

use super::{Export, login};

const ROSTER: &str = "jabber:iq:roster";

/// Builds the children of `<user/>`.
pub(super) fn children(
    export: &Export<'_>,
    account: AccountBackup,
    report: &mut Report,
) -> Vec<Element> {
    let (owner, items) = (&account.account, &account.roster.items);
    let records: Vec<_> = account.data.into_iter().map(|it| it.record).collect();
    let credentials = account.entity.credentials().cloned().unwrap_or_default();
    let ban = login::ban(&records, export.now);
    let mut children = if ban.is_some() {
        report.count("bans", 1);
        report.warn(format!("{owner} is banned, so its password is not exported; if it logs in through a directory, ban it on the other server"));
        login::unusable_keys()
    } else {
        login::keys(owner, &credentials, export.hash, report)
    };
    let contacts = items.iter().filter(|it| it.listed);
    report.count("contacts", contacts.clone().count());
    children.push(
        contacts
            .map(contact)
            .fold(Element::new("query", ROSTER), Element::with_child),
    );
    for request in items.iter().filter_map(|it| it.pending_in.as_deref()) {
        match parse_xml(&String::from_utf8_lossy(request)) {
            Ok(presence) => {
                report.count("subscription requests", 1);
                children.push(presence);
            }
            Err(error) => report.damaged(owner, format_args!("subscription request: {error}")),
        }
    }
    match rookery_features::migration::export(
        owner,
        &records,
        ban.into_iter().collect(),
        export.now,
        report,
    ) {
        Ok(more) => children.extend(more),
        Err(error) => report.damaged(
            owner,
            format_args!("only its keys, roster and messages are exported: {error}"),
        ),
    }
    children
}

fn contact(item: &RosterItem) -> Element {
    let subscription = match item.subscription {
        Subscription::None => "none",
        Subscription::To => "to",
        Subscription::From => "from",
        Subscription::Both => "both",
    };
    let mut element = Element::new("item", ROSTER)
        .with_attribute("jid", item.jid.to_string())
        .with_attribute("subscription", subscription);
    if let Some(name) = &item.name {
        element.set_attribute("name", name.clone());
    }
    if item.pending_out {
        element.set_attribute("ask", "subscribe");
    }
    if item.approved {
        element.set_attribute("approved", "true");
    }
    let groups = item
        .groups
        .iter()
        .map(|it| Element::new("group", ROSTER).with_text(it));
    groups.fold(element, Element::with_child)
}
