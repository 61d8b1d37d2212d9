//! The settings of the defences against spam, and the port to block lists and forbidden phrases.
//!
//! `[abuse]` and `[host.abuse]` have the same optional keys, except that only `[abuse]` names lists.
//! [`AbuseConfig::policy`] takes
//! each value from the host, else from `[abuse]`, else from the [`Preset`]. Features, rooms and the administration read
//! the resulting [`AbusePolicy`], and ask [`SpamLists`] about addresses and text.

/// Declares a table of optional settings, and the struct of their values. Each key has its value without a preset, and
/// its value in the public one.
macro_rules! settings {
    (
        $(#[$table_doc:meta])*
        $config:ident => $rules:ident {
            $($(#[$doc:meta])* $key:ident: $type:ty = $none:expr, public $public:expr;)*
        }
    ) => {
        $(#[$table_doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(default, deny_unknown_fields)]
        pub struct $config {
            $($(#[$doc])* pub $key: Option<$type>,)*
        }

        #[doc = concat!("The values of [`", stringify!($config), "`] for one host.")]
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $rules {
            $($(#[$doc])* pub $key: $type,)*
        }

        impl $config {
            pub(crate) fn rules(&self, host: &Self, preset: crate::Preset) -> $rules {
                $rules {
                    $($key: host.$key.clone().or_else(|| self.$key.clone()).unwrap_or_else(|| match preset {
                        crate::Preset::None => $none,
                        crate::Preset::Public => $public,
                    }),)*
                }
            }
        }
    };
}

mod config;
mod contacts;
mod desk;
mod lists;
mod rooms;
mod signup;

pub use config::{AbuseConfig, AbusePolicy, HostAbuseConfig, InvalidSetting, Preset};
pub use contacts::{ContactRules, ContactsConfig, Strangers};
pub use desk::{DeskConfig, DeskRules, OccupantResolver, ReportedOccupant};
pub use lists::{BlockListConfig, ListScope, SpamListSource, SpamLists};
pub use rooms::{RoomRules, RoomsConfig};
pub use signup::{BrokenSignupRule, SignupConfig, SignupRules};
