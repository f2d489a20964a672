//! The states of groups, and the transitions of a classic group.
//!
//! ```text
//!               join                        all joined, or timeout
//!   Empty ─────────────▶ PreparingRebalance ────────────────────────▶ CompletingRebalance
//!     ▲                     │     ▲     ▲                                  │        │
//!     └─────────────────────┘     │     └── join, leave, expired session ──┘        │ assignment written
//!       no members left           │         assignment write failed                ▼
//!                                 └──── join, leave, expired session ──────────  Stable
//!
//!   any ─▶ Dead: deleted or unloaded
//! ```

use std::fmt;

/// The state of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum GroupState {
    /// No members. The group may have offsets.
    Empty,
    /// Waiting for members to join.
    PreparingRebalance,
    /// All members have joined; waiting for the leader's assignment.
    CompletingRebalance,
    /// A consumer group waits for a new target assignment.
    Assigning,
    /// Members of a consumer group are moving to their targets.
    Reconciling,
    /// Members have their assignments.
    Stable,
    /// The group has been removed.
    Dead,
}

impl GroupState {
    /// All states.
    pub const ALL: [GroupState; 7] = [
        GroupState::Empty,
        GroupState::PreparingRebalance,
        GroupState::CompletingRebalance,
        GroupState::Assigning,
        GroupState::Reconciling,
        GroupState::Stable,
        GroupState::Dead,
    ];

    /// Returns Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            GroupState::Empty => "Empty",
            GroupState::PreparingRebalance => "PreparingRebalance",
            GroupState::CompletingRebalance => "CompletingRebalance",
            GroupState::Assigning => "Assigning",
            GroupState::Reconciling => "Reconciling",
            GroupState::Stable => "Stable",
            GroupState::Dead => "Dead",
        }
    }

    /// Returns whether a classic group may change from `self` to `next`. This list is complete.
    pub fn may_become(self, next: GroupState) -> bool {
        use GroupState::{CompletingRebalance, Dead, Empty, PreparingRebalance, Stable};
        matches!(
            (self, next),
            (Empty | CompletingRebalance | Stable, PreparingRebalance)
                | (PreparingRebalance, CompletingRebalance | Empty)
                | (CompletingRebalance, Stable)
                | (_, Dead)
        )
    }

    /// Returns whether a rebalance can start in this state.
    pub fn can_rebalance(self) -> bool {
        self.may_become(GroupState::PreparingRebalance)
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
