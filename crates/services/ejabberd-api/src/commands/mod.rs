//! The commands. To add one, write a function of its name, and list it here and in the manual.

mod accounts;
mod groups;
mod history;
mod messages;
mod room_options;
mod rooms;
mod roster;
mod server;
mod sessions;
mod subscriptions;
mod tokens;
mod vcard;

use futures_util::future::BoxFuture;
use rookery_admin::AdminError;

use prelude::{Call, CommandResult, Reply};
pub(crate) use vcard::VcardLocks;

/// A command of ejabberd's API.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) name: &'static str,
    /// The arguments of all versions, in the notation of [`crate::arguments`].
    pub(crate) signature: &'static str,
    pub(crate) run: fn(&Call) -> BoxFuture<'_, CommandResult<Reply>>,
}

macro_rules! commands {
    ($($module:ident::$name:ident($signature:literal),)*) => {
        &[$(Command {
            name: stringify!($name),
            signature: $signature,
            run: |call| Box::pin($module::$name(call)),
        }),*]
    };
}

pub(crate) const ALL: &[Command] = commands![
    accounts::register("user host|server password"),
    accounts::unregister("user host|server"),
    accounts::registered_users("host|server"),
    accounts::check_account("user host|server"),
    accounts::check_password("user host|server password"),
    accounts::change_password("user host|server newpass"),
    accounts::ban_account("user host|server reason?"),
    accounts::unban_account("user host|server"),
    accounts::get_offline_count("user host|server"),
    tokens::oauth_issue_token("user|jid host|server? ttl scopes"),
    tokens::oauth_revoke_token("token"),
    history::remove_mam_for_user("user host|server"),
    history::remove_mam_for_user_with_peer("user host|server with"),
    history::get_room_history("room|name service"),
    server::status(""),
    server::registered_vhosts(""),
    server::connected_users_number(""),
    server::stats("name"),
    server::stats_host("name host|server"),
    sessions::connected_users(""),
    sessions::connected_users_info(""),
    sessions::user_sessions_info("user host|server"),
    sessions::user_resources("user host|server"),
    sessions::get_presence("user host|server"),
    sessions::set_presence("user host|server resource type show status priority"),
    sessions::get_last("user host|server"),
    sessions::kick_user("user host|server"),
    sessions::kick_session("user host|server resource reason?"),
    roster::get_roster("user host|server"),
    roster::add_rosteritem(
        "localuser localhost|localserver user host|server nick groups|group? subs"
    ),
    roster::delete_rosteritem("localuser localhost|localserver user host|server"),
    groups::srg_create("group host|server label|name description display?"),
    groups::srg_delete("group host|server"),
    groups::srg_list("host|server"),
    groups::srg_get_info("group host|server"),
    groups::srg_get_members("group host|server"),
    groups::srg_user_add("user host|server group grouphost"),
    groups::srg_user_del("user host|server group grouphost"),
    vcard::get_vcard("user host|server name"),
    vcard::get_vcard2("user host|server name subname"),
    vcard::get_vcard2_multi("user host|server name subname"),
    vcard::set_vcard("user host|server name content"),
    vcard::set_vcard2("user host|server name subname content"),
    vcard::set_nickname("user host|server nickname"),
    messages::send_message("type from to subject? body"),
    messages::send_stanza("from to stanza"),
    messages::send_stanza_c2s("user host|server resource stanza"),
    messages::send_direct_invitation("room|name service password? reason? users?"),
    rooms::create_room("room|name service host|server"),
    rooms::create_room_with_opts("room|name service host|server options?"),
    rooms::destroy_room("room|name service"),
    rooms::muc_online_rooms("service|host"),
    rooms::get_room_options("room|name service"),
    rooms::change_room_option("room|name service option value"),
    rooms::get_room_occupants("room|name service"),
    rooms::get_room_occupants_number("room|name service"),
    rooms::get_room_affiliations("room|name service"),
    rooms::get_room_affiliation("room|name service jid"),
    rooms::set_room_affiliation("room|name service user|jid host|server? affiliation"),
    rooms::get_user_rooms("user host|server"),
    subscriptions::subscribe_room("user host|server? nick room|name service? nodes?"),
    subscriptions::subscribe_room_many("users? room|name service? nodes?"),
    subscriptions::unsubscribe_room("user host|server? room|name service?"),
    subscriptions::get_subscribers("room|name service"),
    subscriptions::get_user_subscriptions("user host|server"),
];

/// Generates a stanza id, or a password that nobody knows.
fn random_text() -> CommandResult<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| AdminError::failed(format!("no random bytes are available: {error}")))?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// Common imports of the commands.
mod prelude {
    pub(super) use rookery_admin::ErrorCode;
    pub(super) use serde_json::{Value, json};

    pub(super) use crate::arguments::{bounded, invalid, parse_jid};
    pub(super) use crate::call::{CONCURRENT_OPERATIONS, Call, Fields as _};
    pub(super) use crate::error::{CommandError, CommandResult, NO_ACCOUNT, Translate as _};
    pub(super) use crate::reply::{PAGE, Pages, Reply};
}
