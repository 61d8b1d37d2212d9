//! The commands of XEP-0133 §4, and the operations that each runs.

use rookery_auth::HostMessageKind;
use rookery_stanza::payload::data_form::FormFieldType;

pub(super) struct CommandDefinition {
    pub(super) node: &'static str,
    pub(super) name: &'static str,
    pub(super) fields: &'static [CommandField],
    pub(super) action: CommandAction,
}

pub(super) struct CommandField {
    pub(super) name: &'static str,
    pub(super) kind: FormFieldType,
    pub(super) label: &'static str,
    pub(super) is_required: bool,
}

#[derive(Clone, Copy)]
pub(super) enum CommandAction {
    /// Runs this operation with `accountjid` and `password`.
    WithPassword(&'static str),
    /// Runs this operation for each of `accountjids`.
    ForEach(&'static str),
    Roster,
    LastLogin,
    Statistics,
    /// Counts these users into this field.
    Count(UserSet, &'static str),
    /// Lists these users in this field.
    List(UserSet, &'static str),
    Announce,
    /// Sets this message to the text of the command's one field.
    SetMessage(HostMessageKind),
    DeleteMessage(HostMessageKind),
}

#[derive(Clone, Copy)]
pub(super) enum UserSet {
    Registered,
    Online,
    Banned,
    /// Online, with a connected session.
    Active,
    /// Online, but all sessions wait to be resumed (XEP-0198).
    Idle,
}

const fn required(name: &'static str, kind: FormFieldType, label: &'static str) -> CommandField {
    CommandField {
        name,
        kind,
        label,
        is_required: true,
    }
}

pub(super) const ACCOUNT: CommandField =
    required("accountjid", FormFieldType::JidSingle, "Account");
pub(super) const ACCOUNTS: CommandField =
    required("accountjids", FormFieldType::JidMulti, "Accounts");
pub(super) const PASSWORD: CommandField =
    required("password", FormFieldType::TextPrivate, "Password");
pub(super) const PASSWORD_AGAIN: CommandField = required(
    "password-verify",
    FormFieldType::TextPrivate,
    "Password again",
);
pub(super) const ANNOUNCEMENT: CommandField =
    required("announcement", FormFieldType::TextMulti, "Announcement");
pub(super) const MOTD: CommandField =
    required("motd", FormFieldType::TextMulti, "Message of the day");
pub(super) const WELCOME: CommandField =
    required("welcome", FormFieldType::TextMulti, "Welcome message");
pub(super) const MAX_ITEMS: CommandField = CommandField {
    is_required: false,
    ..required(
        "max_items",
        FormFieldType::ListSingle,
        "Maximum number of users",
    )
};

macro_rules! commands {
    ($($node:literal, $name:literal, $fields:expr, $action:expr;)+) => {
        pub(super) const COMMANDS: &[CommandDefinition] = &[$(CommandDefinition {
            node: concat!("http://jabber.org/protocol/admin#", $node),
            name: $name,
            fields: &$fields,
            action: $action,
        }),+];
    };
}

commands! {
    "add-user", "Add a user", [ACCOUNT, PASSWORD, PASSWORD_AGAIN], CommandAction::WithPassword("add_user");
    "delete-user", "Delete users", [ACCOUNTS], CommandAction::ForEach("delete_user");
    "disable-user", "Ban users", [ACCOUNTS], CommandAction::ForEach("ban_user");
    "reenable-user", "Unban users", [ACCOUNTS], CommandAction::ForEach("unban_user");
    "end-user-session", "End sessions", [ACCOUNTS], CommandAction::ForEach("disconnect");
    "change-user-password", "Change a password", [ACCOUNT, PASSWORD], CommandAction::WithPassword("set_password");
    "get-user-roster", "Show a roster", [ACCOUNTS], CommandAction::Roster;
    "get-user-lastlogin", "Show the last login", [ACCOUNTS], CommandAction::LastLogin;
    "user-stats", "Show a user's statistics", [ACCOUNT], CommandAction::Statistics;
    "get-registered-users-num", "Count users", [], CommandAction::Count(UserSet::Registered, "registeredusersnum");
    "get-online-users-num", "Count online users", [], CommandAction::Count(UserSet::Online, "onlineusersnum");
    "get-registered-users-list", "List users", [MAX_ITEMS],
        CommandAction::List(UserSet::Registered, "registereduserjids");
    "get-online-users-list", "List online users", [MAX_ITEMS], CommandAction::List(UserSet::Online, "onlineuserjids");
    "get-disabled-users-num", "Count banned users", [], CommandAction::Count(UserSet::Banned, "disabledusersnum");
    "get-active-users-num", "Count connected users", [], CommandAction::Count(UserSet::Active, "activeusersnum");
    "get-idle-users-num", "Count idle users", [], CommandAction::Count(UserSet::Idle, "idleusersnum");
    "get-disabled-users-list", "List banned users", [MAX_ITEMS], CommandAction::List(UserSet::Banned, "disableduserjids");
    "get-active-users", "List connected users", [MAX_ITEMS], CommandAction::List(UserSet::Active, "activeuserjids");
    // §4.22 has no field of its own.
    "get-idle-users", "List idle users", [MAX_ITEMS], CommandAction::List(UserSet::Idle, "activeuserjids");
    "announce", "Send an announcement to online users", [ANNOUNCEMENT], CommandAction::Announce;
    "set-motd", "Set the message of the day", [MOTD], CommandAction::SetMessage(HostMessageKind::Motd);
    "edit-motd", "Edit the message of the day", [MOTD], CommandAction::SetMessage(HostMessageKind::Motd);
    "delete-motd", "Delete the message of the day", [], CommandAction::DeleteMessage(HostMessageKind::Motd);
    "set-welcome", "Set the welcome message", [WELCOME], CommandAction::SetMessage(HostMessageKind::Welcome);
    "delete-welcome", "Delete the welcome message", [], CommandAction::DeleteMessage(HostMessageKind::Welcome);
}
