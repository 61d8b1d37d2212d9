//! The tree of options, which records what the translation has read.

use std::cell::Cell;

const UNKNOWN_MODULE: &str =
    "no counterpart; your backend can take its place, see docs/operations/extending.md";

/// Advice for untranslated options and modules, by the start of their names.
const ADVICE: [(&[&str], &str); 8] = [
    (
        &[
            "sql_",
            "new_sql_schema",
            "update_sql_schema",
            "redis_",
            "default_ram_db",
            "ram_db_type",
        ],
        "not used; to leave the embedded store, give [store] a new, empty database",
    ),
    (
        &["api_permissions", "oauth_"],
        "the API takes only tokens; create one with `rookery token create`. For logins by X-OAUTH2, see host.auth.login_tokens",
    ),
    (
        &["shaper"],
        "not translated, because bursts differ; see limits.bytes_per_second and federation.bytes_per_second",
    ),
    (
        &["welcome_message"],
        "set it with `rookery motd set --welcome`",
    ),
    (
        &[
            "ciphers",
            "c2s_ciphers",
            "s2s_ciphers",
            "dhfile",
            "c2s_dhfile",
            "s2s_dhfile",
        ],
        "the cipher suites are fixed",
    ),
    (
        &[
            "protocol_options",
            "c2s_protocol_options",
            "s2s_protocol_options",
        ],
        "only TLS 1.2 and 1.3 are offered; see tls.min_version",
    ),
    (&["log_"], "the log goes to standard error"),
    (
        &["use_proxy_protocol"],
        "name the proxies in the listener's proxy_protocol.trusted; for HTTP, use trusted_proxies",
    ),
];

/// A YAML value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    /// The key, unless this is a list item or the root.
    pub(crate) key: Option<String>,
    /// The text of a scalar.
    pub(crate) text: Option<String>,
    /// The items of a list, or the entries of a map. Keys may repeat, as in ejabberd.
    pub(crate) children: Vec<Node>,
    pub(crate) mark: Cell<Mark>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mark {
    #[default]
    Unread,
    /// Read; its children have their own marks.
    Read,
    /// Needs no report, and neither do its children.
    Accepted,
    /// Reported with this text, instead of its children.
    Noted(&'static str),
}

/// An option that may be absent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Entry<'a>(Option<&'a Node>);

impl Node {
    pub(crate) fn root(&self) -> Entry<'_> {
        Entry(Some(self))
    }

    /// One line for each option that is unread or has a note.
    pub(crate) fn unmatched(&self) -> Vec<String> {
        let mut lines = Vec::new();
        self.report("", &mut lines);
        lines
    }

    fn report(&self, parent: &str, lines: &mut Vec<String>) {
        for (index, child) in self.children.iter().enumerate() {
            let key = child.key.as_deref().unwrap_or_default();
            let path = match (key, parent) {
                ("", "listen") => {
                    format!("listen[{} {}]", child.peek("module"), child.peek("port"))
                }
                ("", _) => format!("{parent}[{}]", index + 1),
                (_, "") => key.to_owned(),
                _ => format!("{parent}.{key}"),
            };
            match child.mark.get() {
                Mark::Unread => {
                    let unknown = if key.starts_with("mod_") {
                        UNKNOWN_MODULE
                    } else {
                        "no counterpart"
                    };
                    let advice = ADVICE
                        .iter()
                        .find(|(names, _)| names.iter().any(|it| key.starts_with(it)));
                    lines.push(format!("{path}: {}", advice.map_or(unknown, |it| it.1)));
                }
                Mark::Read => child.report(&path, lines),
                Mark::Accepted => {}
                Mark::Noted(note) => lines.push(format!("{path}: {note}")),
            }
        }
    }

    fn peek(&self, key: &str) -> &str {
        let child = self
            .children
            .iter()
            .find(|it| it.key.as_deref() == Some(key));
        child.and_then(|it| it.text.as_deref()).unwrap_or("?")
    }
}

impl<'a> Entry<'a> {
    pub(crate) fn exists(self) -> bool {
        self.0.is_some()
    }

    /// This option, or else `other`.
    pub(crate) fn or(self, other: Self) -> Self {
        Self(self.0.or(other.0))
    }

    pub(crate) fn key(self) -> Option<&'a str> {
        self.0?.key.as_deref()
    }

    fn children(self) -> impl Iterator<Item = Self> {
        self.0
            .into_iter()
            .flat_map(|it| &it.children)
            .map(Node::root)
    }

    fn read(self) -> Self {
        if let Some(node) = self.0.filter(|it| it.mark.get() == Mark::Unread) {
            node.mark.set(Mark::Read);
        }
        self
    }

    /// Reads the last entry with this key.
    pub(crate) fn get(self, key: &str) -> Self {
        self.children()
            .filter(|it| it.key() == Some(key))
            .last()
            .unwrap_or_default()
            .read()
    }

    /// Reads all children. A scalar is a list of itself.
    pub(crate) fn items(self) -> Vec<Self> {
        if self.text().is_some() {
            vec![self]
        } else {
            self.children().map(Self::read).collect()
        }
    }

    /// Reads `a`, `[a, {b: c}]` or `{b: c}` as pairs of a name and its value, if it has one.
    pub(crate) fn pairs(self) -> Vec<(&'a str, Self)> {
        if let Some(text) = self.text() {
            return vec![(text, Self::default())];
        }
        let items = self.items().into_iter();
        items
            .flat_map(|it| it.key().map_or_else(|| it.pairs(), |key| vec![(key, it)]))
            .collect()
    }

    pub(crate) fn text(self) -> Option<&'a str> {
        self.0?.text.as_deref()
    }

    pub(crate) fn texts(self) -> Vec<&'a str> {
        self.items()
            .into_iter()
            .filter_map(|it| it.parse(Some))
            .collect()
    }

    /// Parses a scalar, and reports it if that fails.
    pub(crate) fn parse<T>(self, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let value = self.text().and_then(parse);
        if value.is_none() {
            self.note("this value has no counterpart");
        }
        value
    }

    pub(crate) fn flag(self) -> Option<bool> {
        self.parse(|text| match text {
            "true" | "on" | "yes" | "y" => Some(true),
            "false" | "off" | "no" | "n" => Some(false),
            _ => None,
        })
    }

    pub(crate) fn is_on(self) -> bool {
        self.flag() == Some(true)
    }

    /// A positive number.
    pub(crate) fn number(self) -> Option<i64> {
        self.parse(|text| text.parse().ok().filter(|it| *it > 0))
    }

    /// A duration such as `90` or `5 min`.
    pub(crate) fn seconds(self) -> Option<i64> {
        self.parse(|text| {
            let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
            let factor = match unit.trim() {
                "" | "s" | "sec" | "secs" | "second" | "seconds" => 1,
                "m" | "min" | "mins" | "minute" | "minutes" => 60,
                "h" | "hour" | "hours" => 3600,
                "d" | "day" | "days" => 86_400,
                _ => return None,
            };
            Some(i64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * factor)
        })
    }

    /// Leaves this option and its children out of the report, unless it gets a note.
    pub(crate) fn accept(self) -> Self {
        if let Some(node) = self.0.filter(|it| !matches!(it.mark.get(), Mark::Noted(_))) {
            node.mark.set(Mark::Accepted);
        }
        self
    }

    /// Reports this option, if it exists.
    pub(crate) fn note(self, note: &'static str) {
        if let Some(node) = self.0 {
            node.mark.set(Mark::Noted(note));
        }
    }
}
