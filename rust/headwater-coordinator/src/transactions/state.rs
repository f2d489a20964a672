//! The states of a transaction, with Kafka's names and numbers.

/// The state of a transactional id. See the diagram in the module documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TransactionState {
    /// No transaction yet.
    Empty,
    /// A transaction is open.
    Ongoing,
    /// The commit is decided; the markers are being written.
    PrepareCommit,
    /// The abort is decided; the markers are being written.
    PrepareAbort,
    /// The last transaction was committed.
    CompleteCommit,
    /// The last transaction was aborted.
    CompleteAbort,
}

const ALL: [TransactionState; 6] = [
    TransactionState::Empty,
    TransactionState::Ongoing,
    TransactionState::PrepareCommit,
    TransactionState::PrepareAbort,
    TransactionState::CompleteCommit,
    TransactionState::CompleteAbort,
];

impl TransactionState {
    /// Returns the name used in listings.
    pub fn name(self) -> &'static str {
        match self {
            TransactionState::Empty => "Empty",
            TransactionState::Ongoing => "Ongoing",
            TransactionState::PrepareCommit => "PrepareCommit",
            TransactionState::PrepareAbort => "PrepareAbort",
            TransactionState::CompleteCommit => "CompleteCommit",
            TransactionState::CompleteAbort => "CompleteAbort",
        }
    }

    /// Returns the state with this name, ignoring case.
    pub fn from_name(name: &str) -> Option<TransactionState> {
        ALL.into_iter().find(|state| state.name().eq_ignore_ascii_case(name))
    }

    /// Returns the number used in the log.
    pub(super) fn number(self) -> i8 {
        self as i8
    }

    /// Returns the state with this number. Kafka's other states, Dead (6) and PrepareEpochFence (7), are never written.
    pub(super) fn from_number(number: i8) -> Option<TransactionState> {
        ALL.into_iter().find(|state| state.number() == number)
    }

    /// Returns whether a record may change the state from `self` to `next`. This list is complete.
    pub(super) fn may_become(self, next: TransactionState) -> bool {
        use TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
        match self {
            // A version 2 producer may abort a transaction that never started.
            Empty | CompleteCommit | CompleteAbort => matches!(next, Empty | Ongoing | PrepareAbort),
            Ongoing => matches!(next, Ongoing | PrepareCommit | PrepareAbort),
            PrepareCommit => next == CompleteCommit,
            PrepareAbort => next == CompleteAbort,
        }
    }

    /// Returns whether the outcome is decided but markers are still being written.
    pub(super) fn is_ending(self) -> bool {
        matches!(self, TransactionState::PrepareCommit | TransactionState::PrepareAbort)
    }

    /// Returns whether a transaction has started and not ended.
    pub(super) fn is_open(self) -> bool {
        self == TransactionState::Ongoing || self.is_ending()
    }
}
