//! Remembers details of a topic's JSON notation that its columns do not show, so that its rows can be sent on
//! unchanged.
//!
//! A null in a column may have been `null` or an absent field, a timestamp may have had any offset from UTC, and a whole
//! number among fractions may have been `1` or `1.0`. Only the decoder sees which. The table cannot carry that to the
//! sender, because Polars and SQL drop metadata. But its rows name their topic, so the process keeps a few bits for each
//! topic that it has read.

use std::hash::{DefaultHasher, Hasher};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use arrow_schema::DataType;

const SLOTS: usize = 1 << 16;
/// A topic that finds no free slot among this many stays unknown.
const PROBES_MAX: usize = 64;
const NULLS: u64 = 1;
const OFFSETS: u64 = 2;
const INTEGERS: u64 = 4;
const WHOLE_FRACTIONS: u64 = 8;
const FLAGS: u64 = NULLS | OFFSETS | INTEGERS | WHOLE_FRACTIONS;

/// A hash table without a lock, because a lock could stay held after a fork. Each slot is zero, or holds the hash of a
/// topic and its flags. Slots are never freed.
static TOPICS: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];
/// Whether any topic has had `has_integers`.
static HAS_INTEGERS: AtomicBool = AtomicBool::new(false);

/// The notations that occurred in the JSON of some records, and that their rows do not show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Originals {
    /// A field whose value was `null`.
    pub(crate) has_nulls: bool,
    /// A timestamp whose offset from UTC was not zero.
    pub(crate) has_offsets: bool,
    /// A number such as `1` in a column that holds fractions.
    pub(crate) has_integers: bool,
    /// A number such as `1.0` in such a column.
    pub(crate) has_whole_fractions: bool,
}

impl Originals {
    /// Records that this process has not decoded may contain every notation.
    pub(crate) const UNKNOWN: Originals = Originals::from_bits(FLAGS);

    /// Returns the notations that reads of a topic have found so far.
    pub(crate) fn of(topic: &[u8]) -> Originals {
        let (slots, hash) = slots_of(topic);
        let mut taken = slots.map(|slot| slot.load(Relaxed)).take_while(|stored| *stored != 0);
        taken.find(|stored| stored & !FLAGS == hash).map_or(Originals::UNKNOWN, Originals::from_bits)
    }

    /// Returns the notations to assume for rows that do not name their topic. Most tables have whole numbers, and many
    /// were never in a topic.
    pub(crate) fn of_any_topic() -> Originals {
        Originals { has_integers: HAS_INTEGERS.load(Relaxed), ..Originals::UNKNOWN }
    }

    /// Adds these notations to those that are known for a topic.
    pub(crate) fn remember(self, topic: &str) {
        HAS_INTEGERS.fetch_or(self.has_integers, Relaxed);
        let (slots, hash) = slots_of(topic.as_bytes());
        for slot in slots {
            let add =
                |stored| (stored == 0 || stored & !FLAGS == hash).then_some(stored | hash | self.bits());
            if slot.fetch_update(Relaxed, Relaxed, add).is_ok() {
                return;
            }
        }
    }

    /// Records the notation of a number in a column that holds fractions. `is_integer` means no point and no exponent.
    #[inline(always)]
    pub(crate) fn note_number(&mut self, value: f64, is_integer: bool) {
        self.has_integers |= is_integer;
        self.has_whole_fractions |= !is_integer & is_whole(value);
    }

    /// Combines two sets of records.
    pub(crate) fn and(self, other: Originals) -> Originals {
        Originals::from_bits(self.bits() | other.bits())
    }

    const fn from_bits(bits: u64) -> Originals {
        Originals {
            has_nulls: bits & NULLS != 0,
            has_offsets: bits & OFFSETS != 0,
            has_integers: bits & INTEGERS != 0,
            has_whole_fractions: bits & WHOLE_FRACTIONS != 0,
        }
    }

    fn bits(self) -> u64 {
        (u64::from(self.has_nulls) * NULLS)
            | (u64::from(self.has_offsets) * OFFSETS)
            | (u64::from(self.has_integers) * INTEGERS)
            | (u64::from(self.has_whole_fractions) * WHOLE_FRACTIONS)
    }
}

/// Notes that the process has rows of a topic that it has not decoded itself, such as those of an exported table.
pub fn forget_originals(topic: &str) {
    Originals::UNKNOWN.remember(topic);
}

/// Returns whether the numbers of a type are usually written with a point.
pub(crate) fn holds_fractions(data_type: &DataType) -> bool {
    use DataType::{Decimal32, Decimal64, Decimal128, Decimal256};
    data_type.is_floating()
        || matches!(
            data_type,
            Decimal32(_, 1..) | Decimal64(_, 1..) | Decimal128(_, 1..) | Decimal256(_, 1..)
        )
}

/// Returns whether a number is whole and fits into an `i64`. `fract` would call the math library on older processors.
#[inline(always)]
pub(crate) fn is_whole(value: f64) -> bool {
    (value as i64 as f64).to_bits() << 1 == value.to_bits() << 1
}

fn slots_of(topic: &[u8]) -> (impl Iterator<Item = &'static AtomicU64>, u64) {
    let mut hasher = DefaultHasher::new();
    hasher.write(topic);
    let hash = hasher.finish();
    let first = hash as usize % SLOTS;
    ((first..first + PROBES_MAX).map(|at| &TOPICS[at % SLOTS]), hash & !FLAGS)
}
