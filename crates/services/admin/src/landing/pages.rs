//! The HTML of the landing pages. `maud` escapes all text.

use maud::{DOCTYPE, Markup, html};
use rookery_auth::AccountInvitation;
use rookery_stanza::BareJid;

use super::LandingPage;

/// The XMPP Standards Foundation's list of clients.
const CLIENTS: &str = "https://xmpp.org/software/?category=clients";

pub(super) fn frame(
    status: u16,
    title: &str,
    problem: Option<&str>,
    content: &Markup,
) -> LandingPage {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="robots" content="noindex";
                title { (title) }
                link rel="stylesheet" href="style.css";
            }
            body {
                main {
                    h1 { (title) }
                    @if let Some(problem) = problem { p.error role="alert" { (problem) } }
                    (content)
                }
            }
        }
    };
    LandingPage {
        status,
        html: page.into_string(),
    }
}

pub(super) fn notice(status: u16, title: &str, text: &str) -> LandingPage {
    frame(status, title, None, &html! { section { p { (text) } } })
}

pub(super) fn invalid_link() -> LandingPage {
    notice(
        404,
        "This link does not work",
        "It was used, has expired, or is incomplete. Ask for a new one.",
    )
}

pub(super) fn invitation(
    invitation: &AccountInvitation,
    host: &BareJid,
    uri: Option<&str>,
    typed_name: &str,
) -> Markup {
    html! {
        p { (host) " is an XMPP chat service. To use it, " a href=(CLIENTS) { "install an XMPP app" } "." }
        @if let Some(uri) = uri {
            section {
                h2 { "Create your account in the app" }
                p { "This button works once the app is installed on this device." }
                p { a.button.primary href=(uri) { "Open the app" } }
            }
        }
        section {
            h2 { "Create your account here" }
            form.fields method="post" {
                label for="username" { "Username" }
                input #username name="username" value=(invitation.name.as_deref().unwrap_or(typed_name))
                    readonly[invitation.name.is_some()] autocomplete="username" autocapitalize="none" required;
                small { "Your address is this name, followed by @" (host) "." }
                (password_fields())
                button.primary { "Create account" }
            }
        }
    }
}

pub(super) fn password_reset(account: &BareJid) -> Markup {
    html! {
        section {
            p { "All your devices will be logged out, and will need the new password." }
            form.fields method="post" {
                label for="account" { "Account" }
                input #account value=(account) autocomplete="username" readonly;
                (password_fields())
                button.primary { "Change password" }
            }
        }
    }
}

pub(super) fn done(title: &str, account: &BareJid) -> LandingPage {
    let content = html! {
        section { p { "Log in to your " a href=(CLIENTS) { "XMPP app" } " as " strong { (account) } "." } }
    };
    frame(200, title, None, &content)
}

fn password_fields() -> Markup {
    html! {
        @for (name, label) in [("password", "Password"), ("again", "Password again")] {
            label for=(name) { (label) }
            input id=(name) name=(name) type="password" autocomplete="new-password" required;
        }
    }
}
