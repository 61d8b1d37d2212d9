//! Translates the defences against spam.

use toml::Value;

use crate::federation;
use crate::host::Host;
use crate::output::{Output, Table};

/// The value of `abuse.rooms.guest_burst` in the public preset.
const GUEST_BURST: i64 = 80;

pub(crate) fn translate(host: &Host<'_>, table: &mut Table, out: &mut Output) {
    rooms(host, table, out);
    contacts(host, table, out);
    lists(host, out);
}

fn rooms(host: &Host<'_>, table: &mut Table, out: &mut Output) {
    let module = host.module("mod_muc");
    let interval = module.get("min_message_interval");
    if let Some(seconds) = interval
        .parse(|it| it.parse::<f64>().ok())
        .filter(|it| *it > 0.0)
    {
        if seconds > 1.0 {
            interval.note("muc.messages_per_second allows at least one message a second");
        }
        let rate = (1..=1000).find(|it| f64::from(*it) * seconds >= 1.0);
        out.limit("muc.messages_per_second", Some(rate.map_or(0, i64::from)));
    }
    let presence = module.get("min_presence_interval");
    if presence.parse(|it| it.parse::<f64>().ok()) > Some(0.0) {
        table.set("abuse.rooms.guest_burst", GUEST_BURST);
        presence.note("no limit for each occupant; abuse.rooms.guest_burst limits the presence and messages of all unaffiliated occupants together");
    }
    let conferences = module.get("max_user_conferences");
    if let Some(count) = conferences.number() {
        table.set("abuse.rooms.per_account", count.min(u32::MAX.into()));
        conferences.note("abuse.rooms.per_account limits the rooms that a user has created, not those that the user joins");
    }
}

fn contacts(host: &Host<'_>, table: &mut Table, out: &mut Output) {
    let counter = host.module("mod_pres_counter");
    if counter.exists() {
        let count = counter.get("count").number().unwrap_or(5).min(100_000);
        let seconds = counter.get("interval").seconds().unwrap_or(60).max(1);
        let per_day = (count * 86_400 / seconds).clamp(1, 100_000);
        table.set("abuse.contacts.first_contacts", count);
        table.set("abuse.contacts.first_contacts_per_day", per_day);
        out.note("mod_pres_counter: abuse.contacts.first_contacts also counts messages and invitations to strangers, and counts neither approvals nor incoming requests. With the public preset, remove it and first_contacts_per_day");
    }
    let strangers = host.module("mod_block_strangers");
    if strangers.exists() && strangers.get("drop").flag() != Some(false) {
        if strangers.get("allow_local_users").flag() == Some(false) {
            table.set("abuse.contacts.strangers", "refuse");
        } else {
            out.set("features.strangers.messages", Some("refuse"));
        }
        (strangers.get("access")).note("list the senders that are always accepted in abuse.exempt");
    }
}

fn lists(host: &Host<'_>, out: &mut Output) {
    let antispam = host.module("mod_antispam");
    let file = |option| {
        let file = antispam.get(option).text().filter(|it| *it != "none");
        file.map(|it| host.expand(it))
    };
    for file in ["spam_domains_file", "spam_jids_file"]
        .into_iter()
        .filter_map(file)
    {
        add_list("file", file, "strangers", out);
    }
    if let Some(file) = file("spam_urls_file") {
        out.set("abuse.phrase_file", Some(file));
        (antispam.get("spam_urls_file"))
            .note("abuse.phrase_file matches the text; Rookery follows no links");
    }
    for option in ["allow_domains_file", "whitelist_domains_file"] {
        if file(option).is_some() {
            (antispam.get(option)).note("copy the domains to `except` of each abuse.block_list");
        }
    }
    for (service, options) in antispam.get("rtbl_services").pairs() {
        for (option, default, scope) in [
            (
                "spam_source_domains_node",
                "spam_source_domains",
                "strangers",
            ),
            ("muc_bans_node", "muc_bans_sha256", "rooms"),
        ] {
            let node = options.get(option).text().unwrap_or(default);
            if node != "none" {
                add_list(
                    "node",
                    format!("{}/{node}", host.expand(service)),
                    scope,
                    out,
                );
            }
        }
    }
    let rooms = host.module("mod_muc_rtbl");
    if rooms.exists() {
        let service = rooms.get("rtbl_server").text().unwrap_or("xmppbl.org");
        let node = rooms.get("rtbl_node").text().unwrap_or("muc_bans_sha256");
        add_list("node", format!("{service}/{node}"), "rooms", out);
    }
}

/// Adds a block list. `source` is `file` or `node`.
fn add_list(source: &str, name: String, scope: &str, out: &mut Output) {
    out.note("abuse.block_list: a list applies to all hosts, within its `scope`; federation.block_lists and federation.block_list_nodes would also cut off contacts");
    if source == "node" && !federation::is_on(out) {
        out.note("abuse.block_list: the lists of other servers load once federation is on");
    }
    let keys = [(source, Value::from(name)), ("scope", vec![scope].into())];
    let list = keys.into_iter().map(|(key, value)| (key.to_owned(), value));
    out.extend_values("abuse.block_list", [Value::Table(list.collect())]);
}
