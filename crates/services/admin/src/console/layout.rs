//! The frame of every page, and the login page.

use maud::{DOCTYPE, Markup, html};

use super::pages::PAGES;
use super::{CSRF_FIELD, ConsoleContext, PATH};

/// Wraps the content of a page. The navigation needs a login.
pub(super) fn frame(title: &str, cx: Option<&ConsoleContext<'_>>, content: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Rookery" }
                link rel="stylesheet" href={ (PATH) "style.css" };
                link rel="icon" href={ (PATH) "icon.svg" };
            }
            body {
                header {
                    a.brand href=(PATH) { img src={ (PATH) "icon.svg" } alt=""; "Rookery" }
                    @if let Some(cx) = cx { (navigation(cx)) }
                }
                main { h1 { (title) } (content) }
            }
        }
    }
}

fn navigation(cx: &ConsoleContext<'_>) -> Markup {
    let caller = &cx.session.caller;
    let usable = PAGES.iter().filter(|page| {
        page.subject.is_none()
            && page
                .sections
                .iter()
                .any(|(_, name)| cx.usable(name).is_some())
    });
    let links = usable
        .map(|page| (page.path, page.title))
        .chain([("operations", "All operations")]);
    html! {
        nav {
            @for (path, title) in links {
                a href={ (PATH) (path) } aria-current=[(cx.request.path == path).then_some("page")] { (title) }
            }
        }
        form.logout method="post" action={ (PATH) "logout" } {
            input type="hidden" name=(CSRF_FIELD) value=(cx.session.csrf);
            span { (caller.name) " · " (caller.role) @if let Some(host) = &caller.host { " of " (host) } }
            button { "Log out" }
        }
    }
}

pub(super) fn login(error: Option<&str>) -> Markup {
    let content = html! {
        @if let Some(error) = error { p.error role="alert" { (error) } }
        section {
            form.fields method="post" action={ (PATH) "login" } {
                label for="token" { "Token" }
                input #token name="token" type="password" autocomplete="current-password" required autofocus;
                small { "A token from " code { "[[admin.token]]" } ". " code { "rookery admin token" } " creates one." }
                button.primary { "Log in" }
            }
        }
    };
    frame("Log in", None, &content)
}

/// Turns the name of an operation or a field into a heading: `last_login` becomes "Last login".
pub(super) fn label(name: &str) -> String {
    let words = name.split('_').map(|word| match word {
        "jid" => "JID",
        "xml" => "XML",
        "url" => "URL",
        "uri" => "URI",
        "motd" => "message of the day",
        "vcard" => "vCard",
        "shut" => "closed gates",
        other => other,
    });
    let mut text = words.collect::<Vec<_>>().join(" ");
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}
