//! Translates registration and invitations.

use crate::access::{Group, Rule};
use crate::host::Host;
use crate::output::{Output, Table};
use crate::tree::Entry;

const DAY_SECONDS: i64 = 86_400;

pub(crate) fn translate(
    host: &Host<'_>,
    has_own_accounts: bool,
    table: &mut Table,
    out: &mut Output,
) {
    let module = host.module("mod_register");
    let can_register = module.exists() && has_own_accounts;
    let is_open = is_open(host, module, table);
    table.set("registration", can_register && is_open);
    rules(host, module, table);
    invitations(host, can_register, table, out);
    let removal = module.get("access_remove");
    let may_remove = Rule::access(host, removal, "all").allows(Group::Host(&host.name));
    if !may_remove {
        removal.note("refuses some users, so features.registration.remove_account is off");
    }
    if has_own_accounts {
        out.permit("features.registration.change_password", module.exists());
        out.permit(
            "features.registration.remove_account",
            module.exists() && may_remove,
        );
    }
    let timeout = host.get("registration_timeout").seconds();
    if let Some(seconds) = timeout.filter(|it| *it > 0) {
        out.set("features.registration.accounts_per_address", Some(1));
        out.set("features.registration.window_seconds", Some(seconds));
        host.get("registration_timeout")
            .note("users' invitations are free, unless abuse.signup.shared_limit is on");
    }
}

/// Whether anyone may register in-band, under the rule for names that this sets.
fn is_open(host: &Host<'_>, module: Entry<'_>, table: &mut Table) -> bool {
    let rule = |key| Rule::access(host, module.get(key), "all");
    let (names, users) = (rule("access"), Group::Host(&host.name));
    let pattern = names.name_pattern(&host.name);
    if let Some(pattern) = &pattern {
        table.set("abuse.signup.name_pattern", pattern.as_str());
        module.get("access").note(
            "became abuse.signup.name_pattern; explain it to users in abuse.signup.name_hint",
        );
    }
    let modules = module.get("allow_modules");
    let is_in_band = |name: &&str| matches!(*name, "all" | "mod_register");
    let conditions = [
        ("access", pattern.is_some() || names.allows(users)),
        ("ip_access", rule("ip_access").allows(Group::Anybody)),
        (
            "captcha_protected",
            !module.get("captcha_protected").is_on(),
        ),
        (
            "allow_modules",
            !modules.exists() || modules.texts().iter().any(is_in_band),
        ),
    ];
    for (key, _) in conditions.iter().filter(|it| !it.1) {
        module.get(key).note("restricts registration, so `registration` is off; see `invitations`, abuse.signup.url and [webhooks.check]");
    }
    let redirect = module.get("redirect_url");
    let url = redirect.text().filter(|it| !it.is_empty());
    match url {
        Some(url) if url.starts_with("https://") => table.set("abuse.signup.url", host.expand(url)),
        Some(_) => redirect.note("abuse.signup.url needs HTTPS, so `registration` is off"),
        None => {}
    }
    url.is_none() && conditions.iter().all(|it| it.1)
}

fn rules(host: &Host<'_>, module: Entry<'_>, table: &mut Table) {
    let watchers = module.get("registration_watchers").texts().into_iter();
    let watchers = watchers.filter_map(|jid| Some(host.expand(jid.split('/').next()?)));
    let watchers: Vec<_> = watchers.collect();
    if !watchers.is_empty() {
        table.set("abuse.signup.notify", watchers);
    }
    let strength = module.get("password_strength");
    let bits = strength.parse(|it| it.parse::<f64>().ok());
    if let Some(bits) = bits.filter(|it| *it > 0.0) {
        let length = (1..128).find(|it| f64::from(*it) * 26_f64.log2() >= bits);
        table.set("abuse.signup.min_password_length", length.unwrap_or(128));
        strength.note("Rookery counts characters, so abuse.signup.min_password_length is the length of a lower-case password of this strength");
    }
}

fn invitations(host: &Host<'_>, can_register: bool, table: &mut Table, out: &mut Output) {
    let module = host.module("mod_invites");
    let access = module.get("access_create_account");
    if can_register && Rule::access(host, access, "none").allows(Group::Host(&host.name)) {
        table.set("invitations", true);
    } else if access.text() != Some("none") {
        access.note("`invitations` is off, because it needs mod_register and lets every user invite; see `rookery invitation create`");
    }
    let page = module.get("landing_page");
    if page.text().is_some_and(|it| it != "none") {
        table.set("abuse.signup.invitation_page", true);
        page.note("Rookery serves its own page, at /account/invitation");
    }
    let seconds = module.get("token_expire_seconds").number();
    let days = seconds.map(|it| ((it - 1) / DAY_SECONDS + 1).min(3650));
    out.set("features.invitations.days", days);
    let max = module.get("max_invites");
    if let Some(count) = max.number() {
        out.set("features.invitations.per_account", Some(count));
        max.note("features.invitations.per_account counts only the open invitations");
    }
}
