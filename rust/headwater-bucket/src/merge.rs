//! Keeps the index small and the objects large, and removes expired batches.
//!
//! ```text
//!  8 commits ─► a segment of level 0        8 segments of one level ─► a segment of the next
//! ```
//!
//! Each step replaces some segments with one, and is a separate commit. It only moves the batches of objects that are
//! small, fragmented or partly expired. Objects are sorted by partition, so it reads them in a few large ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;

use crate::backup::REQUESTS_MAX;
use crate::index::{
    self, Extent, Extents, Folder, Index, IndexBuilder, ObjectId, Period, Place, Segment, Sizes,
};
use crate::manifest::NEWEST_COUNT;
use crate::{Answer, Damage, LogId, OBJECT_BYTES, ObjectBuilder, Result, State, Writer};

/// How many commits or segments are merged at once.
const FAN_IN: usize = 8;
/// A segment expires as a whole, so it covers at most this fraction of the retention.
const SEGMENTS_PER_RETENTION: u32 = 10;
/// How long a running reader can rely on expired batches, unless the retention is shorter.
pub const READER_DELAY: Duration = Duration::from_secs(3600);
/// An object is worth merging if it is smaller than the first size, or its average piece is smaller than the second.
const OBJECT_BYTES_MIN: u64 = 4 << 20;
const PIECE_BYTES_MIN: u64 = 128 << 10;
/// Limits the duration of a merge.
const MERGED_BYTES_MAX: u64 = 1 << 30;
/// Limits the memory of a merge.
const SEGMENT_PIECES_MAX: u64 = 1 << 19;
const NODE_PIECES_MAX: usize = 1024;

/// One merge, which replaces `segments` with a single segment of `level`. An empty range means that it merges the
/// recent objects, which are in no segment yet.
struct Step {
    segments: Range<usize>,
    level: u8,
}

/// One step while it is prepared.
struct Merge<'a> {
    writer: &'a Writer,
    index: Index,
    pieces: Extents,
    sizes: Sizes,
    created: Vec<ObjectId>,
    unused: Vec<ObjectId>,
    damage: &'a mut Vec<Damage>,
}

impl Writer {
    /// Raises the starts of the selected partitions past the segments that were uploaded before `limit_ms`.
    pub fn expire(&self, next: &mut State, limit_ms: i64, is_selected: &dyn Fn(LogId) -> bool) {
        for segment in self.state.index.segments.iter().take_while(|one| one.period.last_ms < limit_ms) {
            for (log, node) in self.nodes_of(segment).iter().filter(|(log, _)| is_selected(*log)) {
                if let Some(topic) = next.topics.get_mut(&log.topic)
                    && topic.copy == log.copy
                    && let Some(partition) = topic.partitions.get_mut(log.partition as usize)
                {
                    partition.expire(node);
                }
            }
        }
    }

    /// Merges what is due, and removes the batches that the state no longer has. Leaves damaged objects as they are,
    /// and adds them to `damage`.
    pub fn merge<'a>(
        &'a mut self,
        retention: Option<Duration>,
        damage: &'a mut Vec<Damage>,
    ) -> Answer<'a, ()> {
        Box::pin(async move {
            while let Some(step) = self.next_step(retention.unwrap_or(Duration::MAX)) {
                let mut merge = Merge {
                    writer: self,
                    index: Index::clone(&self.state.index),
                    pieces: Extents::new(),
                    sizes: Sizes::new(),
                    created: Vec::new(),
                    unused: Vec::new(),
                    damage,
                };
                if let Some(unreadable) = merge.load(&step).await? {
                    self.unreadable.insert(unreadable);
                    continue;
                }
                let outcome = merge.write(&step).await;
                let Merge { index, created, unused, .. } = merge;
                if outcome.is_err() {
                    // Repeated attempts must not fill the store. If this fails too, the next writer deletes them.
                    self.backup.delete_objects(created).await.ok();
                }
                for (log, node) in outcome? {
                    self.nodes.entry(node.place.object).or_default().push((log, node));
                }
                self.publish(self.state.clone(), index, &unused).await?;
                self.nodes.retain(|id, _| !unused.contains(id));
            }
            Ok(())
        })
    }

    /// Like [`Writer::merge`], for a store that is full. It moves no batches, and deletes the expired ones without
    /// waiting for running readers.
    pub fn free_space<'a>(&'a mut self, retention: Duration, damage: &'a mut Vec<Damage>) -> Answer<'a, ()> {
        Box::pin(async move {
            self.lacks_space = true;
            let merged = self.merge(Some(retention), damage).await;
            self.lacks_space = false;
            merged?;
            // The newest manifests keep their objects, so publish more manifests until the unused objects are deleted.
            while self.state.index.unused.values().any(|since| *since + NEWEST_COUNT > self.state.number + 1)
            {
                self.publish(self.state.clone(), Index::clone(&self.state.index), &[]).await?;
            }
            Ok(())
        })
    }

    pub(crate) fn nodes_of(&self, segment: &Segment) -> &[(LogId, Extent)] {
        self.nodes.get(&segment.index.object).map_or(&[], Vec::as_slice)
    }

    fn is_needed(&self, segment: &Segment) -> bool {
        self.nodes_of(segment).iter().any(|(log, node)| self.state.holds(*log, &node.offsets))
    }

    fn next_step(&self, retention: Duration) -> Option<Step> {
        let Index { segments, recent, .. } = &*self.state.index;
        let now_ms = self.now_ms();
        let between = |first: i64, last: i64| Duration::from_millis(last.saturating_sub(first).max(0) as u64);
        let is_readable = |segment: &Segment| !self.unreadable.contains(&segment.index.object);
        // Removing comes first, because a full store can take no merged objects.
        let delay = if self.lacks_space { Duration::ZERO } else { READER_DELAY.min(retention) };
        let expired = segments.iter().position(|segment| {
            segment.expired_ms.is_some_and(|time_ms| between(time_ms, now_ms) >= delay)
                && (is_readable(segment) || !self.is_needed(segment))
        });
        if let Some(at) = expired {
            return Some(Step { segments: at..at + 1, level: segments[at].level });
        }
        let period_max = retention / SEGMENTS_PER_RETENTION;
        if recent.commits >= FAN_IN as u64
            || (recent.commits > 0 && between(recent.period.first_ms, now_ms) >= period_max)
        {
            return Some(Step { segments: segments.len()..segments.len(), level: 0 });
        }
        let at = segments.windows(FAN_IN).position(|all| {
            let period = all.iter().map(|one| one.period).fold(Period::default(), Period::and);
            all.iter().all(|one| one.level == all[0].level && one.expired_ms.is_none() && is_readable(one))
                && between(period.first_ms, period.last_ms) <= period_max
                && period.pieces <= SEGMENT_PIECES_MAX
        })?;
        Some(Step { segments: at..at + FAN_IN, level: segments[at].level.saturating_add(1) })
    }
}

impl Merge<'_> {
    /// Collects the pieces that the step keeps. If a damaged index object makes the step impossible, returns its id.
    async fn load(&mut self, step: &Step) -> Result<Option<ObjectId>> {
        let writer = self.writer;
        if step.segments.is_empty() {
            self.sizes = std::mem::take(&mut self.index.recent).sizes;
            for (log, root) in &mut self.index.roots {
                self.pieces.insert(*log, root.extract_if(.., |extent| !extent.is_node()).collect());
            }
        }
        for segment in &writer.state.index.segments[step.segments.clone()] {
            self.unused.push(segment.index.object);
            match self.load_segment(segment).await {
                // Its data objects become strays.
                Err(error) if error.is_damage() && !writer.is_needed(segment) => {}
                Err(error) if error.is_damage() => {
                    for (log, node) in writer.nodes_of(segment) {
                        self.damage.extend(Damage::of(&writer.state, *log, node, &error));
                    }
                    return Ok(Some(segment.index.object));
                }
                outcome => outcome?,
            }
        }
        for (log, pieces) in &mut self.pieces {
            pieces.retain(|piece| writer.state.holds(*log, &piece.offsets));
        }
        Ok(None)
    }

    async fn load_segment(&mut self, segment: &Segment) -> Result<()> {
        let bytes = self.writer.backup.read_place(&segment.index).await?;
        self.sizes.append(&mut index::decode(&segment.sizes, &segment.sizes.within(&bytes, 0))?);
        for (log, node) in self.writer.nodes_of(segment) {
            self.pieces.entry(*log).or_default().extend(node.children(&node.place.within(&bytes, 0))?);
        }
        Ok(())
    }

    /// Uploads the new segment and the directories, and returns the nodes of the segment.
    async fn write(&mut self, step: &Step) -> Result<Vec<(LogId, Extent)>> {
        if !self.writer.lacks_space {
            self.move_batches().await?;
        }
        let used = self.usage();
        self.unused.extend(self.sizes.extract_if(.., |id, _| !used.contains_key(id)).map(|(id, _)| id));
        let mut builder = self.index_builder();
        let mut nodes = Vec::new();
        let mut segment = None;
        for (log, mut pieces) in std::mem::take(&mut self.pieces) {
            pieces.sort_unstable_by_key(|piece| piece.offsets.start);
            for some in pieces.chunks(NODE_PIECES_MAX) {
                if let Some(node) = builder.add_node(some) {
                    nodes.push((log, node));
                }
            }
        }
        let sizes = builder.add(&index::encode(&self.sizes));
        if !nodes.is_empty() {
            let periods = self.index.segments[step.segments.clone()].iter().map(|one| one.period);
            let period = Period {
                objects: used.len() as u64,
                pieces: used.values().map(|(count, _)| count).sum(),
                ..periods.reduce(Period::and).unwrap_or(self.writer.state.index.recent.period)
            };
            let index = self.store(builder).await?;
            segment = Some(Segment { level: step.level, period, index, sizes, expired_ms: None });
        }
        self.index.segments.splice(step.segments.clone(), segment);
        self.write_directories(&nodes).await?;
        Ok(nodes)
    }

    /// Returns the number and the size of the pieces in each object.
    fn usage(&self) -> BTreeMap<ObjectId, (u64, u64)> {
        let mut usage = BTreeMap::<_, (u64, u64)>::new();
        for piece in self.pieces.values().flatten() {
            let (count, size) = usage.entry(piece.place.object).or_default();
            *count += 1;
            *size = size.saturating_add(piece.place.size);
        }
        usage
    }

    fn objects_to_replace(&self) -> BTreeSet<ObjectId> {
        let mut replaced = BTreeSet::new();
        let mut small = Vec::new();
        let mut room = MERGED_BYTES_MAX;
        for (id, (count, size)) in self.usage() {
            if self.sizes.get(&id) != Some(&size) {
                replaced.insert(id);
            } else if size < OBJECT_BYTES_MIN.max(count * PIECE_BYTES_MIN) && size <= room {
                small.push(id);
                room -= size;
            }
        }
        if replaced.len() + small.len() > 1 {
            replaced.extend(small);
        }
        replaced
    }

    async fn move_batches(&mut self) -> Result<()> {
        let replaced = self.objects_to_replace();
        let mut moving = Vec::new();
        let mut size = 0_u64;
        for (log, pieces) in std::mem::take(&mut self.pieces) {
            for piece in pieces {
                if !replaced.contains(&piece.place.object) {
                    self.pieces.entry(log).or_default().push(piece);
                    continue;
                }
                size = size.saturating_add(piece.place.size);
                moving.push((log, piece));
                if size >= OBJECT_BYTES as u64 {
                    self.write_object(std::mem::take(&mut moving)).await?;
                    size = 0;
                }
            }
        }
        self.write_object(moving).await
    }

    /// Moves the intact ones of these pieces into a new object.
    async fn write_object(&mut self, pieces: Vec<(LogId, Extent)>) -> Result<()> {
        let Writer { backup, state, .. } = self.writer;
        let mut ranges =
            Vec::from_iter(pieces.iter().map(|(_, piece)| (piece.place.object, piece.place.range())));
        ranges.sort_unstable_by_key(|(id, range)| (*id, range.start));
        // Join adjacent ranges of an object, so that one request reads them.
        ranges.dedup_by(|(next_id, next), (last_id, last)| {
            let continues = next_id == last_id && next.start == last.end;
            if continues {
                last.end = next.end;
            }
            continues
        });
        let mut contents = Vec::new();
        let mut builder = ObjectBuilder::default();
        for ranges in ranges.chunks(REQUESTS_MAX) {
            let reads =
                Vec::from_iter(ranges.iter().map(|(id, range)| backup.read_range(id.key(), range.clone())));
            contents.extend(join_all(reads).await);
        }
        for (log, piece) in pieces {
            let place = piece.place;
            let at = ranges
                .partition_point(|(id, range)| (*id, range.start) <= (place.object, place.position))
                - 1;
            let bytes = contents[at].clone().map(|bytes| place.within(&bytes, ranges[at].1.start));
            match bytes.and_then(|bytes| backup.verified(&place.object.key(), &place, bytes)) {
                Ok(bytes) => builder.push(log, piece, bytes),
                Err(error) if error.is_damage() => {
                    self.damage.extend(Damage::of(state, log, &piece, &error));
                    self.pieces.entry(log).or_default().push(piece);
                }
                Err(error) => return Err(error),
            }
        }
        if !builder.is_empty() {
            let (object, parts) = builder.finish(self.writer.new_id(Folder::Data), self.writer.now_ms());
            self.created.push(object.id);
            backup.create(&object.id.key(), &parts).await?;
            self.sizes.insert(object.id, object.size);
            for (log, piece) in object.pieces {
                self.pieces.entry(log).or_default().push(piece);
            }
        }
        Ok(())
    }

    async fn write_directories(&mut self, new_nodes: &[(LogId, Extent)]) -> Result<()> {
        let writer = self.writer;
        let mut builder = self.index_builder();
        let mut directories = BTreeMap::<LogId, Vec<&Extent>>::new();
        for segment in &self.index.segments {
            for (log, node) in writer.nodes.get(&segment.index.object).map_or(new_nodes, Vec::as_slice) {
                directories.entry(*log).or_default().push(node);
            }
        }
        for root in self.index.roots.values_mut() {
            root.retain(|extent| !extent.is_node());
        }
        self.index.roots.retain(|_, root| !root.is_empty());
        for (log, nodes) in directories {
            let directory = builder.add_node(&Vec::from_iter(nodes.into_iter().cloned()));
            self.index.roots.entry(log).or_default().splice(..0, directory);
        }
        if let Some(replaced) = self.index.directories.take() {
            self.unused.push(replaced.object);
        }
        if !builder.bytes.is_empty() {
            self.index.directories = Some(self.store(builder).await?);
        }
        Ok(())
    }

    fn index_builder(&self) -> IndexBuilder {
        IndexBuilder { id: self.writer.new_id(Folder::Index), bytes: Vec::new() }
    }

    async fn store(&mut self, builder: IndexBuilder) -> Result<Place> {
        self.created.push(builder.id);
        self.writer.backup.store(builder.id, builder.bytes).await
    }
}
