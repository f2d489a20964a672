//! Simulates a power failure: depending on the seed, any part of the data that was not synced is lost.
//!
//! | unsynced change | after the power failure |
//! |---|---|
//! | a write | lost, complete, a prefix, some of its 512-byte sectors, or only the new length, filled with zeros |
//! | several writes | each independently, so a later one may survive without an earlier one |
//! | a truncation | kept, or lost together with all later changes of the file (lengths are journalled in order) |
//! | a name change | kept or lost independently; renames are atomic, and only kept with earlier ones of that file |

use std::collections::BTreeSet;
use std::ops::Range;

use rand::RngExt;
use rand::rngs::SmallRng;

use super::world::{Change, NameChange, Node, NodeId, ROOT, World, overlay, set_length};

/// The unit that disks write atomically.
const SECTOR_BYTES: usize = 512;

/// Which changes of a set survive. The extremes are separate cases, because they would be rare if each change were
/// drawn alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Survival {
    Nothing,
    Everything,
    Drawn,
}

impl Survival {
    fn draw(random: &mut SmallRng) -> Self {
        match random.random_range(0..5) {
            0 => Self::Nothing,
            1 => Self::Everything,
            _ => Self::Drawn,
        }
    }

    fn keeps(self, random: &mut SmallRng) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Drawn => random.random(),
        }
    }
}

impl World {
    /// Changes the disk to its state after a power failure.
    pub(super) fn crash(&mut self) {
        self.restart();
        if let Some(strict) = &mut self.strict {
            strict.crash();
        }
        self.faults.clear();
        self.crash_after = None;

        let survival = Survival::draw(&mut self.random);
        let kept: Vec<bool> = self.name_changes.iter().map(|_| survival.keeps(&mut self.random)).collect();
        self.commit_names(&kept);
        self.name_changes.clear();
        for node in self.nodes.values_mut() {
            match node {
                Node::File(file) => {
                    apply_surviving_changes(&mut file.durable, &file.unsynced, &mut self.random);
                    file.unsynced.clear();
                    file.content.clone_from(&file.durable);
                }
                Node::Dir(dir) => dir.names.clone_from(&dir.durable),
            }
        }
        self.forget_unreachable();
    }

    /// Makes the chosen name changes durable, together with earlier changes that they depend on, and removes them from
    /// the list.
    pub(super) fn commit_names(&mut self, chosen: &[bool]) {
        let mut chosen = chosen.to_vec();
        // If a rename or removal is durable, earlier changes of the same node must be, too. Otherwise it would keep
        // its old name.
        let mut moved = BTreeSet::new();
        for (index, change) in self.name_changes.iter().enumerate().rev() {
            let is_link = matches!(change, NameChange::Link { .. });
            chosen[index] |= moved.contains(&change.node());
            if chosen[index] && !is_link {
                moved.insert(change.node());
            }
        }
        for (change, is_chosen) in std::mem::take(&mut self.name_changes).into_iter().zip(chosen) {
            if is_chosen {
                self.commit_name(&change);
            } else {
                self.name_changes.push(change);
            }
        }
    }

    fn commit_name(&mut self, change: &NameChange) {
        let (gone, come) = match change {
            NameChange::Link { name, .. } => (None, Some(name)),
            NameChange::Unlink { name, .. } => (Some(name), None),
            NameChange::Rename { from, to, .. } => (Some(from), Some(to)),
        };
        let node = change.node();
        if let Some(name) = gone
            && let Some(Node::Dir(dir)) = self.nodes.get_mut(&name.dir)
            && dir.durable.get(&name.name) == Some(&node)
        {
            dir.durable.remove(&name.name);
        }
        if let Some(name) = come
            && let Some(Node::Dir(dir)) = self.nodes.get_mut(&name.dir)
        {
            dir.durable.insert(name.name.clone(), node);
        }
    }

    fn forget_unreachable(&mut self) {
        let mut reachable: BTreeSet<NodeId> = BTreeSet::from([ROOT]);
        let mut dirs = vec![ROOT];
        while let Some(id) = dirs.pop() {
            for &node in self.dir(id).map(|dir| dir.names.values()).into_iter().flatten() {
                if reachable.insert(node) && self.is_dir(node) {
                    dirs.push(node);
                }
            }
        }
        self.nodes.retain(|id, _| reachable.contains(id));
    }
}

/// Applies any part of `changes` to the durable content. Also used for failed syncs.
pub(super) fn apply_surviving_changes(durable: &mut Vec<u8>, changes: &[Change], random: &mut SmallRng) {
    let survival = Survival::draw(random);
    for change in changes {
        match change {
            Change::SetLength { before, after } => {
                if survival.keeps(random) {
                    change.apply(durable);
                } else if after < before {
                    return;
                }
            }
            Change::Write { position, bytes } => match survival {
                Survival::Nothing => {}
                Survival::Everything => change.apply(durable),
                Survival::Drawn => tear(durable, *position, bytes, random),
            },
        }
    }
}

/// Applies any part of one write.
fn tear(durable: &mut Vec<u8>, position: usize, bytes: &[u8], random: &mut SmallRng) {
    match random.random_range(0..5) {
        0 => return,
        1 => overlay(durable, position, bytes),
        2 => overlay(durable, position, &bytes[..random.random_range(0..=bytes.len())]),
        3 => {
            for Range { start, end } in sectors(position, bytes.len()) {
                if random.random() {
                    overlay(durable, start, &bytes[start - position..end - position]);
                }
            }
        }
        _ => {}
    }
    let end = position + bytes.len();
    if durable.len() < end && random.random() {
        set_length(durable, end);
    }
}

/// Splits a range at sector boundaries.
fn sectors(position: usize, length: usize) -> impl Iterator<Item = Range<usize>> {
    let end = position + length;
    let first = position / SECTOR_BYTES;
    (first..end.div_ceil(SECTOR_BYTES))
        .map(move |sector| position.max(sector * SECTOR_BYTES)..end.min((sector + 1) * SECTOR_BYTES))
}
