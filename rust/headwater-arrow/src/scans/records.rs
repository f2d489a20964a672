//! The records of a topic that one reader selects, and the passes over them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headwater_client::checkpoint::LastRecords;
use headwater_env::TimeRange;
use headwater_env::sync::Mutex;
use tokio::time::Instant;

use super::bound::ScanBound;
use super::error::ScanError;
use super::extent::Extent;
use super::host::{Host, Metadata};
use super::plan::ScanPlan;
use super::progress::{Activity, Progress};
use super::read_cache::ReadCache;
use super::scan::Scan;
use crate::sources::{Source, TopicSource};
use crate::tables::key_set::KeySet;
use crate::tables::projection::Projection;

/// How long the [`ReadCache`] of one pass stays valid for the next. Later, compaction may have changed the topic too
/// much.
const READ_CACHE_TTL: Duration = Duration::from_secs(60);

/// Some records of a topic. Their offsets are looked up once, when they are first needed.
///
/// All methods may block, and fail with the errors of a pass.
#[derive(Clone)]
pub struct Records {
    topic: Arc<str>,
    pub(super) host: Arc<dyn Host>,
    plan: ScanPlan,
    extent: OnceLock<Arc<Extent>>,
    last_records: OnceLock<LastRecords>,
    /// The cache of the last pass, and when it was stored. Subsets of the records share it.
    read_cache: Arc<Mutex<Option<(Instant, ReadCache)>>>,
}

/// Selects some of the [`Records`]. All conditions must hold.
#[derive(Clone, Debug, Default)]
pub struct Subset {
    /// The partitions and their offsets.
    pub ranges: BTreeMap<i32, Range<i64>>,
    /// The start and the exclusive end of the timestamps, in ms.
    pub times: (Option<i64>, Option<i64>),
    /// The keys.
    pub keys: Option<KeySet>,
    /// Of the records that remain, this many with the largest timestamps, and all that tie with the last of these.
    pub newest: Option<usize>,
}

impl Records {
    /// Creates the records that `plan` selects. Reads nothing.
    pub fn new(topic: &str, host: Arc<dyn Host>, plan: ScanPlan) -> Records {
        Records {
            topic: topic.into(),
            host,
            plan,
            extent: OnceLock::new(),
            last_records: OnceLock::new(),
            read_cache: Arc::default(),
        }
    }

    /// Returns the name of the topic.
    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// Returns the bounds and the settings.
    pub fn plan(&self) -> &ScanPlan {
        &self.plan
    }

    /// Returns the start and the end of the timestamps, in ms.
    pub fn times(&self) -> (Option<i64>, Option<i64>) {
        (self.plan.start.time_ms, self.plan.end.time_ms)
    }

    /// Returns the offsets if they have been looked up.
    pub fn known_extent(&self) -> Option<&Extent> {
        self.extent.get().map(Arc::as_ref)
    }

    /// Returns the offsets.
    pub fn extent(&self) -> Result<&Extent, ScanError> {
        if self.extent.get().is_none() {
            self.open()?;
        }
        Ok(self.extent.get().expect("`open` sets the extent"))
    }

    /// Returns the last record of each partition, for the checkpoint of a next scan.
    pub fn last_records(&self) -> Result<&LastRecords, ScanError> {
        if let Some(known) = self.last_records.get() {
            return Ok(known);
        }
        let (mut source, extent) = self.open()?;
        let found = extent.last_records(&mut *source, &*self.plan.interrupt)?;
        Ok(self.last_records.get_or_init(|| found))
    }

    /// See [`Extent::time_of_source`].
    pub fn time_of_source(&self) -> Result<Option<TimeRange>, ScanError> {
        let (mut source, extent) = self.open()?;
        extent.time_of_source(&mut *source, &*self.plan.interrupt)
    }

    /// See [`Extent::overtaken_partitions`].
    pub fn overtaken_partitions(&self) -> Result<Vec<i32>, ScanError> {
        let (mut source, extent) = self.open()?;
        extent.overtaken_partitions(&mut *source, &*self.plan.interrupt)
    }

    /// Returns the records at these offsets and times, instead of those within the bounds.
    #[must_use]
    pub(super) fn with_extent(&self, extent: Extent, (start, end): (Option<i64>, Option<i64>)) -> Records {
        let [start, end] = [start, end].map(|time_ms| ScanBound { time_ms, ..ScanBound::default() });
        let partitions = Some(extent.partitions.iter().map(|part| part.partition).collect());
        Records {
            plan: ScanPlan { start, end, partitions, ..self.plan.clone() },
            extent: Arc::new(extent).into(),
            last_records: OnceLock::new(),
            ..self.clone()
        }
    }

    /// Returns the records that have these keys, instead of those of the plan.
    pub(super) fn with_keys(mut self, keys: Option<KeySet>) -> Records {
        self.plan.keys = keys;
        self
    }

    /// Returns a subset, whose offsets are as narrow as the time index allows. It has no losses or shortfalls.
    pub fn subset(&self, subset: &Subset) -> Result<Records, ScanError> {
        let mut extent = self.extent()?.within(&subset.ranges);
        let keys = match (&self.plan.keys, &subset.keys) {
            (Some(own), Some(wanted)) => Some(own.intersection(wanted)),
            (own, wanted) => own.as_ref().or(wanted.as_ref()).cloned(),
        };
        if keys.as_ref().is_some_and(|keys| keys.keys().is_empty()) {
            for part in &mut extent.partitions {
                part.range.start = part.range.end;
            }
        }
        let (own_start, own_end) = self.times();
        let start = own_start.max(subset.times.0);
        let end = own_end.into_iter().chain(subset.times.1).min();
        let stops_earlier = end != own_end && self.plan.grace_ms.is_some();
        if (start != own_start || stops_earlier) && !extent.partitions.is_empty() {
            let (mut source, _) = self.open()?;
            extent.check(&*source)?;
            if let Some(time_ms) = start.filter(|_| start != own_start) {
                extent.skip_before(time_ms, &mut *source, &*self.plan.interrupt)?;
            }
            if stops_earlier {
                let end = ScanBound { time_ms: end, ..ScanBound::default() };
                extent.stop_after_grace(&ScanPlan { end, ..self.plan.clone() }, &mut *source)?;
            }
        }
        let records = self.with_extent(extent, (start, end)).with_keys(keys);
        match subset.newest {
            Some(count) => records.newest(count),
            None => Ok(records),
        }
    }

    fn newest(&self, count: usize) -> Result<Records, ScanError> {
        let extent = self.extent()?;
        let newest = self.pass(Activity::Searching, |plan, source, read_cache| {
            extent.newest(count, plan, source, read_cache)
        })?;
        if count > 0 && newest.time_min().is_none() {
            return Ok(self.clone());
        }
        let empty = extent.ranges().into_iter().map(|(partition, range)| (partition, range.end..range.end));
        let ranges = empty.chain(newest.ranges()).collect();
        let (start, end) = self.times();
        Ok(self.with_extent(extent.within(&ranges), (newest.time_min().or(start), end)))
    }

    /// Returns the records within these offsets.
    pub(super) fn within(
        &self,
        ranges: impl IntoIterator<Item = (i32, Range<i64>)>,
    ) -> Result<Records, ScanError> {
        self.subset(&Subset { ranges: ranges.into_iter().collect(), ..Subset::default() })
    }

    /// Returns all records of the topic; `None` if these are all.
    pub(super) fn whole_topic(&self) -> Option<Records> {
        Some(Records::new(&self.topic, self.host.clone(), self.plan.whole_topic()?))
    }

    /// Returns the same records with an empty read cache.
    pub(super) fn with_empty_cache(&self) -> Records {
        Records { read_cache: Arc::default(), ..self.clone() }
    }

    /// Returns the same records with a copy of the read cache, so that their passes do not change the original.
    pub(super) fn with_copied_cache(&self) -> Records {
        let read_cache = self.read_cache.lock().clone();
        Records { read_cache: Arc::new(Mutex::new(read_cache)), ..self.clone() }
    }

    /// Runs a pass, and stores its read cache for the next one.
    pub(super) fn pass<T>(
        &self,
        activity: Activity,
        work: impl FnOnce(&ScanPlan, &mut dyn TopicSource, &mut ReadCache) -> Result<T, ScanError>,
    ) -> Result<T, ScanError> {
        let (plan, mut source, mut read_cache) = self.begin(activity)?;
        let result = work(&plan, &mut *source, &mut read_cache)?;
        let now = self.host.env()?.now();
        *self.read_cache.lock() = Some((now, read_cache));
        Ok(result)
    }

    /// Begins to read these columns.
    pub fn scan(&self, projection: Projection) -> Result<Scan, ScanError> {
        let (plan, source, read_cache) = self.begin(Activity::Reading)?;
        Scan::after(ScanPlan { projection, ..plan }, source, &read_cache)
    }

    /// Opens the source and prepares the plan for a pass. Takes over the read cache of the last pass, unless it has
    /// expired.
    fn begin(&self, activity: Activity) -> Result<(ScanPlan, Source, ReadCache), ScanError> {
        let (source, extent) = self.open()?;
        let progress = Progress::default();
        let interrupt = self.host.watch(&self.topic, activity, progress.clone());
        let plan = ScanPlan { extent: Some(extent.clone()), interrupt, progress, ..self.plan.clone() };
        let now = self.host.env()?.now();
        let recent = self.read_cache.lock().take().filter(|(since, _)| now - *since < READ_CACHE_TTL);
        Ok((plan, source, recent.map(|(_, read_cache)| read_cache).unwrap_or_default()))
    }

    fn open(&self) -> Result<(Source, &Arc<Extent>), ScanError> {
        if let Some(known) = self.extent.get() {
            return Ok((self.host.open(&self.topic, Metadata::Known)?, known));
        }
        let mut source = self.host.open(&self.topic, Metadata::Current)?;
        let extent = Extent::of(&self.plan, &mut *source)?;
        if let Some(assumption) = &extent.assumption {
            self.host.note(assumption)?;
        }
        Ok((source, self.extent.get_or_init(|| Arc::new(extent))))
    }
}
