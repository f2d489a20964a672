//! Reads one page of records, oldest or newest first, without state on the server.
//!
//! The matching records of all partitions are merged by a rank, and the page keeps those with the lowest ranks. The
//! rank is derived from the timestamp, but never decreases in the order in which a partition is read. So a page has a
//! prefix of each partition even if timestamps are out of order, and one offset per partition says where the next page
//! begins.
//!
//! Kafka only reads forwards. To read backwards, a partition fetches a window before its end, and retries with a
//! smaller window if the response does not cover all of it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Query, Request};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use headwater_arrow::{BadRows, Format, ScanBound};
use headwater_client::{ClientError, FetchedPartition, IsolationLevel, RecordCursor};
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::range::{Partitions, Selection};
use super::{Decoders, Search, SearchIn, decode};
use crate::budgets::{Lease, PAGE_BYTES};
use crate::error::{Error, Result, Warnings};
use crate::login::Call;
use crate::request::{self, OTHER_BODY_BYTES_MAX};

const RECORDS_DEFAULT: usize = 100;
const RECORDS_MAX: usize = 10_000;
/// The size of a page, unless its only record is larger.
const BYTES_MAX: usize = 8_000_000;
const READING_MAX: Duration = Duration::from_secs(5);
const PARTITIONS_PER_FETCH: usize = 1000;
const PARTITION_FETCH_BYTES: i32 = 1 << 20;
/// The pause after a fetch that has returned nothing, as it does while a new leader catches up.
const EMPTY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Parameters {
    partitions: Option<Partitions>,
    start: Option<ScanBound>,
    end: Option<ScanBound>,
    group: Option<String>,
    order: Order,
    limit: Option<usize>,
    search: Option<String>,
    search_in: SearchIn,
    filter: Option<String>,
    decode: bool,
    key_format: Option<Format>,
    value_format: Option<Format>,
    bad_rows: Option<BadRows>,
    isolation_level: IsolationLevel,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Order {
    #[default]
    Oldest,
    Newest,
}

#[derive(Serialize)]
struct Answer {
    records: Vec<Box<RawValue>>,
    next: String,
    complete: bool,
    scanned: u64,
    topic_id: String,
    warnings: Warnings,
}

/// A response that keeps its slot until it is sent, so that slow readers cannot pile up pages in memory.
struct Unsent {
    json: Vec<u8>,
    _slot: Lease,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

pub(crate) async fn search(call: Call, topic: Path<String>, http: Request) -> Result<Response> {
    // The body counts against its budget while the search waits for its turn.
    let body = request::Body::read(http, OTHER_BODY_BYTES_MAX).await?;
    let parameters: Parameters = body.json()?;
    read(call, topic, Query(parameters)).await
}

pub(crate) async fn read(
    call: Call,
    Path(topic): Path<String>,
    Query(parameters): Query<Parameters>,
) -> Result<Response> {
    let Parameters {
        partitions,
        start,
        end,
        group,
        order,
        limit,
        search,
        search_in,
        filter,
        decode,
        key_format,
        value_format,
        bad_rows,
        isolation_level,
    } = parameters;
    let limit = limit.unwrap_or(RECORDS_DEFAULT);
    if !(1..=RECORDS_MAX).contains(&limit) {
        return Err(Error::invalid(format!("`limit` must be from 1 to {RECORDS_MAX}")));
    }
    let slot = call.reserve(PAGE_BYTES).await?;
    // A filter implies decoding. Otherwise it would match no record that has a schema.
    let decode = decode || filter.is_some();
    let decoders = Decoders::new(&call, decode, [key_format, value_format], bad_rows)?;
    let search =
        Search::new(search.as_deref(), search_in, filter.as_deref(), decoders, call.app.config.memory)?;
    let start = match (start, group) {
        (Some(_), Some(_)) => return Err(Error::invalid("`start` and `group` cannot both be set")),
        (None, Some(group)) => committed(&call, &group, &topic).await?,
        (start, None) => start.unwrap_or(ScanBound::EARLIEST),
    };
    let end = end.unwrap_or(ScanBound::LATEST);
    let mut selection =
        Selection::find(&call, &topic, partitions.as_ref(), (&start, &end), isolation_level).await?;
    let (place, unnamed) = match order {
        Order::Oldest => (&start, ScanBound::EARLIEST),
        Order::Newest => (&end, ScanBound::LATEST),
    };
    let mut next = selection.unread(place, &unnamed)?;
    let page = Page::new(&selection, order, limit, search);
    let (mut page, slot) = fill(&call, (page, slot), &mut selection, isolation_level).await?;
    // A cursor has a topic id. Its earlier pages may have had the field.
    if place.topic_id.is_none()
        && let Some(problem) = page.search.rule.as_ref().and_then(headwater_arrow::Search::unseen_field)
    {
        page.warnings.add(problem);
    }
    next.extend(page.next());
    let answer = Answer {
        complete: selection.unavailable.is_empty()
            && page.partitions.values().all(|partition| partition.unread.is_empty()),
        records: page.records.into_values().map(|record| record.json).collect::<Result<_>>()?,
        topic_id: selection.topic_id.to_string(),
        next: selection.cursor(&next, place.time_ms),
        scanned: page.scanned,
        warnings: page.warnings.and(selection.warnings),
    };
    let unsent = Unsent { json: serde_json::to_vec(&answer).map_err(Error::malformed)?, _slot: slot };
    Ok(([(CONTENT_TYPE, "application/json")], Body::from(Bytes::from_owner(unsent))).into_response())
}

async fn committed(call: &Call, group: &str, topic: &str) -> Result<ScanBound> {
    let all = call.admin.list_group_offsets(group, None).await?.into_iter();
    let of_topic = all.filter(|(name, _)| *name.topic == *topic);
    let offsets = of_topic.filter_map(|(name, offset)| Some((name.partition, offset?.offset)));
    Ok(ScanBound::continuing(offsets.collect(), Uuid::ZERO))
}

/// Reads until the page is final or the time is up. The concurrency permit moves to the decoding thread with the page,
/// because decoding continues after the caller has disconnected.
async fn fill(
    call: &Call,
    (mut page, mut slot): (Page, Lease),
    selection: &mut Selection,
    isolation_level: IsolationLevel,
) -> Result<(Page, Lease)> {
    let env = &call.app.env;
    let deadline = env.now() + READING_MAX;
    loop {
        let wanted = page.wanted().take(PARTITIONS_PER_FETCH);
        let offsets: BTreeMap<_, _> =
            wanted.map(|(partition, offset)| (selection.name(partition), offset)).collect();
        if offsets.is_empty() {
            return Ok((page, slot));
        }
        if env.now() >= deadline {
            selection.warnings.add("the time for this page ended before all records were examined");
            return Ok((page, slot));
        }
        let mut responses = Vec::new();
        for (name, outcome) in call.briefly().fetch(&offsets, PARTITION_FETCH_BYTES, isolation_level).await? {
            match outcome {
                Ok(fetched) if fetched.end_offset > fetched.start_offset => responses.push(fetched),
                Ok(_) => {}
                Err(error) if error.retriable() => {
                    selection.warnings.add(format_args!("cannot read {name}: {error}"));
                    page.partition(name.partition).is_stopped = true;
                }
                Err(error) => return Err(error.into()),
            }
        }
        if responses.is_empty() {
            tokio::time::sleep(EMPTY_PAUSE).await;
        }
        page.search.prepare(call, &responses, isolation_level).await;
        let own_env = env.clone();
        let add = move || {
            let is_late = || own_env.now() >= deadline;
            for fetched in responses {
                page.add(fetched, &is_late)?;
            }
            Ok::<_, Error>((page, slot))
        };
        (page, slot) = decode(&call.app, &call.user, add).await?;
    }
}

struct Page {
    order: Order,
    limit: usize,
    search: Search,
    times: RangeInclusive<i64>,
    partitions: BTreeMap<i32, Partition>,
    /// By rank, partition, and the order of reading.
    records: BTreeMap<(i64, i32, i64), Match>,
    bytes: usize,
    scanned: u64,
    warnings: Warnings,
}

struct Partition {
    /// The offsets that are left for later pages.
    unread: Range<i64>,
    /// The rank of its last match.
    rank: i64,
    /// How many offsets the next fetch covers when reading backwards.
    window: i64,
    /// Whether it has failed, or a match did not fit.
    is_stopped: bool,
}

struct Match {
    offset: i64,
    timestamp: i64,
    json: Result<Box<RawValue>>,
}

impl Match {
    /// A record that is too large fills a page, so its error does not affect the records around it.
    fn size(&self) -> usize {
        self.json.as_ref().map_or(BYTES_MAX, |json| json.get().len())
    }
}

impl Page {
    fn new(Selection { ranges, times, .. }: &Selection, order: Order, limit: usize, search: Search) -> Self {
        let window = (limit / ranges.len() + 1) as i64;
        let partition = |unread| Partition { unread, rank: i64::MIN, window, is_stopped: false };
        let partitions = ranges.iter().map(|(index, range)| (*index, partition(range.clone()))).collect();
        Self {
            order,
            limit,
            search,
            times: times.clone(),
            partitions,
            records: BTreeMap::new(),
            bytes: 0,
            scanned: 0,
            warnings: Warnings::default(),
        }
    }

    fn partition(&mut self, index: i32) -> &mut Partition {
        self.partitions.get_mut(&index).expect("only partitions of the page are fetched")
    }

    /// Returns the partitions and offsets to fetch next.
    fn wanted(&self) -> impl Iterator<Item = (i32, i64)> {
        let open = self.partitions.iter().filter(|(_, one)| !one.is_stopped && !one.unread.is_empty());
        open.map(|(index, Partition { unread, window, .. })| match self.order {
            Order::Oldest => (*index, unread.start),
            Order::Newest => (*index, unread.start.max(unread.end - window)),
        })
    }

    /// Returns where the next page begins.
    fn next(&self) -> impl Iterator<Item = (i32, i64)> {
        let edge = |unread: &Range<i64>| if self.order == Order::Oldest { unread.start } else { unread.end };
        self.partitions.iter().map(move |(index, partition)| (*index, edge(&partition.unread)))
    }

    fn add(&mut self, mut fetched: FetchedPartition, is_late: &dyn Fn() -> bool) -> Result<()> {
        let order = self.order;
        let partition = self.partition(fetched.partition);
        let covered = fetched.end_offset - fetched.start_offset;
        let missing = partition.unread.end - fetched.end_offset;
        fetched.end_offset = fetched.end_offset.min(partition.unread.end);
        match order {
            _ if partition.is_stopped || is_late() => {}
            Order::Oldest => self.add_forwards(&fetched, is_late)?,
            Order::Newest if missing > 0 => partition.window = covered.min(missing),
            Order::Newest => {
                partition.window = covered - covered / 4;
                self.add_backwards(&fetched, is_late)?;
            }
        }
        Ok(())
    }

    /// Reads the next record, or passes over those that are too large. Returns the offset after it, and its match.
    fn examine(
        &mut self,
        fetched: &FetchedPartition,
        records: &mut RecordCursor<'_>,
    ) -> Result<Option<(i64, Option<Match>)>> {
        let large = match records.next_record() {
            Ok(None) => return Ok(None),
            Ok(Some(record)) => {
                self.scanned += 1;
                let offset = record.offset;
                let timestamp = record.timestamp;
                if !self.times.contains(&timestamp) {
                    return Ok(Some((offset + 1, None)));
                }
                let found = self.search.select(fetched, record).map(|json| Match { offset, timestamp, json });
                return Ok(Some((offset + 1, found)));
            }
            Err(ClientError::TooLarge(large)) => large,
            Err(error) => return Err(error.into()),
        };
        let start = large.offsets.start;
        let end = large.offsets.end.min(fetched.end_offset);
        let error = Error::from(ClientError::from(large));
        if matches!(self.search.decoders, Some(Decoders { bad_rows: BadRows::Column, .. })) {
            self.warnings.add(format_args!("records are left out: {error}"));
            return Ok(Some((end, None)));
        }
        // The error ranks last, so the records of other partitions come first.
        let (offset, timestamp) =
            if self.order == Order::Oldest { (start, i64::MAX) } else { (end - 1, i64::MIN) };
        Ok(Some((end, Some(Match { offset, timestamp, json: Err(error) }))))
    }

    fn add_forwards(&mut self, fetched: &FetchedPartition, is_late: &dyn Fn() -> bool) -> Result<()> {
        let index = fetched.partition;
        let mut records = fetched.records();
        while let Some((end, found)) = self.examine(fetched, &mut records)? {
            self.partition(index).unread.start = end;
            if let Some(found) = found {
                self.offer(index, found);
            }
            if self.partition(index).is_stopped || is_late() {
                return Ok(());
            }
        }
        self.partition(index).unread.start = fetched.end_offset;
        Ok(())
    }

    fn add_backwards(&mut self, fetched: &FetchedPartition, is_late: &dyn Fn() -> bool) -> Result<()> {
        let index = fetched.partition;
        let mut records = fetched.records();
        // The last matches, which are all those from `first` on.
        let mut last = VecDeque::new();
        let mut bytes = 0;
        let mut first = fetched.start_offset;
        while let Some((_, found)) = self.examine(fetched, &mut records)? {
            if is_late() {
                return Ok(());
            }
            if let Some(found) = found {
                bytes += found.size();
                last.push_back(found);
            }
            while self.overflows(last.len(), bytes)
                && let Some(dropped) = last.pop_front()
            {
                bytes -= dropped.size();
                first = dropped.offset + 1;
            }
        }
        self.partition(index).unread.end = first;
        while !self.partition(index).is_stopped
            && let Some(found) = last.pop_back()
        {
            self.offer(index, found);
        }
        Ok(())
    }

    fn overflows(&self, count: usize, bytes: usize) -> bool {
        count > self.limit || count > 1 && bytes > self.search.memory.limit(BYTES_MAX)
    }

    /// Adds the next match of a partition, and leaves those that no longer fit to the next page.
    fn offer(&mut self, index: i32, found: Match) {
        let order = self.order;
        let ascending = |number: i64| if order == Order::Oldest { number } else { !number };
        let partition = self.partition(index);
        partition.rank = partition.rank.max(ascending(found.timestamp));
        let key = (partition.rank, index, ascending(found.offset));
        self.bytes += found.size();
        self.records.insert(key, found);
        while self.overflows(self.records.len(), self.bytes)
            && let Some(((_, index, _), dropped)) = self.records.pop_last()
        {
            self.bytes -= dropped.size();
            let partition = self.partition(index);
            partition.is_stopped = true;
            match order {
                Order::Oldest => partition.unread.start = dropped.offset,
                Order::Newest => partition.unread.end = dropped.offset + 1,
            }
        }
    }
}
