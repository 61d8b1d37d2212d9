//! Translates `listen`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::access::{Group, Rule};
use crate::host::Host;
use crate::output::{Output, Table};
use crate::tree::Entry;

const MIN_STANZA_BYTES: i64 = 10_000;
const MIN_SECRET_LENGTH: usize = 8;

pub(crate) fn translate<'a>(root: Entry<'a>, hosts: &[Host<'a>], out: &mut Output) {
    for key in [
        "listener.c2s.address",
        "listener.c2s_tls.address",
        "listener.http.address",
    ] {
        out.extend(key, None);
    }
    let mut handlers = Vec::new();
    let mut admits_all = true;
    for listener in root.get("listen").items() {
        let Some(address) = address(listener) else {
            listener.note("Rookery listens only on IP addresses and ports");
            continue;
        };
        match listener.get("module").text().unwrap_or_default() {
            "ejabberd_c2s" => admits_all &= clients(listener, address, hosts, out),
            "ejabberd_s2s_in" => listen(listener, address, ["federation.address", "federation.tls_address"], out),
            "ejabberd_http" => handlers.extend(http(listener, address, out)),
            "ejabberd_service" => components(listener, address, hosts, out),
            "ejabberd_stun" => listener.note("Rookery has no STUN or TURN server; run coturn, and name it in [features.external_services]"),
            _ => listener.note("no counterpart"),
        }
    }
    // ejabberd applies the client listener's access rule to these too.
    out.permit(
        "listener.http.websocket",
        admits_all && handlers.contains(&"ejabberd_http_ws"),
    );
    out.permit(
        "listener.http.bosh",
        admits_all && handlers.contains(&"mod_bosh"),
    );
    for proxy in root.get("trusted_proxies").items() {
        out.extend(
            "listener.http.trusted_proxies",
            proxy.parse(|it| (it != "all").then(|| it.to_owned())),
        );
    }
}

fn address(listener: Entry<'_>) -> Option<SocketAddr> {
    let ip = listener.get("ip");
    let ip = if ip.exists() { ip.text()? } else { "0.0.0.0" };
    Some(SocketAddr::new(
        ip.parse().ok()?,
        listener.get("port").text()?.parse().ok()?,
    ))
}

/// Rookery's addresses for one of ejabberd's, whose `::` includes IPv4.
pub(crate) fn addresses(address: SocketAddr) -> impl Iterator<Item = String> {
    let ipv4 = address
        .ip()
        .is_unspecified()
        .then(|| format!("0.0.0.0:{}", address.port()));
    ipv4.into_iter().chain([address.to_string()])
}

fn listen(
    listener: Entry<'_>,
    address: SocketAddr,
    [plain, tls]: [&'static str; 2],
    out: &mut Output,
) {
    out.extend(
        if listener.get("tls").is_on() {
            tls
        } else {
            plain
        },
        addresses(address),
    );
}

/// Returns whether the listener admits every account.
fn clients<'a>(
    listener: Entry<'a>,
    mut address: SocketAddr,
    hosts: &[Host<'a>],
    out: &mut Output,
) -> bool {
    let access = listener.get("access");
    let admits_all = hosts
        .iter()
        .all(|host| Rule::access(host, access, "all").allows(Group::Host(&host.name)));
    if !admits_all {
        access.note(
            "refuses some users, so the listener is on loopback, and WebSocket and BOSH are off; \
             replace the rule with `rookery user ban`, `rookery name reserve` or a firewall, and then open them",
        );
        address.set_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
    }
    listen(
        listener,
        address,
        ["listener.c2s.address", "listener.c2s_tls.address"],
        out,
    );
    listener.get("starttls").accept();
    if !listener.get("starttls_required").is_on() && !listener.get("tls").is_on() {
        out.note(format!(
            "listen[ejabberd_c2s {}]: clients must now use STARTTLS; see listener.c2s.starttls",
            address.port()
        ));
    }
    out.limit(
        "stream.max_stanza_bytes",
        listener
            .get("max_stanza_size")
            .number()
            .map(|it| it.max(MIN_STANZA_BYTES)),
    );
    admits_all
}

/// Returns the listener's handlers that `[listener.http]` replaces.
fn http<'a>(listener: Entry<'a>, address: SocketAddr, out: &mut Output) -> Vec<&'a str> {
    let mut served = Vec::new();
    for (path, handler) in listener.get("request_handlers").pairs() {
        let module = handler.text().unwrap_or_default();
        match (module, path.trim_matches('/')) {
            ("ejabberd_http_ws", "xmpp-websocket")
            | ("mod_bosh", "http-bind")
            | ("mod_http_upload" | "mod_host_meta" | "ejabberd_acme", _) => {}
            ("ejabberd_http_ws", _) => handler.note("the path is now /xmpp-websocket"),
            ("mod_bosh", _) => handler.note("the path is now /http-bind"),
            ("mod_conversejs", _) => {
                handler.note("the path is now /");
                out.permit("listener.http.page", true);
            }
            ("mod_http_api", path) => {
                handler.note("now /api on [listener.ops], with a token; check admin.ejabberd_api.default_version");
                out.permit("admin.ejabberd_api.enabled", true);
                let version = path
                    .split('/')
                    .find_map(|it| it.strip_prefix('v')?.parse::<u8>().ok());
                out.set(
                    "admin.ejabberd_api.default_version",
                    version.filter(|it| *it <= 3),
                );
                continue;
            }
            ("ejabberd_web_admin", _) => {
                handler.note("the console is at /console/ on [listener.ops], and takes a token");
                continue;
            }
            _ => {
                handler.note("no counterpart");
                continue;
            }
        }
        served.push(module);
    }
    if !served.is_empty() {
        listen(
            listener,
            address,
            ["listener.http.address", "listener.http.tls_address"],
            out,
        );
    }
    served
}

fn components<'a>(listener: Entry<'a>, address: SocketAddr, hosts: &[Host<'a>], out: &mut Output) {
    if !hosts
        .iter()
        .all(|host| Rule::access(host, listener.get("access"), "all").allows(Group::Anybody))
    {
        return listener.note("left out: its access rule refuses some senders, and Rookery lets everybody reach a component");
    }
    if listener.get("tls").is_on() {
        return listener.note("left out: Rookery has no TLS for components");
    }
    let domains = listener.get("hosts").pairs();
    if domains.is_empty() {
        return listener.note("names no domain; add a [[component]] for each");
    }
    out.extend("listener.component.address", addresses(address));
    if !address.ip().is_loopback() {
        out.permit("listener.component.allow_remote", true);
    }
    for (name, options) in domains {
        let secret = options.get("password").or(listener.get("password")).text();
        if let Some(secret) = secret.filter(|it| it.chars().count() >= MIN_SECRET_LENGTH) {
            let mut table = Table::named(name);
            table.set("secret", secret);
            out.components.insert(name.to_lowercase(), table);
        } else {
            options
                .or(listener)
                .note("left out: a [[component]] needs a secret of at least 8 characters");
        }
    }
}
