//! What all scans, exports and sends of a process share: the threads, and the inference cache.

use std::collections::BTreeMap;

use headwater_arrow::{InferenceCache, Pool};
use headwater_env::sync::Mutex;
use pyo3::prelude::*;

use crate::errors::invalid_argument;
use crate::runtime::Owned;

#[derive(Default)]
struct Engine {
    /// By the argument `threads`. A pool without users has no threads.
    pools: Mutex<BTreeMap<Option<usize>, Pool>>,
    inferences: InferenceCache,
}

/// Only locked with the GIL held, so no other thread holds the lock during a fork.
static ENGINE: Mutex<Option<Owned<Engine>>> = Mutex::new(None);

fn with_engine<T>(_: Python<'_>, work: impl FnOnce(&Engine) -> T) -> T {
    let mut engine = ENGINE.lock();
    // A forked child cannot use the engine of its parent.
    engine.take_if(|engine| engine.get().is_none());
    let engine = engine.get_or_insert_with(|| Owned::new(Engine::default()));
    work(engine.get().expect("this process has created it"))
}

/// Returns the pool for the argument `threads`. The default is one thread for each core that the process may use.
pub(crate) fn pool(py: Python<'_>, threads: Option<&Bound<'_, PyAny>>) -> PyResult<Pool> {
    let read = |given: &Bound<'_, PyAny>| {
        let count = given.extract::<usize>().ok().filter(|count| (1..=Pool::THREADS_MAX).contains(count));
        let expected = || format!("expects a number from 1 to {}, got {given:?}", Pool::THREADS_MAX);
        count.ok_or_else(|| invalid_argument(py, "threads", &expected()))
    };
    let threads = threads.map(read).transpose()?;
    let create = || Pool::new(threads.unwrap_or_else(Pool::available_threads));
    Ok(with_engine(py, |engine| engine.pools.lock().entry(threads).or_insert_with(create).clone()))
}

pub(crate) fn inference_cache(py: Python<'_>) -> InferenceCache {
    with_engine(py, |engine| engine.inferences.clone())
}

/// Makes the next inference read all records again, for benchmarks and tests.
#[pyfunction]
pub(crate) fn forget_inferences(py: Python<'_>) {
    with_engine(py, |engine| engine.inferences.clear());
}
