//! Runs one implementation of a client's method in either style: blocking, or for asyncio.
//!
//! A method reads its arguments, and passes the rest of its work to [`call`] as an async closure, which waits only
//! through its client's [`Style`].
//!
//! ```text
//!             `call` returns    `Style::wait`
//!  blocking   the result        blocks without the GIL, so the closure never suspends
//!  asyncio    an `Operation`    suspends; the waker writes to a socket that the event loop watches
//! ```
//!
//! The awaiting task polls its operation itself, and a cancellation drops it. So the code after the last `await` and
//! the return to the program are one step. Spawning the operation on the runtime would lose a result that is ready when
//! the cancellation arrives. `headwater/aio/_loop.py` is the other half.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use headwater_env::net::WakeupSocket;
use headwater_env::sync::Mutex;
use headwater_env::time::coarse_time;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::pyclass::boolean_struct::True;
use pyo3::{IntoPyObjectExt, PyClass};

use crate::errors::IntoPyErr;
use crate::outage::{EXPLAIN_AFTER, Outage};
use crate::runtime::{OwnerProcess, runtime};
use crate::wait::block_on;

/// How long a task may keep the event loop with calls that do not have to wait.
const TIME_SLICE: Duration = Duration::from_millis(2);

thread_local! {
    /// When the time slice of this thread's running task ends.
    static SLICE_END: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The result of a blocking method, or the [`Operation`] that leads to it.
pub(crate) type Outcome = PyResult<Py<PyAny>>;

/// A class whose methods use [`call`].
pub(crate) trait Client: PyClass<Frozen = True> + Sync {
    /// Returns how its methods wait. Fails in a forked child.
    fn style(&self) -> PyResult<&Style>;
}

/// Runs `work`, or returns it as an [`Operation`]. It may hold Python objects across an `await`, but must not store the
/// token anywhere else.
pub(crate) fn call<C: Client, T: IntoPyObject<'static> + 'static>(
    client: &Bound<'_, C>,
    work: impl AsyncFnOnce(Python<'static>, &C) -> PyResult<T> + Send + 'static,
) -> Outcome {
    let owned = client.clone().unbind();
    let future = Box::pin(async move {
        // SAFETY: only `start` and `Operation` poll or drop this future, always on an attached thread.
        let py = unsafe { Python::assume_attached() };
        let result = work(py, owned.get()).await?;
        // PyO3 would convert `()` to an empty tuple.
        if size_of::<T>() == 0 { Ok(py.None()) } else { result.into_py_any(py) }
    });
    client.get().style()?.start(client.py(), future)
}

/// Runs a future that only waits in the blocking style.
pub(crate) fn run_blocking<T>(future: impl Future<Output = PyResult<T>>) -> PyResult<T> {
    future.now_or_never().unwrap_or_else(|| Err(PyRuntimeError::new_err("a blocking call was suspended")))
}

#[expect(clippy::disallowed_methods, reason = "deadlines on the caller's own thread")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// How the methods of one client wait. Blocking by default.
pub(crate) struct Style {
    is_asyncio: AtomicBool,
    outage: Arc<Outage>,
}

impl Clone for Style {
    fn clone(&self) -> Self {
        Self { is_asyncio: self.is_asyncio().into(), outage: Arc::clone(&self.outage) }
    }
}

impl Style {
    pub(crate) fn new(client: &headwater_client::Client) -> Self {
        Self { is_asyncio: false.into(), outage: Arc::new(Outage::new(client, false)) }
    }

    pub(crate) fn of_producer(client: &headwater_client::Client) -> Self {
        Self { is_asyncio: false.into(), outage: Arc::new(Outage::new(client, true)) }
    }

    pub(crate) fn use_asyncio(&self) {
        self.is_asyncio.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_asyncio(&self) -> bool {
        self.is_asyncio.load(Ordering::Relaxed)
    }

    fn start(&self, py: Python<'_>, future: LocalBoxFuture<'static, Outcome>) -> Outcome {
        if !self.is_asyncio() {
            return run_blocking(future);
        }
        Operation { future: Some(future), waker: None, owner: OwnerProcess::current() }.into_py_any(py)
    }

    /// Waits for `future`, which must not use Python, and explains a long wait. Ctrl-C or a cancellation drops it.
    pub(crate) async fn wait<T: Send, E: Send + IntoPyErr>(
        &self,
        py: Python<'_>,
        future: impl Future<Output = Result<T, E>> + Send,
    ) -> PyResult<T> {
        let mut result = None;
        self.drive(py, Box::pin(async { result = Some(future.await) }), Some(&self.outage)).await?;
        result.expect("the future has completed").map_err(|error| error.into_py_err(py))
    }

    /// Like [`Style::wait`], for a poll, which explains itself why there are no records.
    pub(crate) async fn wait_for_records<T: Send, E: Send + IntoPyErr>(
        &self,
        py: Python<'_>,
        future: impl Future<Output = Result<T, E>> + Send,
    ) -> PyResult<T> {
        let mut result = None;
        self.drive(py, Box::pin(async { result = Some(future.await) }), None).await?;
        result.expect("the future has completed").map_err(|error| error.into_py_err(py))
    }

    /// Like [`Style::wait`], outside of [`call`]. The style must be the blocking one.
    pub(crate) fn block<T: Send, E: Send + IntoPyErr>(
        &self,
        py: Python<'_>,
        future: impl Future<Output = Result<T, E>> + Send,
    ) -> PyResult<T> {
        run_blocking(self.wait(py, future))
    }

    /// Not generic, so that the code for waiting is compiled once.
    async fn drive(
        &self,
        py: Python<'_>,
        mut future: Pin<Box<dyn Future<Output = ()> + Send + '_>>,
        outage: Option<&Outage>,
    ) -> PyResult<()> {
        loop {
            let mut is_done = false;
            let attempt = async { is_done = tokio::time::timeout(EXPLAIN_AFTER, &mut future).await.is_ok() };
            self.run(py, pin!(attempt)).await?;
            if is_done {
                return Ok(());
            }
            if let Some(outage) = outage {
                outage.explain(py)?;
            }
        }
    }

    async fn run(
        &self,
        py: Python<'_>,
        mut future: Pin<&mut (dyn Future<Output = ()> + Send + '_)>,
    ) -> PyResult<()> {
        if !self.is_asyncio() {
            return block_on(py, future);
        }
        let runtime = runtime()?;
        poll_fn(|context| {
            let _timers = runtime.enter();
            future.as_mut().poll(context).map(Ok)
        })
        .await
    }

    /// Returns whether the running task has used up its time slice.
    pub(crate) fn should_yield(&self) -> bool {
        self.is_asyncio() && SLICE_END.get() <= coarse_time()
    }

    /// Lets other tasks run if this one has used up its time slice. Call it before an effect, because the task may be
    /// cancelled here.
    pub(crate) async fn yield_if_due(&self) {
        let mut is_due = self.should_yield();
        poll_fn(|context| {
            if !std::mem::take(&mut is_due) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

/// A call in the asyncio style.
#[pyclass(module = "headwater._headwater")]
pub(crate) struct Operation {
    future: Option<LocalBoxFuture<'static, Outcome>>,
    waker: Option<Waker>,
    owner: OwnerProcess,
}

// SAFETY: the future is not `Send` because it holds the token of `call` and Python objects. Those are valid on any
// thread that holds the GIL, and Python holds it when it calls or drops this object.
unsafe impl Send for Operation {}
// SAFETY: the future is only used through `&mut self`.
unsafe impl Sync for Operation {}

#[pymethods]
impl Operation {
    fn step(slf: &Bound<'_, Self>, wakeups: &Wakeups, number: u64) -> Outcome {
        let Self { future, waker, owner } = &mut *slf.try_borrow_mut()?;
        owner.check("task")?;
        wakeups.owner.check("event loop")?;
        let running = future.as_mut().ok_or_else(|| PyRuntimeError::new_err("the call has ended"))?;
        let start_slice = || SLICE_END.set(coarse_time() + TIME_SLICE);
        if waker.is_some() {
            start_slice();
        }
        let waker =
            waker.get_or_insert_with(|| Arc::new(Wakeup(Arc::clone(&wakeups.channel), number)).into());
        let Poll::Ready(outcome) = running.as_mut().poll(&mut Context::from_waker(waker)) else {
            start_slice();
            return Ok(slf.clone().into_any().unbind());
        };
        *future = None;
        outcome
    }

    fn cancel(&mut self) {
        let future = self.future.take();
        // Its timers belong to a runtime that does not exist in a forked child.
        if !self.owner.is_current() {
            std::mem::forget(future);
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// Tells one event loop which operations can continue, without calling Python.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct Wakeups {
    channel: Arc<Channel>,
    owner: OwnerProcess,
}

/// Only the first entry of `numbers` sends a byte, and the event loop reads that byte before it takes the entries. So
/// the socket never fills up and blocks.
struct Channel {
    numbers: Mutex<Vec<u64>>,
    socket: WakeupSocket,
}

struct Wakeup(Arc<Channel>, u64);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let Self(channel, number) = &*self;
        let mut numbers = channel.numbers.lock();
        numbers.push(*number);
        if numbers.len() == 1 {
            channel.socket.wake();
        }
    }
}

#[pymethods]
impl Wakeups {
    #[new]
    fn new(socket: &Bound<'_, PyAny>) -> PyResult<Self> {
        let number = socket.call_method0("detach")?.extract()?;
        // SAFETY: Python's object has given up the socket.
        let channel = Channel { numbers: Mutex::default(), socket: unsafe { WakeupSocket::new(number) } };
        Ok(Self { channel: Arc::new(channel), owner: OwnerProcess::current() })
    }

    fn drain(&self) -> Vec<u64> {
        std::mem::take(&mut *self.channel.numbers.lock())
    }
}
