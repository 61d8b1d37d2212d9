//! §4.1: affiliations with a node.

/// An entity's affiliation with a node. The affiliation `none` is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Affiliation {
    /// May do everything.
    Owner,
    /// May publish and read.
    Publisher,
    /// May only publish.
    PublishOnly,
    /// May read, also under the `whitelist` access model.
    Member,
    /// Is banned.
    Outcast,
}

impl Affiliation {
    const ALL: [Self; 5] = [
        Self::Owner,
        Self::Publisher,
        Self::PublishOnly,
        Self::Member,
        Self::Outcast,
    ];

    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Owner => "owner",
            Self::Publisher => "publisher",
            Self::PublishOnly => "publish-only",
            Self::Member => "member",
            Self::Outcast => "outcast",
        }
    }

    /// Parses a wire name. `None` for `none` and for unknown names.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|affiliation| affiliation.as_str() == name)
    }
}
