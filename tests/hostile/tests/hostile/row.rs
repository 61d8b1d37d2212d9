//! Parser for the table of hostile inputs and their expected outcomes.

/// How far a connection is negotiated before the hostile input is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionStage {
    /// A TCP connection on which nothing has been sent.
    Tcp,
    /// An unencrypted stream, after its features.
    Clear,
    /// TLS is established, but no stream is open.
    Tls,
    /// An encrypted stream, after its features.
    Secured,
    /// Authenticated; the next stream is not open yet.
    Authenticated,
    /// The restarted stream after authentication, before resource binding.
    Reopened,
    /// A resource is bound.
    Bound,
    /// A connection to the component listener on which nothing has been sent.
    Component,
    /// A component has exchanged stream headers.
    Greeted,
    /// A component has completed its handshake.
    Joined,
    /// The row names a function in `acts`, which makes its own connections.
    Act,
}

/// The expected response to a hostile input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExpectedOutcome {
    /// A stream error with this condition, after which the server closes the stream and the connection.
    Stream(String),
    /// A SASL failure with this condition; the stream stays open.
    Sasl(String),
    /// A stanza error with this condition; the stream stays open.
    Stanza(String),
    /// An element with this name; the stream stays open.
    Element(String),
    /// An IQ result.
    Result,
    /// No response; the stream stays open.
    Ignored,
    /// The stanza is echoed with the client's own full JID in `from`.
    Stamped,
    /// The stream or the connection closes without an error.
    Closed,
    /// A TLS alert instead of XML.
    Alert,
    /// The test function that the table row names returns `Ok`.
    Holds,
}

/// One test case from the table.
#[derive(Clone, Debug)]
pub(crate) struct HostileInputCase {
    pub(crate) theme: &'static str,
    pub(crate) id: &'static str,
    pub(crate) stage: ConnectionStage,
    /// The inputs, in order. Each is sent after the outcome of the previous one.
    pub(crate) sent: Vec<&'static str>,
    pub(crate) outcomes: Vec<ExpectedOutcome>,
}

/// The name and contents of each table file.
const FILES: &[(&str, &str)] = &[
    ("headers", include_str!("../../table/headers.tsv")),
    ("restricted", include_str!("../../table/restricted.tsv")),
    ("malformed", include_str!("../../table/malformed.tsv")),
    ("characters", include_str!("../../table/characters.tsv")),
    ("namespaces", include_str!("../../table/namespaces.tsv")),
    ("sizes", include_str!("../../table/sizes.tsv")),
    ("order", include_str!("../../table/order.tsv")),
    ("sasl", include_str!("../../table/sasl.tsv")),
    ("scram", include_str!("../../table/scram.tsv")),
    ("tls", include_str!("../../table/tls.tsv")),
    ("addresses", include_str!("../../table/addresses.tsv")),
    ("binding", include_str!("../../table/binding.tsv")),
    ("stanzas", include_str!("../../table/stanzas.tsv")),
    ("roster", include_str!("../../table/roster.tsv")),
    ("keeping", include_str!("../../table/keeping.tsv")),
    ("registration", include_str!("../../table/registration.tsv")),
    ("patience", include_str!("../../table/patience.tsv")),
    ("components", include_str!("../../table/components.tsv")),
];

// === impl HostileInputCase ===

impl HostileInputCase {
    /// All rows, grouped by file.
    pub(crate) fn all() -> Vec<Vec<Self>> {
        FILES
            .iter()
            .map(|(theme, text)| Self::read(theme, text))
            .collect()
    }

    /// Formats a failure message with the row's name.
    pub(crate) fn failure(&self, what: &str) -> String {
        format!("{}/{}: {:?}: {what}", self.theme, self.id, self.outcomes)
    }

    fn read(theme: &'static str, text: &'static str) -> Vec<Self> {
        let lines = text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        lines.map(|line| Self::parse(theme, line)).collect()
    }

    fn parse(theme: &'static str, line: &'static str) -> Self {
        let columns: Vec<_> = line.split('\t').collect();
        let &[id, standard, stage, sent, outcomes, note] = &columns[..] else {
            panic!("{theme}: not six columns: {line}");
        };
        assert!(!standard.is_empty() && !note.is_empty(), "{theme}: {line}");
        let row = Self {
            theme,
            id,
            stage: ConnectionStage::parse(stage)
                .unwrap_or_else(|| panic!("{theme}: {id}: {stage}")),
            sent: sent.split("{then}").collect(),
            outcomes: outcomes.split(' ').map(ExpectedOutcome::parse).collect(),
        };
        assert_eq!(row.sent.len(), row.outcomes.len(), "{theme}: {id}");
        row
    }
}

// === impl ConnectionStage ===

impl ConnectionStage {
    fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "tcp" => Self::Tcp,
            "clear" => Self::Clear,
            "tls" => Self::Tls,
            "secured" => Self::Secured,
            "authenticated" => Self::Authenticated,
            "reopened" => Self::Reopened,
            "bound" => Self::Bound,
            "component" => Self::Component,
            "greeted" => Self::Greeted,
            "joined" => Self::Joined,
            "act" => Self::Act,
            _ => return None,
        })
    }
}

// === impl ExpectedOutcome ===

impl ExpectedOutcome {
    fn parse(text: &str) -> Self {
        match text.split_once(':') {
            Some(("stream", condition)) => Self::Stream(condition.to_owned()),
            Some(("sasl", condition)) => Self::Sasl(condition.to_owned()),
            Some(("stanza", condition)) => Self::Stanza(condition.to_owned()),
            Some(("element", name)) => Self::Element(name.to_owned()),
            _ => match text {
                "result" => Self::Result,
                "ignored" => Self::Ignored,
                "stamped" => Self::Stamped,
                "alert" => Self::Alert,
                "closed" => Self::Closed,
                "holds" => Self::Holds,
                _ => panic!("no outcome: {text}"),
            },
        }
    }
}
