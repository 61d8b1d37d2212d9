//! Translates authentication, registration and administrators.

use crate::access::{Coverage, Group, Rule};
use crate::host::Host;
use crate::output::{Output, Table};
use crate::tree::Entry;

const INTERNAL_METHODS: [&str; 4] = ["internal", "mnesia", "sql", "odbc"];
const NO_LDAP_ENTRY: &str = "(!(objectClass=*))";

pub(crate) fn translate(host: &Host<'_>, table: &mut Table, out: &mut Output) {
    let methods = host.texts("auth_method");
    let is_internal = methods.is_empty() || methods.iter().any(|it| INTERNAL_METHODS.contains(it));
    let directory = directory(host, &methods, out);
    let has_directory = directory.is_some();
    out.directories.extend(directory);
    if has_directory {
        table.set("auth.directory", host.name.as_str());
        if is_internal {
            out.note(format!("auth_method of {}: with a directory, stored passwords work only for the names in auth.local_accounts", host.name));
        }
    }
    let disabled = host
        .parts("disable_sasl_mechanisms")
        .into_iter()
        .flat_map(Entry::items);
    let mut is_anonymous = methods.contains(&"anonymous");
    for mechanism in disabled {
        match &*mechanism.text().unwrap_or_default().to_uppercase() {
            "DIGEST-MD5" => {}
            "X-OAUTH2" => table.set("auth.login_tokens", false),
            "ANONYMOUS" => is_anonymous = false,
            "PLAIN" if !has_directory => table.set("auth.plain", false),
            name if name.ends_with("-PLUS") => table.set("auth.channel_binding", false),
            _ => mechanism.note("still offered; see [host.auth]"),
        }
    }
    if is_anonymous {
        table.set("auth.anonymous", true);
        host.get("anonymous_protocol")
            .parse(|it| (it == "sasl_anon").then_some(()));
    }
    // The imported keys decide which SCRAM mechanisms are offered.
    for key in [
        "auth_password_format",
        "auth_scram_hash",
        "auth_stored_password_types",
    ] {
        host.get(key).accept();
    }
    crate::signup::translate(host, is_internal && !has_directory, table, out);
    administrators(host, table, out);
}

fn directory(host: &Host<'_>, methods: &[&str], out: &mut Output) -> Option<Table> {
    let mut table = Table::named(&host.name);
    let (mut has_passwords, mut has_tokens) = (false, false);
    for method in methods
        .iter()
        .filter(|it| !INTERNAL_METHODS.contains(it) && **it != "anonymous")
    {
        let translated = match *method {
            "ldap" if !has_passwords => ldap(host, &mut table).map(|()| has_passwords = true),
            "external" if !has_passwords => {
                program(host, &mut table).map(|()| has_passwords = true)
            }
            "jwt" => jwt(host, &mut table).map(|()| has_tokens = true),
            _ => None,
        };
        if translated.is_none() {
            out.note(format!("auth_method of {}: {method} is not translated, so its users cannot log in; see [[directory]]", host.name));
        }
    }
    let only_tokens = host.get("jwt_auth_only_rule");
    if has_passwords
        && has_tokens
        && Rule::access(host, only_tokens, "none").coverage(Group::Host(&host.name))
            != Coverage::Nobody
    {
        only_tokens.note("passwords are off for all users of the directory");
        table.set("passwords", false);
    }
    (has_passwords || has_tokens).then_some(table)
}

fn jwt(host: &Host<'_>, table: &mut Table) -> Option<()> {
    table.set("jwt.key_file", host.get("jwt_key").text()?);
    let claim = host.get("jwt_jid_field").text().unwrap_or("jid");
    table.set("jwt.claim", claim);
    if claim != "jid" {
        // This claim has a JID too, which must not be escaped again.
        table.set("escape_names", false);
    }
    Some(())
}

fn program(host: &Host<'_>, table: &mut Table) -> Option<()> {
    let command = host.get("extauth_program").text()?;
    // ejabberd runs the command through a shell.
    let is_plain = command
        .chars()
        .all(|c| c.is_alphanumeric() || " /._-".contains(c));
    table.set(
        "program.command",
        if is_plain {
            command.split_whitespace().collect()
        } else {
            vec!["/bin/sh", "-c", command]
        },
    );
    if let Some(size) = host
        .get("extauth_pool_size")
        .or(host.get("extauth_instances"))
        .number()
    {
        table.set("concurrent_requests", size);
    }
    // ejabberd waits this long for a program's answer.
    table.set("timeout_seconds", 30);
    Some(())
}

fn ldap(host: &Host<'_>, table: &mut Table) -> Option<()> {
    table.set("ldap.base", host.get("ldap_base").text()?);
    let encryption = host.get("ldap_encrypt").text();
    let (scheme, port) = if encryption == Some("tls") {
        ("ldaps", 636)
    } else {
        ("ldap", 389)
    };
    let port = host.get("ldap_port").number().unwrap_or(port);
    let mut servers = host.texts("ldap_servers");
    if servers.is_empty() {
        servers.push("localhost");
    }
    servers.extend(host.texts("ldap_backups"));
    table.set(
        "ldap.servers",
        servers
            .iter()
            .map(|it| format!("{scheme}://{}:{port}", url_host(it)))
            .collect::<Vec<_>>(),
    );
    if !matches!(encryption, Some("tls" | "starttls")) {
        table.set("ldap.starttls", false);
    }
    if let Some(file) = host.get("ldap_tls_cacertfile").text() {
        table.set("ca", file);
    }
    if let Some(name) = host.get("ldap_rootdn").text().filter(|it| !it.is_empty()) {
        table.set("ldap.bind_dn", name);
        table.set(
            "ldap.password_file",
            format!("/etc/rookery/ldap-password-{}", host.name),
        );
        host.get("ldap_password")
            .note("write it to the directory's ldap.password_file");
    }
    let filter = ldap_users(host, table).unwrap_or_else(|option| {
        option.note("no counterpart, so ldap.filter admits nobody; write that filter, or use ldap.login_group");
        NO_LDAP_ENTRY
    });
    table.set("ldap.filter", filter);
    Some(())
}

/// Sets the users' attribute. Returns their filter, or the option that selects them in a way that Rookery lacks.
fn ldap_users<'a>(host: &Host<'a>, table: &mut Table) -> Result<&'a str, Entry<'a>> {
    let uids = host.get("ldap_uids");
    if let [(attribute, format), others @ ..] = &*uids.pairs() {
        table.set("ldap.user_attribute", *attribute);
        let suffix = format
            .text()
            .unwrap_or("%u")
            .strip_prefix("%u")
            .ok_or(uids)?;
        if !suffix.is_empty() {
            table.set("ldap.user_suffix", suffix.replace("%d", "{host}"));
        }
        if !others.is_empty() {
            uids.note("only the first attribute is used");
        }
    }
    let (filter, dn_filter) = (host.get("ldap_filter"), host.get("ldap_dn_filter"));
    match filter.text() {
        _ if dn_filter.exists() => Err(dn_filter),
        None | Some("") => Ok("(objectClass=*)"),
        Some(text) if text.contains('%') => Err(filter),
        Some(text) => Ok(text),
    }
}

/// A host name or IP address as a URL has it.
pub(crate) fn url_host(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

/// Lists the accounts of the host that the rule `configure` admits. They own its rooms if `access_admin` admits them all.
fn administrators(host: &Host<'_>, table: &mut Table, out: &mut Output) {
    let rule = Rule::access(
        host,
        host.module("mod_configure").get("access"),
        "configure",
    );
    let suffix = format!("@{}", host.name);
    let mut is_translated = rule.coverage(Group::Host(&host.name)) == Coverage::Nobody;
    let room_access = host.module("mod_muc").get("access_admin");
    let (room_rule, mut own_rooms) = (Rule::access(host, room_access, "none"), None);
    for user in rule.values("user") {
        let jid = if user.contains('@') {
            user.to_owned()
        } else {
            format!("{user}{suffix}")
        };
        if !jid.ends_with(&suffix) {
            out.note("access_rules.configure: an account administers only its own host; use a token for others");
        } else if rule.allows(Group::Account(&jid)) {
            own_rooms = Some(own_rooms != Some(false) && room_rule.allows(Group::Account(&jid)));
            out.extend("admin.accounts", [jid]);
            is_translated = true;
        }
    }
    if own_rooms == Some(true) {
        table.set("abuse.rooms.admins_own_rooms", true);
        room_access
            .note("only admin.accounts get an owner's rights, in the rooms of their own host");
    }
    if !is_translated {
        out.note(
            "access_rules.configure: names no account; list the administrators in admin.accounts",
        );
    }
}
