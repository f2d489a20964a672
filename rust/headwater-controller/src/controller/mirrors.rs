//! The operations on mirrors.

use headwater_macros::boxed;

use super::Controller;
use crate::command::Command;
use crate::decide::mirrors::{AlterMirror, MirrorStep};
use crate::error::{BrokerError, TopicError};

impl Controller {
    /// Creates, changes or promotes a mirror, or makes a topic read-only or writable.
    #[boxed]
    pub async fn alter_mirror(&self, request: AlterMirror) -> Result<(), TopicError> {
        for outcome in self.topics(1, Command::AlterMirror(request)).await {
            outcome?;
        }
        Ok(())
    }

    /// Records what the leader of mirrored partitions has done. Outdated steps are ignored.
    #[boxed]
    pub async fn complete_mirror_steps(&self, steps: Vec<MirrorStep>) -> Result<(), BrokerError> {
        self.broker(Command::CompleteMirrorSteps(steps)).await
    }
}
