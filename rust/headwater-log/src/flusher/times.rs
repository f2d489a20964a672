//! How long the disk has recently taken to flush. Each figure is the shortest of several flushes, so that a single
//! stall does not make a fast disk look slow.

use std::time::Duration;

/// The number of flushes that a figure is based on.
const SAMPLES: usize = 8;
/// The rate at which a disk is assumed to write: 262 MB/s.
const BYTES_PER_MILLISECOND: u64 = 256 << 10;

/// The durations of the latest flushes. Until there are enough, the disk counts as fast.
#[derive(Debug, Default)]
pub(super) struct FlushTimes {
    all: Samples,
    /// Small writes to the journal, without the time for their bytes. A large write does not show whether the disk syncs
    /// slowly or writes slowly.
    small: Samples,
}

#[derive(Debug, Default)]
struct Samples([Duration; SAMPLES]);

impl Samples {
    fn add(&mut self, sample: Duration) {
        self.0.rotate_right(1);
        self.0[0] = sample;
    }

    fn shortest(&self) -> Duration {
        self.0.into_iter().min().unwrap_or_default()
    }
}

impl FlushTimes {
    /// Records a write of `bytes` to the journal.
    pub(super) fn add_journal_write(&mut self, bytes: u64, duration: Duration) {
        self.all.add(duration);
        if bytes <= BYTES_PER_MILLISECOND {
            let transfer = Duration::from_micros(bytes * 1000 / BYTES_PER_MILLISECOND);
            self.small.add(duration.saturating_sub(transfer));
        }
    }

    /// Records a sync of the files of one log.
    pub(super) fn add_file_sync(&mut self, duration: Duration) {
        self.all.add(duration);
    }

    /// Returns how long a flush takes at the current load.
    pub(super) fn flush_time(&self) -> Duration {
        self.all.shortest()
    }

    /// Returns how long a flush takes, however few bytes it has. Writers save this time by sharing a flush.
    pub(super) fn sync_time(&self) -> Duration {
        self.small.shortest().min(self.all.shortest())
    }

    /// Returns the bytes that the disk could write in the time of one sync.
    pub(super) fn bytes_per_sync(&self) -> u64 {
        u64::try_from(self.sync_time().as_millis()).unwrap_or(u64::MAX).saturating_mul(BYTES_PER_MILLISECOND)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(times: &mut FlushTimes, count: usize, bytes: u64, millis: u64) {
        (0..count).for_each(|_| times.add_journal_write(bytes, Duration::from_millis(millis)));
    }

    #[test]
    fn a_disk_is_slow_after_several_slow_syncs_and_fast_after_a_single_fast_one() {
        let mut times = FlushTimes::default();
        write(&mut times, SAMPLES - 1, 0, 5);
        assert_eq!(times.sync_time(), Duration::ZERO);
        write(&mut times, 1, 0, 5);
        assert_eq!(times.sync_time(), Duration::from_millis(5));
        assert_eq!(times.bytes_per_sync(), 5 * BYTES_PER_MILLISECOND);
        times.add_file_sync(Duration::ZERO);
        assert_eq!(times.sync_time(), Duration::ZERO);
    }

    #[test]
    fn the_time_for_the_bytes_does_not_count_as_that_of_a_sync() {
        let mut times = FlushTimes::default();
        write(&mut times, SAMPLES, BYTES_PER_MILLISECOND, 1);
        write(&mut times, SAMPLES, 1 << 20, 9);
        assert_eq!(times.flush_time(), Duration::from_millis(9));
        assert_eq!(times.sync_time(), Duration::ZERO);
    }
}
