//! A load generator that sends ready-made Produce requests, so that almost all CPU time is left to the server.
//!
//! Each connection keeps a fixed number of requests with `acks=all` in flight. A run fails at the first response with
//! an error, or if the offsets do not account for exactly the records that were sent. It prints its result as JSON.
//!
//! Deliberately absent: metadata (the caller names the leaders), compression, and idempotence, whose sequence
//! numbers would need a new checksum for each request.

#![expect(clippy::disallowed_methods, reason = "a standalone benchmark program")]

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufReader, BufWriter, Read, Write};
use std::net::TcpStream;
use std::num::NonZero;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use clap::Parser;
use headwater_protocol::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use headwater_protocol::{ErrorCode, frame};
use headwater_record::{BatchBuilder, Compression};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The last version of Produce that Nisshi supports. It identifies topics by name.
const VERSION: i16 = 11;
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The limit for each response, and for a new topic to become ready.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends ready-made Produce requests to the leaders of a topic, and prints the rate and the latencies as JSON.
#[derive(Parser)]
struct Options {
    /// The leader of each partition as HOST:PORT, separated by commas; or one broker that leads them all
    leaders: String,
    /// An existing topic without other producers
    topic: String,
    /// Number of connections for each group of partitions
    #[arg(long, default_value = "4")]
    connections: NonZero<usize>,
    /// Requests in flight on each connection
    #[arg(long, default_value = "5")]
    in_flight: NonZero<u8>,
    /// Number of partitions. Those of one leader are a group, and a request has one batch for each of them
    #[arg(long, default_value = "1")]
    partitions: NonZero<u16>,
    /// Make each partition a group of its own
    #[arg(long)]
    separate: bool,
    /// Average of a random pause before each request, in milliseconds
    #[arg(long, default_value = "0")]
    pause_ms: f64,
    /// Records in each batch
    #[arg(long, default_value = "16")]
    batch_records: NonZero<u16>,
    /// Size of each record's value
    #[arg(long, default_value = "1000")]
    record_bytes: NonZero<u32>,
    /// Stop sending after this time
    #[arg(long, default_value = "2")]
    seconds: f64,
    /// Stop sending after this many requests
    #[arg(long)]
    requests: Option<NonZero<u64>>,
}

/// The partitions that share their requests.
struct Group<'a> {
    leader: &'a str,
    partitions: Vec<i32>,
    /// One frame, with its length prefix, for each request in flight. Its index is its correlation id.
    frames: Vec<Vec<u8>>,
}

/// An acknowledged request.
struct Acknowledgement {
    latency: Duration,
    /// The partition and the offset of each batch.
    base_offsets: Vec<(i32, i64)>,
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<serde_json::Value> {
    let groups = groups(options)?;
    let mut connections = Vec::new();
    for group in &groups {
        for _ in 0..options.connections.get() {
            connections.push(Connection::open(group)?);
        }
    }
    let pause_max = Duration::try_from_secs_f64(2.0 * options.pause_ms / 1e3)?;

    let duration = Duration::try_from_secs_f64(options.seconds)?;
    let started = Instant::now();
    let requests_max = options.requests.map_or(u64::MAX, NonZero::get);
    let requests = AtomicU64::new(0);
    let may_send = || started.elapsed() < duration && requests.fetch_add(1, Ordering::Relaxed) < requests_max;
    let results = std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (seed, connection) in (0..).zip(connections) {
            let mut random = SmallRng::seed_from_u64(seed);
            let pause = move || std::thread::sleep(pause_max.mul_f64(random.random()));
            threads.push(scope.spawn(move || connection.send_while(may_send, pause)));
        }
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a connection panicked"))
            .collect::<Result<Vec<_>>>()
    })?;
    let seconds = started.elapsed().as_secs_f64();

    let mut acknowledgements: Vec<Acknowledgement> = results.into_iter().flatten().collect();
    check_offsets(options, &acknowledgements)?;
    acknowledgements.sort_unstable_by_key(|acknowledgement| acknowledgement.latency);
    let count = acknowledgements.len();
    let last = count.checked_sub(1).ok_or("no request was sent: increase `--seconds`")?;
    let percentile_ms = |percent: usize| acknowledgements[last * percent / 100].latency.as_secs_f64() * 1e3;
    let batches: usize = acknowledgements.iter().map(|ack| ack.base_offsets.len()).sum();
    Ok(serde_json::json!({
        "requests": count,
        "records": batches * usize::from(options.batch_records.get()),
        "seconds": seconds,
        "latency_median_ms": percentile_ms(50),
        "latency_99th_ms": percentile_ms(99),
    }))
}

fn groups(options: &Options) -> Result<Vec<Group<'_>>> {
    let mut by_leader: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (partition, leader) in (0..options.partitions.get()).zip(options.leaders.split(',').cycle()) {
        by_leader.entry(leader).or_default().push(partition.into());
    }
    let group_size = if options.separate { 1 } else { usize::MAX };
    let mut groups = Vec::new();
    for (leader, led) in by_leader {
        for partitions in led.chunks(group_size) {
            let frames = encode_requests(options, partitions)?;
            groups.push(Group { leader, partitions: partitions.to_vec(), frames });
        }
    }
    Ok(groups)
}

fn encode_requests(options: &Options, partitions: &[i32]) -> Result<Vec<Vec<u8>>> {
    let now_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut random = SmallRng::seed_from_u64(0);
    let mut value = vec![0; options.record_bytes.get() as usize];
    let mut partition_data = Vec::new();
    for &index in partitions {
        let mut batch = BatchBuilder::new(Compression::None);
        for _ in 0..options.batch_records.get() {
            random.fill_bytes(&mut value);
            batch.append(now_ms, None, Some(&value), &[])?;
        }
        partition_data.push(PartitionProduceData { index, records: Some(batch.finish()?) });
    }
    let topic = TopicProduceData { name: (&options.topic).into(), partition_data, ..Default::default() };
    let timeout_ms = i32::try_from(TIMEOUT.as_millis())?;
    let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms, topic_data: vec![topic] };
    let mut frames = Vec::new();
    for id in 0..options.in_flight.get() {
        let body = frame::encode_request(&request, VERSION, id.into(), Some("load".into()))?.into_bytes();
        frames.push([&frame::length_prefix(body.len())?[..], &body].concat());
    }
    Ok(frames)
}

/// Checks that the batches of each partition follow each other without gaps or overlaps.
fn check_offsets(options: &Options, acknowledgements: &[Acknowledgement]) -> Result<()> {
    let step = i64::from(options.batch_records.get());
    let mut by_partition: BTreeMap<i32, Vec<i64>> = BTreeMap::new();
    for (partition, offset) in acknowledgements.iter().flat_map(|ack| &ack.base_offsets) {
        by_partition.entry(*partition).or_default().push(*offset);
    }
    for (partition, mut offsets) in by_partition {
        offsets.sort_unstable();
        if let Some([first, second]) = offsets.windows(2).find(|pair| pair[1] - pair[0] != step) {
            return Err(format!(
                "partition {partition}: batches of {step} records got the offsets {first} and {second}"
            )
            .into());
        }
    }
    Ok(())
}

struct Connection<'a> {
    reader: BufReader<TcpStream>,
    writer: BufWriter<TcpStream>,
    group: &'a Group<'a>,
}

impl<'a> Connection<'a> {
    /// Connects, and repeats one request until it succeeds, because a new topic may not have its leaders yet.
    fn open(group: &'a Group<'a>) -> Result<Connection<'a>> {
        let stream = TcpStream::connect(group.leader)
            .map_err(|error| format!("cannot connect to {}: {error}", group.leader))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let reader = BufReader::new(stream.try_clone()?);
        let writer = BufWriter::new(stream);
        let mut connection = Connection { reader, writer, group };
        let started = Instant::now();
        loop {
            connection.writer.write_all(&group.frames[0])?;
            let responses = connection.receive(0)?;
            let is_retriable = |response: &PartitionProduceResponse| {
                ErrorCode::from_wire(response.error_code).is_retriable()
            };
            if !responses.iter().any(is_retriable) || started.elapsed() > TIMEOUT {
                return base_offsets(&responses).map(|_| connection);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Sends requests until `may_send` returns false, and waits for all responses. Calls `pause` before each request.
    fn send_while(
        mut self,
        may_send: impl Fn() -> bool,
        mut pause: impl FnMut(),
    ) -> Result<Vec<Acknowledgement>> {
        let frames = &self.group.frames;
        let mut acknowledgements = Vec::new();
        let mut in_flight = VecDeque::new();
        let mut next_id = 0;
        loop {
            while in_flight.len() < frames.len() && may_send() {
                pause();
                in_flight.push_back((next_id, Instant::now()));
                self.writer.write_all(&frames[next_id])?;
                next_id = (next_id + 1) % frames.len();
            }
            let Some((id, sent)) = in_flight.pop_front() else { return Ok(acknowledgements) };
            let base_offsets = base_offsets(&self.receive(id)?)?;
            acknowledgements.push(Acknowledgement { latency: sent.elapsed(), base_offsets });
        }
    }

    /// Reads the response to the request `id`, and returns its partitions in order.
    fn receive(&mut self, id: usize) -> Result<Vec<PartitionProduceResponse>> {
        // Flush only when no response is buffered, so that the requests that follow one read are sent with one write.
        if self.reader.buffer().is_empty() {
            self.writer.flush()?;
        }
        let frame = read_frame(&mut self.reader, RESPONSE_BYTES_MAX)
            .map_err(|error| format!("no response from the broker: {error}"))?;
        let (correlation_id, response) = frame::decode_response::<ProduceRequest>(frame, VERSION)?;
        if usize::try_from(correlation_id) != Ok(id) {
            return Err(format!("expected the response to request {id}, got {correlation_id}").into());
        }
        let mut partitions: Vec<_> =
            response.responses.into_iter().flat_map(|topic| topic.partition_responses).collect();
        partitions.sort_unstable_by_key(|partition| partition.index);
        let requested = &self.group.partitions;
        if !partitions.iter().map(|partition| &partition.index).eq(requested) {
            let count = requested.len();
            return Err(format!("a response does not list the {count} partitions of its request").into());
        }
        Ok(partitions)
    }
}

fn read_frame(reader: &mut impl Read, bytes_max: usize) -> Result<Bytes> {
    let mut prefix = [0; frame::LENGTH_BYTES];
    reader.read_exact(&mut prefix)?;
    let mut frame = vec![0; frame::frame_length(prefix, bytes_max)?];
    reader.read_exact(&mut frame)?;
    Ok(frame.into())
}

/// Returns the partition and the offset of each batch, or the first error.
fn base_offsets(responses: &[PartitionProduceResponse]) -> Result<Vec<(i32, i64)>> {
    responses
        .iter()
        .map(|response| match ErrorCode::from_wire(response.error_code) {
            ErrorCode::None => Ok((response.index, response.base_offset)),
            error => Err(format!("partition {}: {error}", response.index).into()),
        })
        .collect()
}
