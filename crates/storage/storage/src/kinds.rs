//! Lists all kinds of account record, so that the tests of backup, deletion and upgrade must cover each new kind.
//!
//! A debug build of the embedded store refuses to write a kind that is not listed, and `crates/server/tests/server/all_data`
//! fails until its fixture has a record of each listed kind.

/// Every kind of record that the server stores.
pub const ALL: &[&str] = &[
    "account_status",
    "approved_contact",
    "archive",
    "blocking",
    "chat_notifications",
    "cleared_room",
    "client",
    "correspondent",
    "directed_presence",
    "first_contacts",
    "host.block_list",
    "host.certificate",
    "host.deleted_name",
    "host.group",
    "host.group_member",
    "host.invitation",
    "host.message",
    "host.options",
    "host.report",
    "host.reserved_name",
    "host.revision",
    "host.scram",
    "host.upload_store",
    "host.user_report",
    "invitation",
    "invited_by",
    "last_activity",
    "login_token",
    "muc.affiliation",
    "muc.follower",
    "muc.hat",
    "muc.notified",
    "muc.occupant",
    "muc.occupied",
    "muc.room",
    "muc.subject",
    "muc.vcard",
    "password_reset",
    "privacy",
    "private",
    "pubsub_index",
    "pubsub_item",
    "pubsub_node",
    "push",
    "push_progress",
    "removed_contact",
    "report",
    "room_position",
    "room_service",
    "sip.subscription",
    "upload_url",
    "vcard",
    "vcard_avatar",
];

/// Whether `kind` is in [`ALL`], or is one of the two record kinds that only the storage tests use.
pub fn is_listed(kind: &str) -> bool {
    ALL.contains(&kind) || matches!(kind, "card" | "note")
}
