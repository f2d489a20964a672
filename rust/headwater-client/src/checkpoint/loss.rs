//! The kinds of data loss, and the option that accepts them.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// Why a reader lacks records, or has records that the topic lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// Retention or a user has deleted records before they were read.
    Deleted,
    /// The log has lost its end, and may have other records there now, for example because a disk was restored from a snapshot.
    Truncated,
    /// Another topic has the name.
    Recreated,
    /// A clone, a mirror or a backup lacks records of its source.
    NotCopied,
    /// Compaction may have removed records before they were read, or the proof of a rollback. This is never certain, so
    /// it never stops a reader.
    Compacted,
}

impl LossKind {
    /// The kinds that stop a reader unless it accepts them.
    const FATAL: [LossKind; 4] = [Self::Deleted, Self::Truncated, Self::Recreated, Self::NotCopied];

    /// Returns the name in `on_data_loss`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Deleted => "deleted",
            Self::Truncated => "truncated",
            Self::Recreated => "recreated",
            Self::NotCopied => "not-copied",
            Self::Compacted => "compacted",
        }
    }
}

impl FromStr for LossKind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::FATAL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
            let kinds = Self::FATAL.map(Self::name).join(",");
            format!(r#"expects "fail", "warn", or some of the losses "{kinds}", got {name:?}"#)
        })
    }
}

/// One loss of a reader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Loss {
    /// Its kind.
    pub kind: LossKind,
    /// What was lost, with the topic, the partition and the offsets.
    pub message: String,
    /// Its partition; `None` for a loss of the whole topic.
    pub partition: Option<i32>,
    /// The partition and the offsets of a deletion. It does not affect a read that ends before them.
    pub deleted: Option<(i32, Range<i64>)>,
}

impl Loss {
    /// Creates a loss of a whole topic.
    pub fn new(kind: LossKind, message: String) -> Loss {
        Loss { kind, message, partition: None, deleted: None }
    }

    /// Creates a loss in one partition. The message begins with its name.
    pub fn in_partition(kind: LossKind, topic: &str, partition: i32, what: &str) -> Loss {
        Loss { partition: Some(partition), ..Loss::new(kind, format!("{topic}-{partition}: {what}")) }
    }

    /// Creates the loss of these offsets. `fate` continues the sentence "they were …".
    pub fn of_offsets(kind: LossKind, topic: &str, partition: i32, offsets: &Range<i64>, fate: &str) -> Loss {
        let subject = match (offsets.start, offsets.end - 1) {
            (first, last) if first == last => format!("offset {first} was"),
            (first, last) => format!("offsets {first} to {last} were"),
        };
        Loss::in_partition(kind, topic, partition, &format!("{subject} {fate}"))
    }

    /// Creates the loss of the offsets from a reader's position to the log start.
    pub fn deleted(topic: &str, partition: i32, offsets: Range<i64>) -> Loss {
        let fate = format!("deleted, the partition starts at {}", offsets.end);
        let loss = Loss::of_offsets(LossKind::Deleted, topic, partition, &offsets, &fate);
        Loss { deleted: Some((partition, offsets)), ..loss }
    }
}

/// The kinds of loss after which a reader warns and continues. It fails at the others.
///
/// The text form is `fail`, `warn`, or names of kinds with commas between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OnDataLoss(u8);

impl OnDataLoss {
    /// Accepts no loss.
    pub const FAIL: OnDataLoss = OnDataLoss(0);
    /// Accepts every loss.
    pub const WARN: OnDataLoss = OnDataLoss((1 << LossKind::FATAL.len()) - 1);

    /// Returns whether a reader continues after such a loss.
    pub fn accepts(self, kind: LossKind) -> bool {
        self.and(kind) == self
    }

    /// Returns the option that also accepts this kind.
    #[must_use]
    pub fn and(self, kind: LossKind) -> OnDataLoss {
        OnDataLoss((self.0 | 1 << kind as u8) & Self::WARN.0)
    }
}

impl FromStr for OnDataLoss {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "fail" => Ok(Self::FAIL),
            "warn" => Ok(Self::WARN),
            _ => text.split(',').try_fold(Self::FAIL, |all, name| Ok(all.and(name.trim().parse()?))),
        }
    }
}

impl fmt::Display for OnDataLoss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let accepted = LossKind::FATAL.into_iter().filter(|kind| self.accepts(*kind));
        match *self {
            Self::FAIL => formatter.write_str("fail"),
            Self::WARN => formatter.write_str("warn"),
            _ => formatter.write_str(&Vec::from_iter(accepted.map(LossKind::name)).join(",")),
        }
    }
}

impl serde::Serialize for OnDataLoss {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}
