//! The HTML of the landing pages. `maud` escapes all text.

use maud::{DOCTYPE, Markup, html};
use rookery_stanza::BareJid;

use super::LandingPage;

/// The XMPP Standards Foundation's list of clients.
const CLIENTS: &str = "https://xmpp.org/software/?category=clients";

/// The content of an invitation's page.
pub(super) struct InvitationForm<'a> {
    pub(super) host: &'a str,
    /// The link for XMPP clients.
    pub(super) uri: Option<&'a str>,
    pub(super) inviter: Option<&'a BareJid>,
    /// The name that an administrator has chosen.
    pub(super) assigned_name: Option<&'a str>,
    pub(super) typed_name: &'a str,
}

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

/// The page of a user's invitation on a host where it creates no account.
pub(super) fn contact_invitation(uri: &str) -> Markup {
    html! {
        section {
            p { "To accept, " a href=(CLIENTS) { "install an XMPP app" } " on this device, and log in with an account at any provider." }
            p { a.button.primary href=(uri) { "Add the contact" } }
        }
    }
}

pub(super) fn invitation(form: &InvitationForm<'_>) -> Markup {
    let host = form.host;
    html! {
        p { (host) " is an XMPP chat service. To use it, " a href=(CLIENTS) { "install an XMPP app" } "." }
        @if let Some(uri) = form.uri {
            section {
                h2 { "Create your account in the app" }
                p { "This button works once the app is installed on this device." }
                @if let Some(inviter) = form.inviter { p { "If you have an XMPP account already, it adds " (inviter) " as a contact." } }
                p { a.button.primary href=(uri) { "Open the app" } }
            }
        }
        section {
            h2 { "Create your account here" }
            form.fields method="post" {
                label for="username" { "Username" }
                input #username name="username" value=(form.assigned_name.unwrap_or(form.typed_name))
                    readonly[form.assigned_name.is_some()] autocomplete="username" autocapitalize="none" required;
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
