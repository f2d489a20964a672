//! A bucket in memory with the faults of a remote store, which follow from a seed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use headwater_env::sync::Mutex;

use super::{Answer, Bucket, Entry, within};
use crate::{Error, Result};

/// The chance that a late write arrives before the next request.
const ARRIVAL_PERCENT: u64 = 20;

/// How a [`SimulatedBucket`] misbehaves.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// The share of requests that fail without an effect.
    pub outage_percent: u64,
    /// The share of requests that fail after their effect.
    pub lost_answer_percent: u64,
    /// The share of creations that fail, and take effect some requests later.
    pub late_write_percent: u64,
    /// Whether a creation replaces an existing object.
    pub ignores_conditions: bool,
}

/// A bucket for tests. Clones share the objects, which survive the crash of any simulated machine.
#[derive(Clone)]
pub struct SimulatedBucket(Arc<Mutex<Store>>);

#[derive(Default)]
struct Store {
    random: u64,
    faults: Faults,
    objects: BTreeMap<String, Bytes>,
    late_writes: Vec<(String, Bytes)>,
    reads: Vec<(String, usize)>,
}

impl SimulatedBucket {
    /// Creates an empty bucket without faults.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Store { random: seed, ..Store::default() })))
    }

    /// Sets the faults of later requests.
    pub fn set_faults(&self, faults: Faults) {
        self.0.lock().faults = faults;
    }

    /// Returns all objects by key.
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.0.lock().objects.clone()
    }

    /// Overwrites an object, or removes it with `None`.
    pub fn replace(&self, key: &str, content: Option<Bytes>) {
        let mut store = self.0.lock();
        match content {
            Some(content) => store.objects.insert(key.to_owned(), content),
            None => store.objects.remove(key),
        };
    }

    /// Returns the key and the size of each read since the last call.
    pub fn take_reads(&self) -> Vec<(String, usize)> {
        std::mem::take(&mut self.0.lock().reads)
    }

    /// Lets other tasks run, and crashes happen, before and after the effect.
    async fn request<T>(&self, effect: impl FnOnce(&mut Store) -> Result<T>) -> Result<T> {
        tokio::task::yield_now().await;
        let answer = self.0.lock().answer(effect);
        tokio::task::yield_now().await;
        answer
    }
}

impl Store {
    fn happens(&mut self, percent: u64) -> bool {
        // Knuth's linear congruential generator. The bucket belongs to no machine, so it has no `Env`.
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % 100 < percent
    }

    fn fail(&mut self, percent: u64) -> Result<()> {
        if self.happens(percent) {
            Err(Error::Unavailable("the simulated bucket does not answer".into()))
        } else {
            Ok(())
        }
    }

    fn answer<T>(&mut self, effect: impl FnOnce(&mut Store) -> Result<T>) -> Result<T> {
        if self.happens(ARRIVAL_PERCENT)
            && let Some((key, content)) = self.late_writes.pop()
        {
            self.create(key, content).ok();
        }
        self.fail(self.faults.outage_percent)?;
        let answer = effect(self);
        self.fail(self.faults.lost_answer_percent).and(answer)
    }

    fn create(&mut self, key: String, content: Bytes) -> Result<()> {
        if self.objects.contains_key(&key) && !self.faults.ignores_conditions {
            return Err(Error::Exists { key });
        }
        self.objects.insert(key, content);
        Ok(())
    }
}

impl Bucket for SimulatedBucket {
    fn location(&self) -> &str {
        "simulated"
    }

    fn create<'a>(&'a self, key: &'a str, parts: &'a [Bytes]) -> Answer<'a, ()> {
        let key = key.to_owned();
        let content = Bytes::from(parts.concat());
        Box::pin(self.request(move |store| {
            if let Err(error) = store.fail(store.faults.late_write_percent) {
                store.late_writes.push((key, content));
                return Err(error);
            }
            store.create(key, content)
        }))
    }

    fn read<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Answer<'a, Bytes> {
        Box::pin(self.request(move |store| {
            let object = store.objects.get(key).ok_or_else(|| Error::Missing { key: key.to_owned() })?;
            let range = within(range, object.len() as u64);
            let content = object.slice(range.start as usize..range.end as usize);
            store.reads.push((key.to_owned(), content.len()));
            Ok(content)
        }))
    }

    fn list<'a>(&'a self, folder: &'a str, after: &'a str) -> Answer<'a, Vec<Entry>> {
        let prefix = format!("{folder}/");
        Box::pin(self.request(move |store| {
            let found =
                store.objects.iter().filter(|(key, _)| key.starts_with(&prefix) && key.as_str() > after);
            Ok(found.map(|(key, content)| Entry { key: key.clone(), size: content.len() as u64 }).collect())
        }))
    }

    fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()> {
        Box::pin(self.request(move |store| {
            store.objects.remove(key);
            Ok(())
        }))
    }
}
