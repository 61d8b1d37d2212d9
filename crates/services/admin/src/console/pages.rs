//! The console's pages. Each shows the answers of some operations, and links to the forms of others.

use maud::{Markup, html};

use super::layout::label;
use super::{ConsoleContext, PATH, forms};

/// A page. Its query string supplies the fields of its operations.
pub(super) struct Page {
    pub(super) path: &'static str,
    pub(super) title: &'static str,
    /// The field that names the page's user or room. A page without one is in the navigation.
    pub(super) subject: Option<&'static str>,
    /// The fields by which the page can be filtered.
    filters: &'static [&'static str],
    /// The title and the operation of each section.
    pub(super) sections: &'static [(&'static str, &'static str)],
    /// The operations whose forms the page links to.
    actions: &'static [&'static str],
}

pub(super) const PAGES: &[Page] = &[
    Page {
        path: "",
        title: "Overview",
        subject: None,
        filters: &[],
        sections: &[("Health", "node_health"), ("Cluster", "cluster_status")],
        actions: &[],
    },
    Page {
        path: "hosts",
        title: "Hosts",
        subject: None,
        filters: &["query"],
        sections: &[("Hosts", "search_hosts")],
        actions: &["add_host"],
    },
    Page {
        path: "host",
        title: "Host",
        subject: Some("host"),
        filters: &[],
        sections: &[("Host", "show_host")],
        actions: &[
            "search_users",
            "list_rooms",
            "announce",
            "set_motd",
            "create_invitation",
            "list_reserved_names",
            "configure_host",
            "set_host_certificate",
            "remove_host",
        ],
    },
    Page {
        path: "users",
        title: "Users",
        subject: None,
        filters: &["query", "host"],
        sections: &[("Accounts", "search_users")],
        actions: &[
            "add_user",
            "create_invitation",
            "list_invitations",
            "list_reserved_names",
            "announce",
            "set_motd",
            "remove_unused_users",
        ],
    },
    Page {
        path: "user",
        title: "User",
        subject: Some("jid"),
        filters: &[],
        sections: &[
            ("Account", "show_user"),
            ("Sessions", "list_sessions"),
            ("Failed logins", "list_failed_logins"),
        ],
        actions: &[
            "set_password",
            "create_reset_link",
            "disconnect",
            "ban_user",
            "unban_user",
            "start_trace",
            "show_trace",
            "list_contacts",
            "list_blocked",
            "show_vcard",
            "list_files",
            "delete_user",
        ],
    },
    Page {
        path: "sessions",
        title: "Sessions",
        subject: None,
        filters: &["jid", "node"],
        sections: &[
            ("Sessions", "list_sessions"),
            ("Failed logins", "list_failed_logins"),
        ],
        actions: &[],
    },
    Page {
        path: "rooms",
        title: "Rooms",
        subject: None,
        filters: &["host"],
        sections: &[("Rooms", "list_rooms")],
        actions: &["create_room"],
    },
    Page {
        path: "room",
        title: "Room",
        subject: Some("jid"),
        filters: &[],
        sections: &[("Room", "show_room"), ("Options", "list_room_options")],
        actions: &[
            "configure_room",
            "post_to_room",
            "set_affiliation",
            "erase_messages",
            "destroy_room",
        ],
    },
    Page {
        path: "federation",
        title: "Federation",
        subject: None,
        filters: &["domain"],
        sections: &[("Streams", "list_streams")],
        actions: &[],
    },
];

/// The page and the field that a value links to, by the operation and the column that show it.
pub(super) fn link_target(operation: &str, column: &str) -> Option<(&'static str, &'static str)> {
    match (operation, column) {
        ("search_users" | "list_sessions" | "remove_unused_users", "jid")
        | ("list_users", "users") => Some(("user", "jid")),
        ("list_rooms", "rooms") => Some(("room", "jid")),
        ("list_hosts", "hosts") | ("search_hosts", "host") => Some(("host", "host")),
        _ => None,
    }
}

/// A link from a table's row to the form of an operation.
pub(super) struct RowAction {
    pub(super) label: &'static str,
    pub(super) operation: &'static str,
    /// The form's field that the row supplies.
    pub(super) field: &'static str,
    /// The row's column with that value.
    pub(super) column: &'static str,
}

/// The links of each row in an operation's table.
pub(super) fn row_actions(operation: &str, table: &str) -> Vec<RowAction> {
    let action = |label, operation, field, column| RowAction {
        label,
        operation,
        field,
        column,
    };
    match (operation, table) {
        ("cluster_status", "nodes") => {
            vec![
                action("Drain", "drain_node", "node", "id"),
                action("Undrain", "undrain_node", "node", "id"),
            ]
        }
        ("list_sessions", "sessions") => vec![action("Disconnect", "disconnect", "jid", "jid")],
        ("list_contacts", "contacts") => {
            vec![action("Remove", "remove_contact", "contact", "contact")]
        }
        ("list_invitations", "invitations") => {
            vec![action("Revoke", "revoke_invitation", "id", "id")]
        }
        ("list_reserved_names", "names") => vec![action("Release", "release_name", "jid", "jid")],
        ("list_pubsub_nodes", "nodes") => {
            vec![action("Delete", "delete_pubsub_node", "node", "node")]
        }
        ("list_files", "files") => vec![action("Delete", "delete_file", "file", "file")],
        ("list_streams", "streams") => vec![action("Close", "close_streams", "domain", "domain")],
        ("show_room", "occupants") => vec![action("Kick", "kick_occupant", "nick", "nick")],
        _ => Vec::new(),
    }
}

pub(super) fn content(cx: &ConsoleContext<'_>, page: &Page, sections: &[(&str, Markup)]) -> Markup {
    let actions = page.actions.iter().filter_map(|name| cx.usable(name));
    let has_charts = page.path.is_empty() && cx.usable("node_health").is_some();
    html! {
        @if !page.filters.is_empty() {
            form.filters role="search" {
                @for name in page.filters {
                    input name=(name) placeholder=(label(name)) aria-label=(label(name)) value=[cx.request.value(name)];
                }
                button.primary { "Search" }
            }
        }
        p.actions {
            @for operation in actions {
                a.button href=(forms::link(cx, operation, &cx.request.pairs)) { (label(operation.spec.name)) }
            }
        }
        @if has_charts {
            div.charts {
                @for (key, title) in [("sessions", "Sessions"), ("messages", "Messages per second"), ("logins", "Logins per second")] {
                    figure data-chart=(key) {
                        figcaption { (title) output { "…" } }
                        svg viewBox="0 0 100 30" preserveAspectRatio="none" aria-hidden="true" { polyline {} }
                    }
                }
            }
            script src={ (PATH) "charts.js" } defer {}
        }
        @for (title, content) in sections { section { h2 { (title) } (content) } }
        @if sections.is_empty() { p.empty { "Your role may not view this page." } }
    }
}
