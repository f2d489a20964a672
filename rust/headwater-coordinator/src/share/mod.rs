//! The records of one partition in a share group (KIP-932), as its leader tracks them.
//!
//! ```text
//!                 acquire                 accept
//!   available ─────────────▶ acquired ─────────────────────────────────────────▶ finished
//!       ▲                      │  │   reject, or the last delivery has failed       ▲
//!       └────── backing off ◀──┘  └──────────────▶ archiving ───────────────────────┘
//!   release, expired lock, closed session          until its dead letter is written
//! ```
//!
//! [`SharePartition`] takes batch boundaries, acknowledgements and the time. It keeps only unfinished records, so one
//! slow record does not stop the others. Its durable part, [`Progress`], is stored in the shard of the group.

mod acknowledgement;
mod partition;
mod progress;
mod rules;

pub use acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements};
pub use partition::{
    Acquired, Acquisition, Batch, Content, Counts, DeadLetter, Demand, Holder, Letter, Redriven,
    SharePartition,
};
pub use progress::{Cause, GivenUp, Pending, Progress, UNFINISHED_MAX, Unfinished};
pub use rules::Rules;
