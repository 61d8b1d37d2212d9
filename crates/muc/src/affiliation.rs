//! Roles and affiliations (XEP-0045 §5), and their wire names.

/// A long-lived association with a room (§5.2), lowest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Affiliation {
    /// Banned.
    Outcast,
    /// No affiliation.
    #[default]
    None,
    /// On the member list.
    Member,
    /// May ban and add members.
    Admin,
    /// May do everything.
    Owner,
}

/// An occupant's privileges while in the room (§5.1), lowest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Not in the room.
    #[default]
    None,
    /// Without voice.
    Visitor,
    /// With voice.
    Participant,
    /// May kick, and grant voice.
    Moderator,
}

// === impl Affiliation ===

impl Affiliation {
    const ALL: [Self; 5] = [
        Self::Outcast,
        Self::None,
        Self::Member,
        Self::Admin,
        Self::Owner,
    ];

    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Outcast => "outcast",
            Self::None => "none",
            Self::Member => "member",
            Self::Admin => "admin",
            Self::Owner => "owner",
        }
    }

    /// Parses a wire name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }

    /// The default role on joining for this affiliation (§5.1.2).
    pub fn initial_role(self, is_moderated: bool) -> Role {
        match self {
            Self::Outcast => Role::None,
            Self::None if is_moderated => Role::Visitor,
            Self::None | Self::Member => Role::Participant,
            Self::Admin | Self::Owner => Role::Moderator,
        }
    }
}

// === impl Role ===

impl Role {
    /// All roles except `None`.
    pub(crate) const OF_OCCUPANTS: [Self; 3] = [Self::Moderator, Self::Participant, Self::Visitor];

    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Visitor => "visitor",
            Self::Participant => "participant",
            Self::Moderator => "moderator",
        }
    }

    /// Parses a wire name.
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::None].into_iter().chain(Self::OF_OCCUPANTS);
        all.into_iter().find(|it| it.as_str() == name)
    }
}
