//! A backup with 30 days of retention costs the same in each month: in memory, in writes, and for a reader.
//!
//! Each partition gets a batch in each round. `HEADWATER_ROUNDS_PER_DAY` sets their number in the long test.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_bucket::{
    Answer, At, Backup, Bucket, Entry, Error, LogId, ObjectBuilder, Partition, Result, Topic, TopicPoint,
    Writer,
};
use headwater_env::sync::Mutex;
use headwater_env::{Env, sim};
use headwater_mirror::{PointGroup, PointPartition, PointSummary, RecoveryPoint};
use headwater_record::{BatchBuilder, Compression, TopicPartition, Uuid, batches};

const DAY: Duration = Duration::from_secs(86_400);
const RETENTION_DAYS: u32 = 30;
const PARTITIONS_PER_TOPIC: usize = 10;
const BATCH_RECORDS: i64 = 10;

thread_local! {
    /// The bytes on the heap without those of the bucket, and their maximum.
    static HEAP: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

fn charge(bytes: isize) {
    let (used, peak) = HEAP.get();
    HEAP.set((used + bytes, peak.max(used + bytes)));
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: passes everything to the system's allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        charge(layout.size() as isize);
        // SAFETY: the caller's promise about `layout` is passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        charge(-(layout.size() as isize));
        // SAFETY: as above, and `pointer` came from the same allocator.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// A bucket that counts requests as S3 does, and whose objects share no memory with its users.
#[derive(Default)]
struct Metered(Mutex<Meter>);

#[derive(Default)]
struct Meter {
    objects: BTreeMap<String, Vec<u8>>,
    requests: usize,
    written: usize,
}

impl Metered {
    fn request<T: Send + 'static>(&self, work: impl FnOnce(&mut Meter) -> Result<T>) -> Answer<'_, T> {
        let mut meter = self.0.lock();
        meter.requests += 1;
        Box::pin(ready(work(&mut meter)))
    }
}

impl Bucket for Metered {
    fn location(&self) -> &str {
        "metered"
    }

    fn create<'a>(&'a self, key: &'a str, parts: &'a [Bytes]) -> Answer<'a, ()> {
        self.request(|meter| {
            if meter.objects.contains_key(key) {
                return Err(Error::Exists { key: key.into() });
            }
            let size: usize = parts.iter().map(Bytes::len).sum();
            charge(-(size as isize));
            meter.objects.insert(key.into(), parts.concat());
            meter.written += size;
            Ok(())
        })
    }

    fn read<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Answer<'a, Bytes> {
        self.request(|meter| {
            let object = meter.objects.get(key).ok_or_else(|| Error::Missing { key: key.into() })?;
            let range = range.map_or(0..object.len(), |range| range.start as usize..range.end as usize);
            Ok(Bytes::copy_from_slice(&object[range]))
        })
    }

    fn list<'a>(&'a self, folder: &'a str, _: &'a str) -> Answer<'a, Vec<Entry>> {
        self.request(|meter| {
            let found =
                meter.objects.range(folder.to_owned()..).take_while(|(key, _)| key.starts_with(folder));
            let found = Vec::from_iter(
                found.map(|(key, bytes)| Entry { key: key.clone(), size: bytes.len() as u64 }),
            );
            meter.requests += found.len() / 1000;
            Ok(found)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()> {
        self.request(|meter| {
            charge(meter.objects.remove(key).map_or(0, |object| object.len() as isize));
            Ok(())
        })
    }
}

/// Sizes are in bytes. All but the averages per round are the maximum of the month.
#[derive(Debug, Default)]
struct Month {
    written_per_round: usize,
    requests_per_round: usize,
    memory: usize,
    stored: usize,
    objects: usize,
    read_requests: usize,
    read_memory: usize,
}

async fn round(env: &Env, writer: &mut Writer, number: i64) {
    let mut next = writer.state().clone();
    let mut builder = ObjectBuilder::default();
    let time_ms = env.wall_ms();
    let point = PointSummary { time_ms, exact: true };
    let mut parts = BTreeMap::new();
    for (id, topic) in &mut next.topics {
        for (stored, partition) in topic.partitions.iter_mut().zip(0..) {
            // Random times and counts keep the index from compressing better than a real one.
            let mut batch = BatchBuilder::new(Compression::None);
            let random = env.random_u64() as u16 as i64;
            batch.set_base_offset(stored.end);
            for _ in 0..BATCH_RECORDS + random % 4 {
                batch.append(time_ms - random, None, None, &[]).unwrap();
            }
            let log = LogId { topic: *id, copy: 0, partition };
            builder.add(log, &TopicPartition::new("t", partition), stored, batch.finish().unwrap()).unwrap();
        }
        let partitions = Vec::from_iter(
            topic.partitions.iter().map(|one| PointPartition { end: one.end, stable: one.end }),
        );
        let offsets = (0..).zip(&partitions).map(|(index, one)| (index, one.end, String::new())).collect();
        let groups = vec![PointGroup { name: Some("g".into()), offsets, ..PointGroup::default() }];
        parts.insert(
            *id,
            TopicPoint { copy: 0, point: RecoveryPoint { time_ms, is_exact: true, partitions, groups } },
        );
    }
    assert!(next.add_point(point, parts));
    next.time_ms = time_ms;
    next.cluster.users = vec![(number / 10).to_string()];
    let object = writer.upload(builder).await.unwrap();
    let retention = DAY * RETENTION_DAYS;
    writer.expire(&mut next, time_ms - retention.as_millis() as i64, &|_| true);
    writer.commit(next, vec![object]).await.unwrap();
    writer.merge(Some(retention), &mut Vec::new()).await.unwrap();
}

/// Reads 10 records at a random offset, as a new process.
async fn read_ten(env: &Env, bucket: &Arc<Metered>) {
    let backup = Backup::new(env, bucket.clone(), DAY);
    let state = backup.state(At::Latest).await.unwrap();
    let log = state.logs(state.topic("0").unwrap().0).remove(3);
    let mut offset = log.state.start + (env.random_u64() % (log.state.records - 9)) as i64;
    let end = offset + 10;
    let mut reader = backup.reader(log);
    while offset < end {
        let read = reader.read(offset..end).await.unwrap();
        let first = *batches(&read.bytes).next().unwrap().unwrap().header();
        assert!((first.base_offset..first.next_offset()).contains(&offset));
        offset = read.end_offset;
    }
}

fn simulate(topics: u8, months: usize, rounds_per_day: u32) {
    let months = sim::run(0, |env| async move {
        let bucket = Arc::new(Metered::default());
        let start = async || Writer::start(Backup::new(&env, bucket.clone(), DAY), "cluster").await.unwrap();
        let mut writer = start().await;
        let mut rounds = 0;
        let mut first = writer.state().clone();
        for number in 0..topics {
            let partitions = vec![Partition::default(); PARTITIONS_PER_TOPIC];
            let topic = Topic { name: number.to_string(), partitions, ..Topic::default() };
            first.topics.insert(Uuid::random(|bytes| env.fill_random(bytes)), topic);
        }
        writer.commit(first, Vec::new()).await.unwrap();
        let mut months = Vec::from_iter((0..months).map(|_| Month::default()));
        for month in &mut months {
            drop(writer);
            writer = start().await;
            assert_eq!(writer.delete_strays().await.unwrap().strays, []);
            for _ in 0..RETENTION_DAYS {
                for _ in 0..rounds_per_day {
                    tokio::time::sleep(DAY / rounds_per_day).await;
                    round(&env, &mut writer, rounds).await;
                    rounds += 1;
                }
                let limit_ms = env.wall_ms() - (DAY * RETENTION_DAYS).as_millis() as i64;
                writer.delete_history_before(limit_ms).await.unwrap();
                let (used, peak) = HEAP.get();
                let requests = bucket.0.lock().requests;
                HEAP.set((used, used));
                read_ten(&env, &bucket).await;
                let mut meter = bucket.0.lock();
                month.memory = month.memory.max(peak as usize);
                month.read_memory = month.read_memory.max((HEAP.get().1 - used) as usize);
                month.read_requests = month.read_requests.max(std::mem::take(&mut meter.requests) - requests);
                month.requests_per_round += requests;
                month.written_per_round += std::mem::take(&mut meter.written);
                month.stored = month.stored.max(meter.objects.values().map(Vec::len).sum());
                month.objects = month.objects.max(meter.objects.len());
            }
            month.requests_per_round /= (RETENTION_DAYS * rounds_per_day) as usize;
            month.written_per_round /= (RETENTION_DAYS * rounds_per_day) as usize;
            println!("{month:?}");
        }
        months
    });
    let costs = |month: &Month| [month.written_per_round, month.memory, month.stored, month.objects];
    for month in &months {
        assert!(
            month.memory < 200 << 20 && month.read_requests < 10 && month.requests_per_round < 20,
            "{month:?}"
        );
        // Offsets get more digits, and the merges do not divide evenly into months.
        for (cost, second) in costs(month).into_iter().zip(costs(&months[1])) {
            assert!(cost <= second + second / 10, "{month:?} exceeds {:?}", months[1]);
        }
    }
}

#[test]
fn a_backup_does_not_grow_in_a_few_months() {
    simulate(3, 4, 4);
}

#[test]
#[ignore = "slow; `make test-slow` runs it"]
fn nothing_grows_in_a_year_of_backups() {
    simulate(100, 12, std::env::var("HEADWATER_ROUNDS_PER_DAY").map_or(8, |text| text.parse().unwrap()));
}
