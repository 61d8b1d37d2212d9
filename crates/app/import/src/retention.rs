//! The retention settings that apply to an archive.

use rookery_config::RookeryConfig;
use rookery_stanza::BareJid;

pub(crate) const DAY: u64 = 86_400_000;

/// A setting with its name; 0 means no limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    pub(crate) setting: &'static str,
    pub(crate) value: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    pub(crate) days: Limit,
    pub(crate) messages: Limit,
}

impl Limit {
    /// For a number of days, the time before which messages have expired.
    pub(crate) fn cutoff(self, now: u64) -> u64 {
        if self.value == 0 {
            0
        } else {
            now.saturating_sub(self.value * DAY)
        }
    }

    fn replaced(self, setting: &'static str, value: Option<u64>) -> Self {
        value.map_or(self, |value| Self { setting, value })
    }
}

impl Retention {
    pub(crate) fn of_accounts(config: &RookeryConfig, domain: &str) -> Self {
        let host = config.host.iter().find(|it| is_domain(&it.name, domain));
        let days = Limit {
            setting: "archive.max_age_days",
            value: config.archive.max_age_days.into(),
        };
        let messages = Limit {
            setting: "archive.max_messages",
            value: config.archive.max_messages as u64,
        };
        Self {
            days: days.replaced(
                "host.archive_max_age_days",
                host.and_then(|it| it.archive_max_age_days).map(u64::from),
            ),
            messages: messages.replaced(
                "host.archive_max_messages",
                host.and_then(|it| Some(it.archive_max_messages? as u64)),
            ),
        }
    }

    pub(crate) fn of_rooms(config: &RookeryConfig) -> Self {
        Self {
            days: Limit {
                setting: "muc.archive_max_age_days",
                value: config.muc.archive_max_age_days.into(),
            },
            messages: Limit {
                setting: "",
                value: 0,
            },
        }
    }
}

/// Whether a name in the configuration stands for a prepared domain.
pub(crate) fn is_domain(name: &str, domain: &str) -> bool {
    BareJid::parse(name).is_ok_and(|it| it.as_str() == domain)
}
