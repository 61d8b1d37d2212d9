//! Translates the services with domains of their own: rooms, pubsub, uploads and the file transfer proxy.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::access::{Coverage, Group, Rule};
use crate::host::Host;
use crate::output::Output;
use crate::tree::Entry;
use crate::{federation, listeners};

/// A room's switches: ejabberd's name, Rookery's name, and ejabberd's default.
const ROOM_SWITCHES: [(&str, &str, bool); 9] = [
    ("public", "publicroom", true),
    ("persistent", "persistentroom", false),
    ("members_only", "membersonly", false),
    ("moderated", "moderatedroom", true),
    ("members_by_default", "members_by_default", true),
    ("allow_change_subj", "changesubject", true),
    ("allow_user_invites", "allowinvites", false),
    ("allow_subscription", "allow_subscription", false),
    ("mam", "mam", false),
];

/// A module as one host runs it.
pub(crate) struct Service<'a> {
    host: &'a Host<'a>,
    options: Entry<'a>,
}

impl<'a> Service<'a> {
    pub(crate) fn all(hosts: &'a [Host<'a>], module: &str) -> Vec<Self> {
        let all = hosts.iter().map(|host| Self {
            host,
            options: host.module(module),
        });
        all.filter(|it| it.options.exists()).collect()
    }

    fn rule(&self, key: &str, default: &'a str) -> Rule<'a> {
        Rule::access(self.host, self.options.get(key), default)
    }

    pub(crate) fn domains(&self, prefix: &str) -> Vec<String> {
        let names = self
            .options
            .get("hosts")
            .or(self.options.get("host"))
            .texts();
        if names.is_empty() {
            return vec![format!("{prefix}.{}", self.host.name)];
        }
        names
            .iter()
            .map(|it| self.host.expand(it).to_lowercase())
            .collect()
    }
}

pub(crate) fn translate(hosts: &[Host<'_>], out: &mut Output) {
    rooms(hosts, out);
    pubsub(hosts, out);
    uploads(hosts, out);
    relay(hosts, out);
}

fn allows_accounts(rule: &Rule<'_>, hosts: &[Host<'_>]) -> bool {
    hosts.iter().all(|it| rule.allows(Group::Host(&it.name)))
}

/// The widest value of `create` that the rules named by `keys` allow at every service.
fn creation_policy(
    services: &[Service<'_>],
    hosts: &[Host<'_>],
    prefix: &str,
    keys: &[&str],
) -> &'static str {
    let mut policy = "accounts";
    for service in services {
        let name = &*service.host.name;
        // With "host", all hosts share an only domain, and one that is not directly below a host.
        let is_own = services.len() > 1
            && service
                .domains(prefix)
                .iter()
                .all(|it| it.split_once('.').is_some_and(|it| it.1 == name));
        for key in keys {
            let rule = service.rule(key, "all");
            if allows_accounts(&rule, hosts) {
                continue;
            }
            if !is_own || !rule.allows(Group::Host(name)) {
                service
                    .options
                    .get(key)
                    .note("refuses some users, so `create` is \"nobody\"");
                policy = "nobody";
            } else if policy == "accounts" {
                policy = "host";
            }
        }
    }
    policy
}

fn rooms(hosts: &[Host<'_>], out: &mut Output) {
    let mut served = Vec::new();
    out.extend("muc.domains", None);
    for service in Service::all(hosts, "mod_muc") {
        let options = service.options;
        let is_open = |key| {
            let rule = service.rule(key, "all");
            if federation::is_on(out) {
                rule.allows(Group::Anybody)
            } else {
                allows_accounts(&rule, hosts)
            }
        };
        let admits_all = is_open("access");
        for key in ["access_mam", "access_register"]
            .into_iter()
            .filter(|it| !is_open(it))
        {
            options
                .get(key)
                .note("no counterpart; each room's owner decides");
        }
        if service
            .rule("access_admin", "none")
            .coverage(Group::Anybody)
            != Coverage::Nobody
        {
            options
                .get("access_admin")
                .note("abuse.rooms.admins_own_rooms would give this right to all of admin.accounts, and to nobody else");
        }
        out.set("muc.lock_new_rooms", Some(false));
        out.limit("muc.max_occupants", options.get("max_users").number());
        out.set("muc.default_options", Some(room_defaults(options)));
        if admits_all {
            out.extend("muc.domains", service.domains("conference"));
            served.push(service);
        } else {
            options.get("access").note(
                "refuses some users, and Rookery restricts only single rooms, so the service is left out of muc.domains; \
                 make its rooms members-only, and add it before the import",
            );
        }
    }
    let policy = creation_policy(
        &served,
        hosts,
        "conference",
        &["access_create", "access_persistent"],
    );
    out.set(
        "muc.create",
        Some(if served.is_empty() { "nobody" } else { policy }),
    );
}

fn room_defaults(module: Entry<'_>) -> Vec<String> {
    let options = module.get("default_room_options");
    let switch = |(old, new, default)| {
        format!(
            "{new}={}",
            u8::from(options.get(old).flag().unwrap_or(default))
        )
    };
    let mut all = Vec::from(ROOM_SWITCHES.map(switch));
    let mut add = |name, value: Option<&str>| all.extend(value.map(|it| format!("{name}={it}")));
    add(
        "whois",
        options
            .get("anonymous")
            .flag()
            .map(|it| if it { "moderators" } else { "anyone" }),
    );
    for name in [
        "public_list",
        "allow_query_users",
        "allow_visitor_status",
        "allow_visitor_nickchange",
        "allow_voice_requests",
    ] {
        add(
            name,
            options
                .get(name)
                .flag()
                .map(|it| if it { "1" } else { "0" }),
        );
    }
    let private = options
        .get("allow_private_messages")
        .flag()
        .map(|it| if it { "anyone" } else { "none" });
    add("allowpm", options.get("allowpm").text().or(private));
    for (old, new) in [
        ("title", "roomname"),
        ("description", "roomdesc"),
        ("lang", "lang"),
        (
            "allow_private_messages_from_visitors",
            "allow_private_messages_from_visitors",
        ),
        ("max_users", "maxusers"),
    ] {
        add(new, options.get(old).text());
    }
    add("muc#maxhistoryfetch", module.get("history_size").text());
    if options.get("password_protected").is_on() {
        add("roomsecret", options.get("password").text());
    }
    all
}

fn pubsub(hosts: &[Host<'_>], out: &mut Output) {
    let services = Service::all(hosts, "mod_pubsub");
    out.extend(
        "pubsub.domains",
        services.iter().flat_map(|it| it.domains("pubsub")),
    );
    for Service { options, .. } in &services {
        for plugin in options.get("plugins").items() {
            plugin.parse(|it| matches!(it, "flat" | "pep").then_some(()));
        }
        let max_items = options.get("max_items_node").number();
        out.limit("pubsub.max_items", max_items);
        out.limit("features.personal_eventing.max_items", max_items);
    }
    if !services.is_empty() {
        out.set(
            "pubsub.create",
            Some(creation_policy(
                &services,
                hosts,
                "pubsub",
                &["access_createnode"],
            )),
        );
    }
}

/// Whether the accounts of every host may use one of the services. If not, the module is reported.
fn is_for_all_accounts(
    services: &[Service<'_>],
    hosts: &[Host<'_>],
    default: &'static str,
) -> bool {
    let rules: Vec<_> = services
        .iter()
        .map(|it| it.rule("access", default))
        .collect();
    let is_for_all = hosts
        .iter()
        .all(|host| rules.iter().any(|it| it.allows(Group::Host(&host.name))));
    for Service { options, .. } in services.iter().filter(|_| !is_for_all) {
        options.get("access").or(*options).note(
            "refuses some users, and Rookery serves all accounts or none, so the service is off",
        );
    }
    is_for_all
}

fn uploads(hosts: &[Host<'_>], out: &mut Output) {
    let services = Service::all(hosts, "mod_http_upload");
    out.permit(
        "uploads.enabled",
        is_for_all_accounts(&services, hosts, "local"),
    );
    let mut origins = BTreeSet::new();
    for Service { host, options } in services {
        out.limit("uploads.max_file_bytes", options.get("max_size").number());
        let quota = host.module("mod_http_upload_quota");
        let days = Some(quota.get("max_days")).filter(|it| it.text() != Some("infinity"));
        out.limit(
            "uploads.max_age_days",
            days.and_then(Entry::number).or(Some(0)),
        );
        if quota.exists() {
            let rule = Rule::shaper(host, quota.get("access_hard_quota"), "hard_upload_quota");
            out.limit(
                "uploads.bytes_per_account",
                rule.highest(Group::Host(&host.name))
                    .map(|mebibytes| mebibytes << 20),
            );
        }
        if options.get("external_secret").exists() {
            options
                .get("external_secret")
                .note("Rookery stores new files itself; keep the external service for old links");
            continue;
        }
        options
            .get("get_url")
            .note("for old links, route this URL to [listener.http]");
        origins.extend(
            options
                .get("put_url")
                .parse(|url| origin(&host.expand(url))),
        );
    }
    if origins.len() == 1 {
        out.set("listener.http.url", origins.pop_first());
    } else if !origins.is_empty() {
        out.note("mod_http_upload.put_url: differs between hosts; route each to [listener.http], and behind a proxy set listener.http.url");
    }
}

/// The scheme, host and port of an HTTP URL.
fn origin(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest
        .split('/')
        .next()
        .filter(|it| !it.is_empty() && it.is_ascii() && !it.contains('@'))?;
    matches!(scheme, "http" | "https").then(|| format!("{scheme}://{authority}"))
}

fn relay(hosts: &[Host<'_>], out: &mut Output) {
    let services = Service::all(hosts, "mod_proxy65");
    out.extend("listener.relay.address", None);
    if !is_for_all_accounts(&services, hosts, "all") {
        return;
    }
    for Service { host, options } in services {
        let ip = options
            .get("ip")
            .parse(|it| it.parse().ok())
            .unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let port = options
            .get("port")
            .parse(|it| it.parse().ok())
            .unwrap_or(7777);
        out.extend(
            "listener.relay.address",
            listeners::addresses(SocketAddr::new(ip, port)),
        );
        out.set(
            "listener.relay.host",
            options.get("hostname").text().map(|it| host.expand(it)),
        );
    }
}
