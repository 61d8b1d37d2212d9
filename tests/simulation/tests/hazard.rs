//! Counts the faults and races that occur in simulation runs, to show that the runs really exercise them.

use std::collections::BTreeMap;

use crate::checker::Excuse;

/// A fault or race that the server must handle and that the simulation must cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hazard {
    Crash,
    CrashWithAppendUnanswered,
    UnansweredAppendSurvived,
    UnansweredAppendLost,
    CrashBetweenAppendAndDelivery,
    CrashBetweenTheRowsOfBothSides,
    CopyLost,
    ConfirmLostInCrash,
    ConfirmFailed,
    ConfirmedAgain,
    ReadWaitedForConfirmation,
    SeveralAppends,
    AppendFailed,
    FailedAppendTookEffect,
    ReadFailed,
    LoadFailed,
    StoreHung,
    StoreOutage,
    WaitedForStore,
    CaughtUpFromRoomLog,
    Burst,
    NodeStarved,
    FaultsOverlapped,
    WaitedTooLong,
    AnsweredUnacknowledged,
    ConnectionCut,
    CutWithStanzasOnTheWire,
    Resumed,
    ResumedWithStanzasSentAgain,
    ClientSentAgain,
    ResumeDuringAppend,
    ExpiredDuringResume,
    ResumeAfterExpiry,
    Expired,
    ExpiredWithRowsUnacknowledged,
    NewMessageDuringReplay,
    ReplayedWithDelay,
    CarbonCopy,
    SilentClient,
    SessionQueueFull,
    HomeQueueFull,
    ResourceTaken,
    HandedWhileBinding,
    MessageForNegativePriority,
    RowHandedToSeveral,
    HomeRestarted,
    PushSent,
    /// The push service was away.
    PushRefused,
    QueuedForDetachedClient,
    // The following hazards need several nodes.
    AccountLeftNode,
    HomeRebuilt,
    HomeFencedAtStart,
    AppendFencedOff,
    WriteFencedOff,
    StanzasReturned,
    UnsettledTakenBack,
    PeerQueueFull,
    PeerConnectionBroke,
    ProposedTwice,
    SessionMoved,
    ResumedOnAnotherNode,
    NodeReplacedAtOnce,
    NodeDeclaredDead,
    NodePartitioned,
    NodeFrozen,
    NodeDrained,
    AllNodesRestarted,
    SessionRestored,
    SlowNameResolution,
    // The following hazards concern rooms and other services.
    ServiceHomeRecalled,
    RoomMessageRead,
    NotificationRead,
    SentToRemoteDomain,
    SentToComponent,
    // The following hazards need the workload of followers.
    WrapperRead,
    FollowerRemoved,
    SubscriberWoken,
    PhoneWoken,
    PhoneLeft,
    /// The checker has accepted a broken guarantee.
    Excused(Excuse),
}

/// Minimum number of occurrences of each hazard in ten thousand runs.
pub(crate) const MIN_OCCURRENCES: &[(Hazard, u64)] = &[
    (Hazard::Crash, 5000),
    (Hazard::CrashWithAppendUnanswered, 1000),
    (Hazard::UnansweredAppendSurvived, 500),
    (Hazard::UnansweredAppendLost, 500),
    (Hazard::CrashBetweenAppendAndDelivery, 250),
    (Hazard::CrashBetweenTheRowsOfBothSides, 500),
    (Hazard::CopyLost, 100),
    (Hazard::ConfirmLostInCrash, 10),
    (Hazard::ConfirmFailed, 100),
    (Hazard::ConfirmedAgain, 50),
    (Hazard::ReadWaitedForConfirmation, 10),
    (Hazard::SeveralAppends, 1000),
    (Hazard::AppendFailed, 1000),
    (Hazard::FailedAppendTookEffect, 500),
    (Hazard::ReadFailed, 100),
    (Hazard::LoadFailed, 100),
    (Hazard::StoreHung, 100),
    (Hazard::StoreOutage, 500),
    (Hazard::WaitedForStore, 2500),
    (Hazard::CaughtUpFromRoomLog, 50),
    (Hazard::Burst, 500),
    (Hazard::NodeStarved, 100),
    (Hazard::FaultsOverlapped, 50),
    (Hazard::WaitedTooLong, 100),
    (Hazard::AnsweredUnacknowledged, 20),
    (Hazard::ConnectionCut, 10000),
    (Hazard::CutWithStanzasOnTheWire, 5000),
    (Hazard::Resumed, 5000),
    (Hazard::ResumedWithStanzasSentAgain, 1000),
    (Hazard::ClientSentAgain, 1000),
    (Hazard::ResumeDuringAppend, 500),
    (Hazard::ExpiredDuringResume, 5),
    (Hazard::ResumeAfterExpiry, 200),
    (Hazard::Expired, 1000),
    (Hazard::ExpiredWithRowsUnacknowledged, 500),
    (Hazard::NewMessageDuringReplay, 500),
    (Hazard::ReplayedWithDelay, 10000),
    (Hazard::CarbonCopy, 10000),
    (Hazard::SilentClient, 100),
    (Hazard::SessionQueueFull, 100),
    (Hazard::HomeQueueFull, 100),
    (Hazard::ResourceTaken, 500),
    (Hazard::HandedWhileBinding, 20),
    (Hazard::MessageForNegativePriority, 1000),
    (Hazard::RowHandedToSeveral, 1000),
    (Hazard::HomeRestarted, 50),
    (Hazard::PushSent, 10000),
    (Hazard::PushRefused, 1000),
    (Hazard::QueuedForDetachedClient, 1000),
    (Hazard::AccountLeftNode, 1000),
    (Hazard::HomeRebuilt, 1000),
    (Hazard::HomeFencedAtStart, 10),
    (Hazard::AppendFencedOff, 10),
    (Hazard::StanzasReturned, 100),
    (Hazard::UnsettledTakenBack, 500),
    (Hazard::PeerQueueFull, 10),
    (Hazard::PeerConnectionBroke, 1000),
    (Hazard::ProposedTwice, 1000),
    (Hazard::SessionMoved, 500),
    (Hazard::ResumedOnAnotherNode, 500),
    (Hazard::NodeReplacedAtOnce, 500),
    (Hazard::NodeDeclaredDead, 500),
    (Hazard::NodePartitioned, 250),
    (Hazard::NodeFrozen, 250),
    (Hazard::NodeDrained, 500),
    (Hazard::AllNodesRestarted, 500),
    (Hazard::SessionRestored, 1000),
    (Hazard::SlowNameResolution, 500),
    (Hazard::ServiceHomeRecalled, 50),
    (Hazard::RoomMessageRead, 10000),
    (Hazard::NotificationRead, 5000),
    (Hazard::SentToRemoteDomain, 2500),
    (Hazard::SentToComponent, 2500),
];

/// Number of occurrences of each hazard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HazardCounts(BTreeMap<Hazard, u64>);

impl HazardCounts {
    pub(crate) fn record(&mut self, hazard: Hazard) {
        self.times(hazard, 1);
    }

    pub(crate) fn times(&mut self, hazard: Hazard, times: u64) {
        *self.0.entry(hazard).or_default() += times;
    }

    pub(crate) fn of(&self, hazard: Hazard) -> u64 {
        self.0.get(&hazard).copied().unwrap_or_default()
    }

    /// How often each excuse was used.
    pub(crate) fn excuses(&self) -> impl Iterator<Item = (Excuse, u64)> {
        self.0.iter().filter_map(|(hazard, times)| match hazard {
            Hazard::Excused(excuse) => Some((*excuse, *times)),
            _ => None,
        })
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (hazard, times) in &other.0 {
            self.times(*hazard, *times);
        }
    }
}
