//! Compares the index with the objects in the bucket, without reading records.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_record::TopicPartition;

use crate::index::{self, Extent, Folder, Index, ObjectId, Place, Segment, Sizes};
use crate::{Answer, Backup, Error, LogId, Result, State};

/// The nodes that list pieces, by the index object of their segment.
pub(crate) type Nodes = BTreeMap<ObjectId, Vec<(LogId, Extent)>>;

/// Records that cannot be read.
#[derive(Clone, Debug, PartialEq)]
pub struct Damage {
    /// Their partition.
    pub log: LogId,
    /// Their offsets.
    pub offsets: Range<i64>,
    /// An [`Error::Records`].
    pub error: Error,
}

/// The result of [`Backup::audit`].
#[derive(Debug, Default)]
pub struct Audit {
    /// The records whose objects are missing or have another size.
    pub damage: Vec<Damage>,
    /// Missing or damaged objects of the index and the catalog. Each is stored twice, and one copy is enough.
    pub copies: Vec<Error>,
    /// The keys of objects that the index does not have, each with the manifest after which it was uploaded. Empty if
    /// a part of the index cannot be read.
    pub strays: Vec<(String, u64)>,
}

impl Damage {
    /// Returns `None` if the extent has expired.
    pub(crate) fn of(state: &State, log: LogId, extent: &Extent, cause: &Error) -> Option<Damage> {
        let partition = TopicPartition::new(state.topics.get(&log.topic)?.name.as_str(), log.partition);
        let offsets = extent.offsets.clone();
        let error = Error::Records { partition, offsets: offsets.clone(), cause: Box::new(cause.clone()) };
        state.holds(log, &offsets).then_some(Damage { log, offsets, error })
    }
}

struct Auditor<'a> {
    backup: &'a Backup,
    state: &'a State,
    /// The listed objects that the index has not named so far, with their sizes.
    listed: BTreeMap<String, (ObjectId, u64)>,
    audit: Audit,
}

impl Backup {
    /// Checks that the objects of the newest state exist with their sizes. A full audit also verifies both copies of
    /// the index. An object can also be missing because a running writer has merged it since.
    pub fn audit<'a>(&'a self, state: &'a State, is_full: bool) -> Answer<'a, Audit> {
        Box::pin(async move {
            let index = &*state.index;
            let mut listed = BTreeMap::new();
            for folder in [Folder::Data, Folder::Index, Folder::Catalogs] {
                listed.append(&mut self.objects(folder).await?);
            }
            let mut auditor = Auditor { backup: self, state, listed, audit: Audit::default() };
            let mut places = Vec::from_iter(index.segments.iter().map(|segment| segment.index));
            places.extend(index.directories.into_iter().chain(state.catalog));
            for place in &places {
                auditor.check_copies(place, is_full).await?;
            }
            let nodes = self.nodes(index).await?;
            let mut is_whole = true;
            for segment in &index.segments {
                let nodes = nodes.get(&segment.index.object).map_or(&[][..], Vec::as_slice);
                match auditor.check_segment(segment, nodes).await {
                    Err(error) if error.is_damage() => {
                        let damage =
                            nodes.iter().filter_map(|(log, node)| Damage::of(state, *log, node, &error));
                        auditor.audit.damage.extend(damage);
                        is_whole = false;
                    }
                    outcome => outcome?,
                }
            }
            let lost = auditor.lost(&index.recent.sizes);
            for (log, root) in &index.roots {
                auditor.report(*log, root, &lost);
            }
            let Auditor { mut listed, audit, .. } = auditor;
            // A catalog is never a stray, because an earlier manifest may need it.
            listed.retain(|_, (id, _)| {
                is_whole && id.folder != Folder::Catalogs && !index.unused.contains_key(id)
            });
            Ok(Audit { strays: listed.into_iter().map(|(key, (id, _))| (key, id.number)).collect(), ..audit })
        })
    }

    /// Reads the directories of all partitions.
    pub(crate) async fn nodes(&self, index: &Index) -> Result<Nodes> {
        let Some(place) = &index.directories else { return Ok(Nodes::new()) };
        let bytes = self.read_place(place).await?;
        let mut nodes = Nodes::new();
        for (log, root) in &index.roots {
            for directory in root.iter().filter(|extent| extent.is_node()) {
                for node in directory.children(&directory.place.within(&bytes, 0))? {
                    nodes.entry(node.place.object).or_default().push((*log, node));
                }
            }
        }
        Ok(nodes)
    }
}

impl Auditor<'_> {
    async fn check_copies(&mut self, place: &Place, is_full: bool) -> Result<()> {
        for key in place.object.keys() {
            let mut outcome = self.check_size(&key, place.size);
            if is_full && outcome.is_ok() {
                outcome = self.backup.read_copy(key, place).await.map(drop);
            }
            match outcome {
                Err(error) if error.is_damage() => self.audit.copies.push(error),
                outcome => outcome?,
            }
        }
        Ok(())
    }

    async fn check_segment(&mut self, segment: &Segment, nodes: &[(LogId, Extent)]) -> Result<()> {
        let sizes = index::decode(&segment.sizes, &self.backup.read_place(&segment.sizes).await?)?;
        let lost = self.lost(&sizes);
        if !lost.is_empty() {
            let bytes = self.backup.read_place(&segment.index).await?;
            for (log, node) in nodes {
                self.report(*log, &node.children(&node.place.within(&bytes, 0))?, &lost);
            }
        }
        Ok(())
    }

    fn lost(&mut self, sizes: &Sizes) -> BTreeMap<ObjectId, Error> {
        let mut lost = BTreeMap::new();
        for (id, size) in sizes {
            if let Err(error) = self.check_size(&id.key(), *size) {
                lost.insert(*id, error);
            }
        }
        lost
    }

    fn check_size(&mut self, key: &str, expected: u64) -> Result<()> {
        match self.listed.remove(key) {
            Some((_, size)) if size == expected => Ok(()),
            Some((_, size)) => Err(Error::damaged(key, format!("it has {size} bytes instead of {expected}"))),
            None => Err(Error::Missing { key: key.to_owned() }),
        }
    }

    fn report(&mut self, log: LogId, pieces: &[Extent], lost: &BTreeMap<ObjectId, Error>) {
        for piece in pieces {
            if let Some(cause) = lost.get(&piece.place.object) {
                self.audit.damage.extend(Damage::of(self.state, log, piece, cause));
            }
        }
    }
}
