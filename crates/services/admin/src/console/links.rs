//! The pages and forms that the rows of an answer link to.

/// A link from a table's row to the form of an operation.
pub(super) struct RowAction {
    pub(super) label: &'static str,
    pub(super) operation: &'static str,
    /// The form's fields that the row supplies, each with the column that has its value.
    pub(super) fields: &'static [(&'static str, &'static str)],
}

/// Whether an operation destroys data or locks users out, judged by its verb.
pub(super) fn is_dangerous(operation: &str) -> bool {
    let verbs = [
        "ban_",
        "block_sender",
        "delete_",
        "destroy_",
        "erase_",
        "log_out",
        "remove_",
        "revoke_",
        "suspend_",
    ];
    verbs.iter().any(|it| operation.starts_with(it))
}

/// The page and the field that a value links to, by the table and the column that show it.
pub(super) fn target(table: &str, column: &str) -> Option<(&'static str, &'static str)> {
    match (table, column) {
        (
            "users" | "members" | "sessions" | "occupants" | "followers" | "affiliations",
            "jid" | "users",
        )
        | ("accounts", "name")
        | ("senders", "sender")
        | ("reports" | "messages", "reporter")
        | ("contacts", "contact") => Some(("user", "jid")),
        ("rooms", "rooms" | "room" | "jid" | "name") => Some(("room", "jid")),
        ("hosts", "hosts" | "host" | "name") => Some(("host", "host")),
        _ => None,
    }
}

/// The buttons of each row in a table of an operation's answer.
pub(super) fn row_actions(operation: &str, table: &str) -> Vec<RowAction> {
    let action = |label, operation, fields| RowAction {
        label,
        operation,
        fields,
    };
    let mut actions = match operation {
        "top" if table != "rooms" => {
            vec![action("Slow down", "limit_sender", &[("sender", "name")])]
        }
        "list_reports" => vec![action(
            "Dismiss",
            "dismiss_reports",
            &[("sender", "sender")],
        )],
        _ => Vec::new(),
    };
    actions.extend(row_action(operation, table));
    actions
}

/// The link of each row in an operation's table.
fn row_action(operation: &str, table: &str) -> Option<RowAction> {
    let (label, operation, fields): (_, _, &[_]) = match (operation, table) {
        ("list_sender_limits", _) => ("Release", "release_sender", &[("sender", "sender")]),
        ("list_reports", _) => ("Ban", "ban_senders", &[("senders", "sender")]),
        ("top", "accounts") => ("Ban", "ban_user", &[("jid", "name")]),
        ("top", "hosts") => ("Suspend", "suspend_host", &[("host", "name")]),
        ("top", "addresses" | "domains") => ("Block", "block_sender", &[("sender", "name")]),
        ("list_sessions", _) => ("Disconnect", "disconnect", &[("jid", "jid")]),
        ("list_devices", _) => ("Remove", "remove_device", &[("id", "id")]),
        ("list_contacts", _) => ("Remove", "remove_contact", &[("contact", "contact")]),
        ("list_groups", _) => (
            "Members",
            "list_group_members",
            &[("host", "host"), ("group", "group")],
        ),
        ("list_group_members", _) => ("Remove", "remove_group_members", &[("members", "jid")]),
        ("list_invitations", _) => ("Revoke", "revoke_invitation", &[("id", "id")]),
        ("list_reserved_names", _) => ("Release", "release_name", &[("jid", "jid")]),
        ("list_pubsub_nodes", _) => ("Delete", "delete_pubsub_node", &[("node", "node")]),
        ("list_tokens", _) => (
            "Revoke",
            "revoke_token",
            &[("name", "name"), ("host", "host")],
        ),
        ("list_files", _) => ("Delete", "delete_file", &[("file", "file")]),
        ("list_streams", _) => ("Close", "close_streams", &[("domain", "domain")]),
        ("list_room_followers", _) => ("Unsubscribe", "remove_room_subscriber", &[("user", "jid")]),
        ("show_room", "occupants") => ("Kick", "kick_occupant", &[("nick", "nick")]),
        ("show_room", "affiliations") => (
            "Change",
            "set_affiliation",
            &[("user", "jid"), ("affiliation", "affiliation")],
        ),
        _ => return None,
    };
    Some(RowAction {
        label,
        operation,
        fields,
    })
}
