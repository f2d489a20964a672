//! A schema registry with a cache, for code that blocks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arrow_array::cast::AsArray;
use headwater_env::sync::Mutex;
use headwater_registry::{Candidate, Registry, SchemaId};
use headwater_schema::{Format, Schema};
use tokio::runtime::Handle;

use crate::send::RowProblem;
use crate::source::Sources;
use crate::{Column, Interrupt, Projection, Scan, ScanError, ScanPlan, Uninterrupted};

/// The most schemas in a cache. A full cache starts again empty.
pub(super) const CACHED_MAX: usize = 1024;
/// The most bytes of schema text in a cache. Each schema has its own copy of its imports.
pub(super) const CACHED_BYTES_MAX: usize = 16 << 20;
/// How often a wait checks the interrupt.
const WAIT_SLICE: Duration = Duration::from_millis(100);

/// The schemas of a registry. Clones share the cache.
#[derive(Clone)]
pub struct Schemas {
    shared: Arc<Shared>,
    interrupt: Arc<dyn Interrupt>,
}

struct Shared {
    registry: Registry,
    runtime: Handle,
    by_id: Mutex<HashMap<SchemaId, Arc<Schema>>>,
    /// By subject and text.
    registered: Mutex<HashMap<(String, String), i32>>,
}

impl std::fmt::Debug for Schemas {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Schemas")
    }
}

impl Schemas {
    /// Creates an empty cache for `registry`, whose requests run on `runtime`.
    pub fn new(registry: Registry, runtime: Handle) -> Schemas {
        let shared = Shared { registry, runtime, by_id: Mutex::default(), registered: Mutex::default() };
        Schemas { shared: Arc::new(shared), interrupt: Arc::new(Uninterrupted) }
    }

    /// Lets `interrupt` end blocking calls, which then fail.
    pub fn with_interrupt(self, interrupt: Arc<dyn Interrupt>) -> Schemas {
        Schemas { interrupt, ..self }
    }

    /// Reads the registry of a stopped broker from the `sources` of its topic `_schemas`. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn stored(sources: Sources, runtime: Handle) -> Result<Schemas, ScanError> {
        let projection = Projection::of_records(&[Column::Key, Column::Value], Default::default());
        let mut scan = Scan::new(ScanPlan { projection, ..ScanPlan::default() }, sources)?;
        let batches: Vec<_> =
            std::iter::from_fn(|| scan.next_batch().transpose()).collect::<Result<_, _>>()?;
        let records = batches.iter().flat_map(|batch| {
            let [keys, values] = [0, 1].map(|index| batch.column(index).as_binary::<i32>());
            keys.iter().zip(values).filter_map(|(key, value)| Some((key?, value)))
        });
        Ok(Schemas::new(Registry::from_records(records), runtime))
    }

    /// Fails if the wait is interrupted.
    pub(super) fn wait<T>(&self, request: impl Future<Output = T>) -> Result<T, String> {
        let mut request = Box::pin(request);
        loop {
            match self.shared.runtime.block_on(async { tokio::time::timeout(WAIT_SLICE, &mut request).await })
            {
                Ok(answer) => return Ok(answer),
                Err(_) => self.interrupt.check().map_err(|reason| reason.to_string())?,
            }
        }
    }

    pub(super) async fn get(&self, id: SchemaId) -> Result<Arc<Schema>, headwater_registry::Error> {
        if let Some(known) = self.shared.by_id.lock().get(&id) {
            return Ok(known.clone());
        }
        let schema = self.shared.registry.schema(id).await?;
        let mut by_id = self.shared.by_id.lock();
        if is_full(by_id.values()) {
            by_id.clear();
        }
        by_id.insert(id, schema.clone());
        Ok(schema)
    }

    /// Registers an Avro schema and returns its id. Blocking.
    pub(crate) fn register(&self, subject: &str, text: &str) -> Result<i32, RowProblem> {
        let key = (subject.to_owned(), text.to_owned());
        if let Some(id) = self.shared.registered.lock().get(&key) {
            return Ok(*id);
        }
        let failed =
            |reason, is_outage| RowProblem::NotRegistered { subject: subject.to_owned(), reason, is_outage };
        let schema = Candidate { format: Format::Avro, text: text.to_owned(), ..Candidate::default() };
        let answer = self.wait(async { self.shared.registry.register(&subject.parse()?, &schema).await });
        let answer = answer.map_err(|interrupted| failed(interrupted, false))?;
        let id = answer.map_err(|error| failed(error.to_string(), error.status() >= 500))?.value.id;
        let mut registered = self.shared.registered.lock();
        if registered.len() >= CACHED_MAX {
            registered.clear();
        }
        registered.insert(key, id);
        Ok(id)
    }
}

pub(super) fn is_full<'a>(cache: impl Iterator<Item = &'a Arc<Schema>>) -> bool {
    let (count, bytes) =
        cache.fold((0, 0), |(count, bytes), schema| (count + 1, bytes + schema.source_bytes()));
    count >= CACHED_MAX || bytes >= CACHED_BYTES_MAX
}
