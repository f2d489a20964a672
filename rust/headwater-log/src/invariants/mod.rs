//! The invariants of a log, as a test suite that runs on a real disk ([`RealWorld`]) or a simulated one
//! ([`SimWorld`]).
//!
//! ```text
//!   seed ──► steps: append (leader, follower, producers, transactions), flush, roll, checkpoint, retain,
//!            delete records, truncate, restart, stop cleanly, crash at any write ──► check after each reopening
//! ```
//!
//! 1. Flushed records survive byte for byte, and truncated ones never return. Of the unflushed rest a prefix survives.
//! 2. `log_start <= last_stable <= high_watermark <= log_end`, and the log start is a requested one.
//! 3. Indexes agree with the log: lookups by time, aborted transactions and the offline verifier match a full scan.
//! 4. Producer state equals a rebuild from all batches, and a batch that is sent twice is appended once.
//! 5. Leader epochs match the batches.
//! 6. A read-only open shows exactly what the next normal open recovers, and changes nothing.
//! 7. Compaction removes only records that a newer record of the same key replaces, aborted records, and expired
//!    tombstones. The remaining records keep their content and offsets.

mod check;
mod generate;
mod model;
mod world;

use std::ops::Range;
use std::path::Path;

use generate::{Generator, Random};
use headwater_record::{TopicPartition, Uuid};
use model::Model;
pub use world::{RealWorld, SimWorld, World};

use crate::config::{CleanupPolicy, LogConfig, LogIdentity};
use crate::error::{AppendError, StorageError};
use crate::log::Log;
use crate::log_dir::{LoadedLogs, LogDir, LogDirOptions, OpenDirError, Placement, ReadOnlyDir};
use crate::types::Origin;

const TOPIC: &str = "test";
const TOPIC_ID: Uuid = Uuid::from_bytes([3; 16]);

/// Statistics of a run, to check that it did real work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InvariantsReport {
    /// Batches appended.
    pub appended: u64,
    /// Crashes survived.
    pub crashes: u64,
    /// Clean restarts.
    pub restarts: u64,
    /// Truncations, including restarts of the log at a new offset.
    pub truncations: u64,
    /// Segments deleted by retention.
    pub retired: u64,
    /// Segments that lost records by compaction.
    pub compacted: u64,
    /// Segments that were merged into others.
    pub merged: u64,
}

impl InvariantsReport {
    /// Adds up the reports of several seeds.
    pub fn add(&mut self, other: InvariantsReport) {
        self.appended += other.appended;
        self.crashes += other.crashes;
        self.restarts += other.restarts;
        self.truncations += other.truncations;
        self.retired += other.retired;
        self.compacted += other.compacted;
        self.merged += other.merged;
    }
}

/// Runs `steps` random steps from `seed` in `directory`, which is empty at the start.
///
/// # Panics
/// If an invariant is violated. On the simulated disk the same seed reproduces the failure.
pub async fn run<W: World>(world: W, directory: &Path, seed: u64, steps: u64) -> InvariantsReport {
    let mut random = Random::new(seed);
    let config = random_config(&mut random);
    let mut run = Run::start(world, directory, random, config).await;
    let compacts_often = run.config.cleanup_policy.compact && run.random.one_in(2);
    for _ in 0..steps {
        run.step(0..100).await;
        if compacts_often {
            // Merges and expired markers need several segments and passes without a truncation or a long transaction.
            run.step(0..36).await;
            run.step(34..48).await;
        }
    }
    run.crash_and_check().await;
    run.stop_and_check().await;
    run.report
}

fn random_config(random: &mut Random) -> LogConfig {
    LogConfig {
        segment_bytes: 1024 + random.below(6 * 1024) as u32,
        index_interval_bytes: random.below(1024) as u32,
        segment_ms: if random.one_in(4) { 2_000 } else { 1 << 40 },
        retention_ms: -1,
        cleanup_policy: [CleanupPolicy::DELETE, CleanupPolicy::COMPACT, CleanupPolicy::COMPACT_DELETE]
            [random.below(3) as usize],
        min_cleanable_dirty_ratio: if random.one_in(4) { 0.9 } else { 0.0 },
        delete_retention_ms: if random.one_in(2) { 0 } else { 1 << 40 },
        flush: random.one_in(2),
        verify_reads: random.one_in(2),
        ..LogConfig::default()
    }
}

/// The directory and its only log.
type Opened = (LogDir, Log);

struct Run<'a, W: World> {
    world: W,
    directory: &'a Path,
    random: Random,
    config: LogConfig,
    journal_file_bytes: u64,
    opened: Option<Opened>,
    model: Model,
    generator: Generator,
    report: InvariantsReport,
}

impl<'a, W: World> Run<'a, W> {
    async fn start(world: W, directory: &'a Path, mut random: Random, config: LogConfig) -> Run<'a, W> {
        // Small files, so that the journal often begins a new one.
        let journal_file_bytes = [512, 4096, 32 << 20][random.below(3) as usize];
        let mut run = Run {
            world,
            directory,
            random,
            config,
            journal_file_bytes,
            opened: None,
            model: Model::default(),
            generator: Generator::default(),
            report: InvariantsReport::default(),
        };
        let directory = run.open_directory().await;
        let log = directory.create_log(identity(), run.config.clone()).expect("a new log");
        run.opened = Some((directory, log));
        run
    }

    async fn open_directory(&self) -> LogDir {
        let (directory, loaded) = self.try_open_directory().await.expect("the directory opens");
        assert!(loaded.failed.is_empty(), "the log does not open: {:?}", loaded.failed);
        directory
    }

    async fn try_open_directory(&self) -> Result<(LogDir, LoadedLogs), OpenDirError> {
        let options = LogDirOptions { journal_file_bytes: self.journal_file_bytes, ..LogDirOptions::new(1) };
        let directory = LogDir::open(self.world.env(), self.directory, options)?;
        let config = self.config.clone();
        let loaded = directory.load(move |_| Placement::Open(identity(), config.clone())).await?;
        Ok((directory, loaded))
    }

    fn log(&self) -> &Log {
        &self.opened.as_ref().expect("open between the steps").1
    }

    /// Performs a random step with one of these numbers.
    async fn step(&mut self, numbers: Range<i64>) {
        if !self.world.is_powered() {
            // A background task hit the simulated power failure before a step did.
            return self.crash_and_check().await;
        }
        let now_ms = self.world.env().wall_ms();
        let outcome = match self.random.between(numbers.start, numbers.end - 1) {
            0..36 => self.append_as_leader(now_ms),
            36..40 => self.compact(now_ms),
            40..48 => self.end_transaction(now_ms),
            48..53 => self.append_as_follower(now_ms),
            53..57 => self.send_again(now_ms),
            57..61 => self.log().flush().map(|_| ()),
            61..65 => {
                // The flusher and other tasks only run while this one waits. Let them do part of their work.
                for _ in 0..self.random.below(16) {
                    tokio::task::yield_now().await;
                }
                Ok(())
            }
            65..72 => self.move_high_watermark(),
            72..76 => self.retain(now_ms),
            76..78 => self.delete_records(),
            78..82 => self.truncate(),
            82 => self.restart_at(),
            83..86 => self.checkpoint(),
            86..89 => {
                // Let the other tasks finish their work.
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                Ok(())
            }
            89..92 => {
                let log = self.log().clone();
                check::everything(&log, &self.model, &mut self.random);
                Ok(())
            }
            92..94 => return self.stop_and_check().await,
            94..96 => return self.crash_and_check().await,
            _ => {
                self.world.crash_after(1 + self.random.below(30));
                Ok(())
            }
        };
        match outcome {
            Ok(()) => self.model.flushed(self.log().flushed()),
            Err(error) => {
                assert!(!self.world.is_powered(), "unexpected error without a power failure: {error}");
                self.crash_and_check().await;
            }
        }
    }

    fn append_as_leader(&mut self, now_ms: i64) -> Result<(), StorageError> {
        let (mut bytes, epoch) = self.generator.batch(&mut self.random, now_ms);
        self.append(&mut bytes, epoch, Origin::Client, now_ms)
    }

    fn end_transaction(&mut self, now_ms: i64) -> Result<(), StorageError> {
        let Some((mut bytes, epoch)) = self.generator.marker(&mut self.random, now_ms) else { return Ok(()) };
        self.append(&mut bytes, epoch, Origin::Coordinator, now_ms)
    }

    fn append(
        &mut self,
        bytes: &mut [u8],
        epoch: i32,
        origin: Origin,
        now_ms: i64,
    ) -> Result<(), StorageError> {
        match self.log().append_as_leader(&mut *bytes, epoch, origin, now_ms) {
            Ok(appended) => {
                assert!(!appended.duplicate);
                self.model.append(bytes);
                assert_eq!(appended.last_offset + 1, self.model.end);
                self.generator.appended(bytes);
                self.report.appended += 1;
                Ok(())
            }
            Err(AppendError::Storage(error)) => {
                // The batch may or may not be in the file. If it is, recovery may keep it.
                self.model.append_perhaps(bytes);
                Err(error)
            }
            Err(error) => panic!("a valid batch was rejected: {error}"),
        }
    }

    fn append_as_follower(&mut self, now_ms: i64) -> Result<(), StorageError> {
        let bytes = self.generator.fetched(&mut self.random, now_ms, self.model.end);
        match self.log().append_as_follower(&bytes) {
            Ok(_) => {
                self.model.append(&bytes);
                self.generator.appended(&bytes);
                self.report.appended += 1;
                Ok(())
            }
            Err(AppendError::Storage(error)) => {
                self.model.append_perhaps(&bytes);
                Err(error)
            }
            Err(error) => panic!("fetched batches were rejected: {error}"),
        }
    }

    /// Sends a batch again. The last one must be recognized as a duplicate; an older one may also be rejected.
    fn send_again(&mut self, now_ms: i64) -> Result<(), StorageError> {
        let Some((batch, is_last)) = self.generator.sent(&mut self.random, &self.model) else {
            return Ok(());
        };
        let base = batch.header.base_offset;
        let last = batch.header.last_offset();
        let mut bytes = batch.sent.clone();
        let epoch = self.generator.leader_epoch();
        match self.log().append_as_leader(&mut bytes[..], epoch, Origin::Client, now_ms) {
            Ok(appended) => {
                assert!(appended.duplicate, "appended twice: offset {base}");
                assert_eq!((appended.first_offset, appended.last_offset), (base, last));
                Ok(())
            }
            Err(AppendError::Storage(error)) => Err(error),
            Err(AppendError::OutOfOrderSequence { .. }) if !is_last => Ok(()),
            Err(error) => panic!("the repeated batch at offset {base} was rejected: {error}"),
        }
    }

    fn move_high_watermark(&mut self) -> Result<(), StorageError> {
        let flushed = self.log().flushed();
        let before = self.log().high_watermark();
        let lowest = if self.random.one_in(3) { self.model.start } else { flushed };
        let target = self.random.between(lowest, flushed).max(self.model.start);
        let moved = self.log().set_high_watermark(self.model.boundary_below(target));
        assert!(moved <= flushed.max(before));
        Ok(())
    }

    fn retain(&mut self, now_ms: i64) -> Result<(), StorageError> {
        let keep = self.random.below(2 * self.log().size().max(1)) as i64;
        self.log().set_config(LogConfig { retention_bytes: keep, ..self.config.clone() });
        // Wherever a crash interrupts retention, the log start moves at most to the high watermark.
        self.model.start_may_be(self.log().high_watermark());
        let retired = self.log().apply_retention(now_ms)?;
        self.report.retired += retired.segments as u64;
        self.model.start_is(self.log().log_start());
        Ok(())
    }

    fn compact(&mut self, now_ms: i64) -> Result<(), StorageError> {
        if self.random.one_in(2) {
            // Most passes should find committed records.
            let flushed = self.log().flush()?;
            self.model.flushed(flushed);
            self.log().set_high_watermark(flushed);
        }
        let keys_max = 1 + self.random.below(16) as usize;
        // Wherever a crash interrupts the pass, each segment has either its old or its new content.
        self.model.may_be_compacted = true;
        self.model.committed = self.model.committed.max(self.log().high_watermark());
        self.log().set_replicated_offset(self.log().high_watermark());
        if self.random.one_in(4) {
            // A pass makes more changes than the power failures of `step` wait for.
            self.world.crash_after(1 + self.random.below(150));
        }
        let compacted = self.log().compact(now_ms, keys_max)?;
        self.report.compacted += compacted.segments as u64;
        self.report.merged += compacted.merged as u64;
        // Removing temporary files ignores errors, including a power failure.
        if self.world.is_powered() {
            self.compacted();
        }
        Ok(())
    }

    fn compacted(&mut self) {
        if std::mem::take(&mut self.model.may_be_compacted) {
            let found = check::read_all(self.log());
            self.model.compacted(&found, self.config.delete_retention_ms == 0);
        }
    }

    fn delete_records(&mut self) -> Result<(), StorageError> {
        let progress = self.log().progress();
        let target = self.random.between(progress.log_start, progress.high_watermark);
        self.model.start_may_be(target);
        match self.log().delete_records_before(target) {
            Ok(start) => {
                assert_eq!(start, target.max(progress.log_start));
                self.model.start_is(start);
                Ok(())
            }
            Err(crate::error::DeleteRecordsError::Storage(error)) => Err(error),
            Err(error) => panic!("records below the high watermark were not deleted: {error}"),
        }
    }

    fn truncate(&mut self) -> Result<(), StorageError> {
        // Committed records are never truncated. Compaction relies on it: it may have removed older records of the
        // same keys.
        let target = self.random.between(self.model.start.max(self.model.committed), self.model.end);
        let expected = if target == self.model.end { target } else { self.model.end_below(target) };
        if expected < self.model.start {
            return self.restart_by(target, |log| log.truncate_to(target).map(|_| ()));
        }
        self.model.may_be_cut_to(expected);
        let end = self.log().truncate_to(target)?;
        assert_eq!(end, expected, "cut to {target}");
        self.report.truncations += 1;
        self.model.cut_to(end);
        self.model.start_is(self.log().log_start());
        self.generator.rebuild(&self.model);
        Ok(())
    }

    fn restart_at(&mut self) -> Result<(), StorageError> {
        let target = self.random.between(0, 2 * self.model.end + 10);
        self.restart_by(target, |log| log.restart_at(target))
    }

    fn restart_by(
        &mut self,
        target: i64,
        restart: impl Fn(&Log) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.model.may_restart_at(target);
        restart(self.log())?;
        self.report.truncations += 1;
        self.model.restarted_at(target);
        self.generator.rebuild(&self.model);
        Ok(())
    }

    fn checkpoint(&mut self) -> Result<(), StorageError> {
        let (directory, log) = self.opened.as_ref().expect("open between the steps");
        if self.random.one_in(2) {
            log.checkpoint_with_snapshot()?;
        }
        directory.checkpoint()
    }

    async fn stop_and_check(&mut self) {
        let (directory, log) = self.opened.take().expect("open between the steps");
        let before = log.progress();
        drop(log);
        if directory.close().await.is_err() {
            assert!(!self.world.is_powered(), "a clean stop failed");
            drop(directory);
            return self.reopen_after_crash().await;
        }
        drop(directory);
        self.report.restarts += 1;
        let found = crate::verify::verify_directory(self.world.env().disk(), self.directory);
        if let Ok(found) = found {
            assert!(found.findings.is_empty(), "after a clean stop: {:#?}", found.findings);
        }
        if !self.world.is_powered() {
            return self.reopen_after_crash().await;
        }
        self.world.crash_after(0);
        self.model.flushed(before.log_end);
        let directory = self.open_directory().await;
        let log = directory.log(&partition()).expect("it was there");
        assert_eq!((log.log_start(), log.log_end()), (before.log_start, before.log_end));
        assert_eq!(log.high_watermark(), before.high_watermark);
        self.opened = Some((directory, log));
        self.check_recovery();
    }

    async fn crash_and_check(&mut self) {
        self.opened = None;
        self.reopen_after_crash().await;
    }

    async fn reopen_after_crash(&mut self) {
        self.world.crash().await;
        self.report.crashes += 1;
        while self.random.one_in(4) {
            self.interrupt_start().await;
        }
        let seen = self.read_only_view();
        let directory = self.open_directory().await;
        let log = directory.log(&partition());
        let log = match log {
            Some(log) => log,
            // The log was never created successfully; otherwise the model would have records.
            None => directory.create_log(identity(), self.config.clone()).expect("a new log"),
        };
        if let Some((end, bytes)) = seen {
            assert_eq!(end, log.log_end(), "a read-only open has a different log end");
            assert_eq!(bytes, check::read_all(&log), "a read-only open has different content");
        }
        self.opened = Some((directory, log));
        self.check_recovery();
    }

    /// Crashes during startup.
    async fn interrupt_start(&mut self) {
        self.world.crash_after(1 + self.random.below(30));
        self.try_open_directory().await.ok();
        self.world.crash().await;
    }

    /// Returns the log end and the content as a read-only open shows them; `None` if there is no segment yet.
    fn read_only_view(&self) -> Option<(i64, Vec<u8>)> {
        let directory = ReadOnlyDir::open(self.world.env(), self.directory).ok()?;
        let log = directory.open_log(&partition()).ok()?;
        let bytes = check::read_all_read_only(&log);
        Some((log.progress().log_end, bytes))
    }

    /// Passes the recovered state to the model and checks it.
    fn check_recovery(&mut self) {
        let (_, log) = self.opened.as_ref().expect("just opened");
        let is_new = log.size() == 0 && log.producers().is_empty();
        let interrupted = self.model.restart;
        self.model.recovered(log.progress(), is_new);
        if self.model.is_compacted
            && let Some(offset) = interrupted
        {
            // The batches that compaction kept for the producer state may be among those that were removed. A follower
            // repeats the restart before it appends.
            log.restart_at(offset).expect("the log restarts");
            self.model.restarted_at(offset);
        }
        self.compacted();
        self.generator.rebuild(&self.model);
        let (_, log) = self.opened.as_ref().expect("just opened");
        check::everything(log, &self.model, &mut self.random);
    }
}

fn partition() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

fn identity() -> LogIdentity {
    LogIdentity::new(TOPIC, TOPIC_ID, 0)
}
