//! Keeps registries that share schemas from assigning the same id, without a connection between them.
//!
//! An ordinary registry counts: its next id is the highest one plus one. A registry that receives a copy takes a series
//! first. Its ids then start far above those of a source that counts, and end in three digits that none of its direct or
//! indirect sources uses. A range for each registry would also work, but newer schemas could then have lower ids.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The distance between two ids of a series.
const STEP: i32 = 1000;
/// The ids that are left to a source that counts.
const GAP: i32 = 1_000_000;
/// A series does not move beyond this id. Two registries that read each other by URL would otherwise use up all ids.
const MOVE_MAX: i32 = 1 << 30;

/// How a registry assigns ids.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Numbering {
    pub(crate) highest: i32,
    /// `None` if it counts, or does not tell.
    pub(crate) series: Option<Series>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Series {
    cluster_id: String,
    /// The remainder of its ids when they are divided by [`STEP`].
    ending: u16,
    /// New ids are above this one.
    floor: i32,
    /// The highest id before the registry had a series.
    counted: i32,
    /// The endings that this cluster and its sources have ever had.
    endings: BTreeSet<(u16, String)>,
}

impl Numbering {
    /// Returns a series that shares no id with `source`; `None` if all endings are taken.
    pub(crate) fn apart_from(&self, source: &Numbering, cluster_id: &str) -> Option<Series> {
        // Copies of one source do not know each other, so they must not all take the first free ending.
        let preferred = (u128::from_be_bytes(md5::compute(cluster_id).0) % STEP as u128) as u16;
        let mut own = self.series.clone().unwrap_or_else(|| Series {
            cluster_id: cluster_id.to_owned(),
            ending: preferred,
            counted: self.highest,
            ..Series::default()
        });
        if let Some(theirs) = &source.series {
            own.floor = own.floor.max(theirs.floor);
            own.endings.extend(theirs.endings.iter().cloned());
        } else if self.series.is_none()
            || (own.floor.saturating_sub(GAP / 2)..MOVE_MAX).contains(&source.highest)
        {
            own.floor = source.highest.saturating_add(GAP);
        }
        let is_free =
            |ending: &u16| own.endings.iter().all(|(taken, user)| taken != ending || *user == own.cluster_id);
        let others = (0..STEP as u16).map(|step| (preferred + step) % STEP as u16);
        own.ending = [own.ending].into_iter().chain(others).find(is_free)?;
        own.endings.insert((own.ending, own.cluster_id.clone()));
        Some(own)
    }
}

impl Series {
    /// Returns the first id above `highest`, unless that is too large.
    pub(crate) fn after(&self, highest: i32) -> Option<i32> {
        let first = highest.max(self.floor).checked_add(1)?;
        first.checked_add((i32::from(self.ending) - first % STEP).rem_euclid(STEP))
    }

    /// Returns whether this registry may have assigned an id itself.
    pub(crate) fn has_assigned(&self, id: i32) -> bool {
        id <= self.counted
            || (id > GAP && self.endings.contains(&((id % STEP) as u16, self.cluster_id.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(target: &mut Numbering, name: &str, source: &Numbering) {
        target.series = target.apart_from(source, name);
        target.highest = target.highest.max(source.highest);
    }

    fn next(registry: &Numbering) -> i32 {
        registry.series.as_ref().unwrap().after(registry.highest).unwrap()
    }

    #[test]
    fn all_registries_of_a_ring_have_different_ids() {
        // So many that some of them prefer the same ending.
        let mut all = vec![Numbering { highest: 7, series: None }; 200];
        for step in 1..=2 * all.len() {
            let source = all[(step - 1) % all.len()].clone();
            let index = step % all.len();
            copy(&mut all[index], &index.to_string(), &source);
        }
        let ids = BTreeSet::from_iter(all.iter().map(next));
        assert_eq!(ids.len(), all.len());
        assert!(ids.iter().all(|id| (GAP + 8..GAP + 8 + STEP).contains(id)));
    }

    #[test]
    fn a_series_stays_ahead_of_a_source_that_counts() {
        let mut target = Numbering::default();
        for highest in [0, 100_001, 900_000, 50_000_000] {
            copy(&mut target, "target", &Numbering { highest, series: None });
            assert!(next(&target) > highest + GAP / 2);
        }
    }
}
