//! Affiliations with a pubsub node (XEP-0060 §4.1).

/// A user's affiliation with a pubsub node. The affiliation `none` is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PubsubAffiliation {
    /// An owner, who has all privileges on the node.
    Owner,
    /// A publisher, who may publish and read items.
    Publisher,
    /// A user who may publish items, but not read them.
    PublishOnly,
    /// A member, who may read items even under the `whitelist` access model.
    Member,
    /// A user who is banned from the node.
    Outcast,
}

impl PubsubAffiliation {
    const ALL: [Self; 5] = [
        Self::Owner,
        Self::Publisher,
        Self::PublishOnly,
        Self::Member,
        Self::Outcast,
    ];

    /// The value of the `affiliation` attribute.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Owner => "owner",
            Self::Publisher => "publisher",
            Self::PublishOnly => "publish-only",
            Self::Member => "member",
            Self::Outcast => "outcast",
        }
    }

    /// Parses the value of an `affiliation` attribute. Returns `None` for `none` and for unknown values.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|affiliation| affiliation.as_str() == name)
    }
}
