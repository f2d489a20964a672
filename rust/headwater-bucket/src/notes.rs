//! The entries of a manifest that tell how far its writer has come.

use headwater_record::Uuid;
use serde_json::Value;

use crate::State;

const COMPLETE: &str = "complete";

/// A fact about one partition.
#[derive(Clone, Copy, Debug)]
pub enum Note {
    /// Why it has stopped, and what to do.
    Stopped,
    /// The offset below which the cluster had removed tombstones when the copy began.
    Forgotten,
    /// Its end when it was last copied again. Below it, an earlier copy may lack tombstones.
    Recopied,
}

impl Note {
    fn key(self, topic: Uuid, partition: i32) -> String {
        let name = match self {
            Self::Stopped => "stopped",
            Self::Forgotten => "forgotten",
            Self::Recopied => "recopied",
        };
        format!("topics/{topic}/{name}/{partition}")
    }

    /// Returns the note, if there is one.
    pub fn get(self, state: &State, topic: Uuid, partition: i32) -> Option<&Value> {
        state.cluster.get(&self.key(topic, partition))
    }

    /// Returns the note if it is a number, or else 0.
    pub fn offset(self, state: &State, topic: Uuid, partition: i32) -> i64 {
        self.get(state, topic, partition).and_then(Value::as_i64).unwrap_or(0)
    }

    /// Replaces the note; `None` removes it.
    pub fn set(self, state: &mut State, topic: Uuid, partition: i32, value: Option<Value>) {
        match value {
            Some(value) => state.cluster.insert(self.key(topic, partition), value),
            None => state.cluster.remove(&self.key(topic, partition)),
        };
    }
}

impl State {
    /// Returns whether the manifest ends a round that reached all parts of the cluster.
    pub fn is_complete(&self) -> bool {
        self.cluster.get(COMPLETE) == Some(&Value::Bool(true))
    }

    /// Sets what [`State::is_complete`] returns.
    pub fn set_complete(&mut self, is_complete: bool) {
        self.cluster.insert(COMPLETE.into(), is_complete.into());
    }

    /// Returns why a partition may lack records that the cluster had at `time_ms`; `None` if it has them all.
    pub fn shortfall(&self, topic: Uuid, partition: i32) -> Option<&'static str> {
        if Note::Stopped.get(self, topic, partition).is_some() {
            return Some("the backup has stopped copying them");
        }
        if self.topics.get(&topic).is_some_and(|topic| topic.unselected) {
            return Some("the last round of the backup has left the topic out");
        }
        (!self.is_complete()).then_some("this round of the backup was not finished")
    }
}
