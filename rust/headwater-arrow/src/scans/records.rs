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
use super::kept::Kept;
use super::plan::ScanPlan;
use super::progress::{Activity, Progress};
use super::scan::Scan;
use crate::sources::{Source, TopicSource};
use crate::tables::key_set::KeySet;
use crate::tables::projection::Projection;

/// How long the results of one pass wait for the next. Later, compaction may have changed the topic too much.
const KEPT_FOR: Duration = Duration::from_secs(60);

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
    /// What the last pass has left for the next, and since when. Subsets of the records share it.
    kept: Arc<Mutex<Option<(Instant, Kept)>>>,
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
        let (extent, last_records, kept) = Default::default();
        Records { topic: topic.into(), host, plan, extent, last_records, kept }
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
    pub fn with_extent(&self, extent: Extent, (start, end): (Option<i64>, Option<i64>)) -> Records {
        let [start, end] = [start, end].map(|time_ms| ScanBound { time_ms, ..ScanBound::default() });
        let partitions = Some(extent.partitions.iter().map(|part| part.partition).collect());
        Records {
            plan: ScanPlan { start, end, partitions, ..self.plan.clone() },
            extent: Arc::new(extent).into(),
            last_records: OnceLock::new(),
            ..self.clone()
        }
    }

    /// Returns a subset, whose offsets are as narrow as the time index allows. It has no losses or shortfalls.
    pub fn subset(&self, subset: &Subset) -> Result<Records, ScanError> {
        let mut extent = self.extent()?.within(&subset.ranges);
        let keys = match (&self.plan.keys, &subset.keys) {
            (Some(own), Some(wanted)) => Some(own.intersection(wanted)),
            (own, wanted) => own.as_ref().or(wanted.as_ref()).cloned(),
        };
        if keys.as_ref().is_some_and(|keys| keys.keys().is_empty()) {
            extent.partitions.iter_mut().for_each(|part| part.range.start = part.range.end);
        }
        let (own_start, own_end) = self.times();
        let (start, end) = (own_start.max(subset.times.0), own_end.into_iter().chain(subset.times.1).min());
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
        let mut records = self.with_extent(extent, (start, end));
        records.plan.keys = keys;
        match subset.newest {
            Some(count) => records.newest(count),
            None => Ok(records),
        }
    }

    fn newest(&self, count: usize) -> Result<Records, ScanError> {
        let extent = self.extent()?;
        let newest =
            self.pass(Activity::Searching, |plan, source, kept| extent.newest(count, plan, source, kept))?;
        if count > 0 && newest.time_min().is_none() {
            return Ok(self.clone());
        }
        let empty = extent.ranges().into_iter().map(|(partition, range)| (partition, range.end..range.end));
        let (ranges, (start, end)) = (empty.chain(newest.ranges()).collect(), self.times());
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

    /// Returns the same records without what earlier passes have kept.
    pub(super) fn without_kept(&self) -> Records {
        Records { kept: Arc::default(), ..self.clone() }
    }

    /// Returns the same records with a copy of what earlier passes have kept, which their passes then leave alone.
    pub(super) fn aside(&self) -> Records {
        let kept = self.kept.lock().clone();
        Records { kept: Arc::new(Mutex::new(kept)), ..self.clone() }
    }

    /// Runs a pass, and stores what it keeps for the next one.
    pub(super) fn pass<T>(
        &self,
        activity: Activity,
        work: impl FnOnce(&ScanPlan, &mut dyn TopicSource, &mut Kept) -> Result<T, ScanError>,
    ) -> Result<T, ScanError> {
        let (plan, mut source, mut kept) = self.begin(activity)?;
        let result = work(&plan, &mut *source, &mut kept)?;
        let now = self.host.env()?.now();
        *self.kept.lock() = Some((now, kept));
        Ok(result)
    }

    /// Begins to read these columns.
    pub fn scan(&self, projection: Projection) -> Result<Scan, ScanError> {
        let (plan, source, kept) = self.begin(Activity::Reading)?;
        Scan::after(ScanPlan { projection, ..plan }, source, &kept)
    }

    /// Returns what a pass needs. It takes what the last one has kept.
    fn begin(&self, activity: Activity) -> Result<(ScanPlan, Source, Kept), ScanError> {
        let (source, extent) = self.open()?;
        let progress = Progress::default();
        let interrupt = self.host.watch(&self.topic, activity, progress.clone());
        let plan = ScanPlan { extent: Some(extent.clone()), interrupt, progress, ..self.plan.clone() };
        let now = self.host.env()?.now();
        let recent = self.kept.lock().take().filter(|(since, _)| now - *since < KEPT_FOR);
        Ok((plan, source, recent.map(|(_, kept)| kept).unwrap_or_default()))
    }

    fn open(&self) -> Result<(Source, &Arc<Extent>), ScanError> {
        if let Some(known) = self.extent.get() {
            return Ok((self.host.open(&self.topic, Metadata::Known)?, known));
        }
        let mut source = self.host.open(&self.topic, Metadata::Current)?;
        let extent = Extent::of(&self.plan, &mut *source)?;
        Ok((source, self.extent.get_or_init(|| Arc::new(extent))))
    }
}
