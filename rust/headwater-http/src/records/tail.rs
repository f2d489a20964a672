//! Follows a topic as server-sent events. Each tail has a consumer, which only fetches as fast as the client reads.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Query};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use headwater_arrow::sources::ClusterSources;
use headwater_arrow::{BadRows, Format, ScanBound};
use headwater_client::{Consumer, ConsumerConfig, ErrorCode, FetchedPartition, IsolationLevel, PollLimits};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::range::{Partitions, Selection};
use super::{Decoders, Search, SearchIn, consumer_config, decode};
use crate::budgets::{Lease, TAIL_BYTES, USUAL_TAIL_BYTES};
use crate::callers::Credentials;
use crate::error::{Error, Result};
use crate::login::Call;
use crate::request::{header, read_duration};

const DURATION_MAX: Duration = Duration::from_secs(600);
/// How often a tail checks its topic and its login, and shows proxies that it is alive.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const FETCH_WAIT_MS: u64 = 2000;
/// What a tail asks of one broker. A larger batch still arrives whole.
const FETCH_BYTES: usize = 1 << 20;
/// The responses of all brokers to one tail. Each broker gets at most half of it, but room for two fetches.
const RESPONSES_BYTES: usize = 8 << 20;
const PIECE_BYTES: usize = 256 << 10;
/// How long a search decodes before other requests get a turn. A small poll can expand to gigabytes without a match.
const TURN_MAX: Duration = Duration::from_millis(200);
/// With more partitions, an id is too long to repeat in each event.
const PARTITIONS_WITH_EACH_ID_MAX: usize = 64;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Parameters {
    partitions: Option<Partitions>,
    start: Option<ScanBound>,
    limit: Option<std::num::NonZeroU64>,
    duration: Option<String>,
    search: Option<String>,
    search_in: SearchIn,
    filter: Option<String>,
    decode: bool,
    key_format: Option<Format>,
    value_format: Option<Format>,
    bad_rows: Option<BadRows>,
    isolation_level: IsolationLevel,
}

struct Tail {
    call: Call,
    consumer: Consumer,
    selection: Selection,
    /// Those of the request, with its credentials.
    headers: HeaderMap,
    has_all_partitions: bool,
    search: Search,
    /// The offset after the last examined record of each partition.
    positions: BTreeMap<i32, i64>,
    /// The time of `start`, which each id keeps.
    start_ms: Option<i64>,
    polled: VecDeque<FetchedPartition>,
    records_left: u64,
    check_at: Instant,
    ends_at: Instant,
    _slot: Lease,
}

pub(crate) async fn follow(
    call: Call,
    Path(topic): Path<String>,
    Query(mut parameters): Query<Parameters>,
    headers: HeaderMap,
) -> Result<Response> {
    let is_usual =
        call.credentials == Credentials::OfServer || call.app.budgets.reads.share(&call.user).held() == 0;
    // Reserve the memory before parsing, because the parsed id is much larger than its text.
    let slot = call.reserve(if is_usual { USUAL_TAIL_BYTES } else { TAIL_BYTES }).await?;
    if let Some(id) = header(&headers, "last-event-id").filter(|id| !id.is_empty()) {
        let place = id.parse();
        parameters.start =
            Some(place.map_err(|why| Error::invalid(format!("invalid `Last-Event-ID`: {why}")))?);
    }
    let tail = Box::new(Tail::open(call, &topic, parameters, headers, slot).await?);
    let first = tail.event("start", &json!({ "warnings": tail.selection.warnings }));
    let others = stream::unfold(Some(tail), |tail| async { Some(tail?.next_piece().await) });
    let body = Body::from_stream(stream::iter([first]).chain(others).map(Ok::<_, Infallible>));
    // The second header keeps nginx from holding events back.
    Ok(([("content-type", "text/event-stream; charset=utf-8"), ("x-accel-buffering", "no")], body)
        .into_response())
}

/// Returns the settings that limit what a tail holds, whatever the number of partitions and the size of their batches.
fn tail_config(call: &Call, isolation_level: IsolationLevel) -> ConsumerConfig {
    let mut config = ConsumerConfig {
        fetch_max_wait_ms: FETCH_WAIT_MS,
        fetch_max_bytes: FETCH_BYTES,
        max_partition_fetch_bytes: FETCH_BYTES,
        headwater_queued_bytes_max: FETCH_BYTES,
        headwater_queued_bytes_strict: true,
        ..consumer_config(call, isolation_level)
    };
    let brokers = call.admin.client().metadata().nodes.len().max(2);
    let of_broker = (call.app.config.memory.limit(RESPONSES_BYTES) / brokers).max(2 * FETCH_BYTES);
    config.client.headwater_receive_bytes_max = config.client.headwater_receive_bytes_max.min(of_broker);
    config
}

impl Tail {
    async fn open(
        call: Call,
        topic: &str,
        parameters: Parameters,
        headers: HeaderMap,
        slot: Lease,
    ) -> Result<Self> {
        let Parameters {
            partitions,
            start,
            limit,
            duration,
            search,
            search_in,
            filter,
            decode,
            key_format,
            value_format,
            bad_rows,
            isolation_level,
        } = parameters;
        let start = start.unwrap_or(ScanBound::LATEST);
        let duration = read_duration("duration", duration, DURATION_MAX)?.unwrap_or(DURATION_MAX);
        // A filter implies decoding. Otherwise it would match no record that has a schema.
        let decode = decode || filter.is_some();
        let decoders = Decoders::new(&call, decode, [key_format, value_format], bad_rows)?;
        let search =
            Search::new(search.as_deref(), search_in, filter.as_deref(), decoders, call.app.config.memory)?;
        let selection =
            Selection::find(&call, topic, partitions.as_ref(), (&start, &ScanBound::LATEST), isolation_level)
                .await?;
        // Check the permission before the stream starts, while an error can still set the HTTP status.
        let first = selection
            .ranges
            .iter()
            .take(1)
            .map(|(index, range)| (selection.name(*index), range.end))
            .collect();
        for outcome in call.briefly().fetch(&first, 1, isolation_level).await?.into_values() {
            if let Err(error) = outcome
                && error.is_authorization()
            {
                return Err(error.into());
            }
        }

        let config = tail_config(&call, isolation_level);
        let consumer = ClusterSources::consumer(call.env.clone(), call.brokers(), config)?;
        let now = call.app.env.now();
        let starts = selection.starts();
        let mut tail = Self {
            positions: selection.unread(&start, &ScanBound::EARLIEST)?,
            start_ms: start.time_ms,
            headers,
            has_all_partitions: partitions.is_none(),
            polled: VecDeque::new(),
            records_left: limit.map_or(u64::MAX, u64::from),
            check_at: now + CHECK_INTERVAL,
            ends_at: now + duration,
            call,
            consumer,
            selection,
            search,
            _slot: slot,
        };
        tail.assign(starts)?;
        Ok(tail)
    }

    /// Starts to read further partitions at these offsets.
    fn assign(&mut self, starts: BTreeMap<i32, i64>) -> Result<()> {
        let added = starts.keys().map(|index| self.selection.name(*index));
        self.consumer.assign(&Vec::from_iter(added.chain(self.consumer.assignment())))?;
        for (index, offset) in starts {
            self.consumer.seek(&self.selection.name(index), offset)?;
            self.selection.unavailable.remove(&index);
            self.positions.insert(index, offset);
        }
        Ok(())
    }

    /// Fails if the login or the topic is gone, and adds the partitions that are new or available again.
    async fn check(&mut self) -> Result<()> {
        self.call.app.callers()?.get(self.call.app.credentials(&self.headers)?, self.call.address).await?;
        let topic = self.call.topic(&self.selection.topic).await?;
        if topic.topic_id != self.selection.topic_id {
            return Err(Error::kafka(ErrorCode::OffsetOutOfRange, "the topic was deleted and created again"));
        }
        let led = topic.partitions.iter().filter(|one| one.leader.is_some()).map(|one| one.partition);
        let is_new = |index: &i32| self.has_all_partitions && !self.positions.contains_key(index);
        let added = Partitions(
            led.filter(|index| self.selection.unavailable.contains(index) || is_new(index)).collect(),
        );
        if added.0.is_empty() {
            return Ok(());
        }
        let start = ScanBound::continuing(self.positions.clone(), topic.topic_id);
        let isolation_level = self.consumer.config().isolation_level;
        let places = (&start, &ScanBound::LATEST);
        match Selection::find(&self.call, &topic.name, Some(&added), places, isolation_level).await {
            Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => Ok(()),
            found => self.assign(found?.starts()),
        }
    }

    fn id(&self) -> String {
        self.selection.cursor(&self.positions, self.start_ms)
    }

    fn event(&self, name: &str, data: &Value) -> String {
        format!("event: {name}\nid: {}\ndata: {data}\n\n", self.id())
    }

    /// Returns the next events, and the tail unless they are the last.
    async fn next_piece(mut self: Box<Self>) -> (String, Option<Box<Self>>) {
        let app = Arc::clone(&self.call.app);
        let user = Arc::clone(&self.call.user);
        let env = &app.env;
        let stop = &app.stop;
        let mut piece = String::new();
        while piece.is_empty() {
            if self.records_left == 0 || env.now() >= self.ends_at || stop.is_cancelled() {
                return (self.event("end", &json!({})), None);
            }
            let mut outcome = stop.run_until_cancelled(self.poll(&mut piece)).await.unwrap_or(Ok(()));
            if outcome.is_ok() && !self.polled.is_empty() {
                (outcome, self, piece) =
                    decode(&app, &user, move || (self.write_records(&mut piece), self, piece)).await;
            }
            if let Err(error) = outcome {
                return (piece + &self.event("failure", &json!(error)), None);
            }
        }
        (piece, Some(self))
    }

    async fn poll(&mut self, piece: &mut String) -> Result<()> {
        let env = self.call.app.env.clone();
        if env.now() >= self.check_at {
            self.check().await?;
            self.check_at = env.now() + CHECK_INTERVAL;
            piece.push_str(":\n\n");
        } else if self.polled.is_empty() {
            let wait = self.check_at.min(self.ends_at).saturating_duration_since(env.now());
            let polled = self.consumer.poll(PollLimits::bytes(PIECE_BYTES), wait).await;
            if polled.is_err() {
                // Prefer the error of `check`, which names the cause if the topic or the login is gone.
                self.check().await?;
            }
            let responses = polled?.partitions;
            self.search.prepare(&self.call, &responses, self.consumer.config().isolation_level).await;
            self.polled = responses.into();
        }
        Ok(())
    }

    fn write_records(&mut self, piece: &mut String) -> Result<()> {
        let has_each_id = self.positions.len() <= PARTITIONS_WITH_EACH_ID_MAX;
        let is_full = |piece: &str, left| piece.len() >= PIECE_BYTES || left == 0;
        let turn_ends_at = self.call.app.env.now() + TURN_MAX;
        let mut is_late = false;
        while !is_full(piece, self.records_left)
            && !is_late
            && let Some(mut fetched) = self.polled.pop_front()
        {
            let mut records = fetched.records();
            let mut next = fetched.end_offset;
            while let Some(record) = records.next_record()? {
                if is_full(piece, self.records_left) || is_late {
                    next = record.offset;
                    break;
                }
                is_late = self.call.app.env.now() >= turn_ends_at;
                if self.selection.times.contains(&record.timestamp)
                    && let Some(json) = self.search.select(&fetched, record)
                {
                    let json = json?;
                    self.positions.insert(fetched.partition, record.offset + 1);
                    self.records_left -= 1;
                    let id = if has_each_id { format!("id: {}\n", self.id()) } else { String::new() };
                    // Writing to a string cannot fail.
                    let _ = write!(piece, "{id}data: {json}\n\n");
                }
            }
            self.positions.insert(fetched.partition, next);
            if next < fetched.end_offset {
                fetched.start_offset = next;
                self.polled.push_front(fetched);
            }
        }
        if !has_each_id && piece.pop().is_some() {
            let _ = write!(piece, "id: {}\n\n", self.id());
        }
        Ok(())
    }
}
