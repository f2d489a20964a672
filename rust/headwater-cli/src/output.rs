//! Writes stdout on a separate thread, so a full pipe blocks neither signals nor the runtime.
//!
//! At most [`CHUNKS_MAX`] chunks wait in the channel. Once the reader has closed the pipe, every call returns
//! [`Failure::OutputClosed`], which ends the command without an error.

use std::io::{self, Write};
use std::pin::Pin;

use headwater_env::Env;
use tokio::sync::{mpsc, oneshot};

use crate::failure::Failure;

/// Size at which buffered bytes are sent to the writing thread.
const CHUNK_BYTES: usize = 64 << 10;
/// Chunks that may wait for the writing thread.
const CHUNKS_MAX: usize = 4;

enum Job {
    Write(Vec<u8>),
    Flush(oneshot::Sender<()>),
}

type Writing = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

/// A buffered stream of bytes to stdout.
pub(crate) struct Output {
    buffer: Vec<u8>,
    jobs: Option<mpsc::Sender<Job>>,
    writing: Option<Writing>,
}

impl Output {
    pub(crate) fn stdout(env: &Env) -> Self {
        Self::new(env, io::stdout())
    }

    fn new(env: &Env, mut sink: impl Write + Send + 'static) -> Self {
        let (jobs, mut queue) = mpsc::channel(CHUNKS_MAX);
        let writing = env.blocking(move || {
            while let Some(job) = queue.blocking_recv() {
                match job {
                    Job::Write(bytes) => sink.write_all(&bytes)?,
                    Job::Flush(done) => {
                        sink.flush()?;
                        // The receiver is gone if the command was cancelled.
                        let _ = done.send(());
                    }
                }
            }
            sink.flush()
        });
        Self { buffer: Vec::with_capacity(CHUNK_BYTES), jobs: Some(jobs), writing: Some(Box::pin(writing)) }
    }

    /// Returns the buffer to append to. It is written by the next call of another method.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Writes the buffer if it has reached [`CHUNK_BYTES`].
    pub(crate) async fn write_if_full(&mut self) -> Result<(), Failure> {
        if self.buffer.len() < CHUNK_BYTES {
            return Ok(());
        }
        self.write_buffer().await
    }

    /// Returns when everything appended so far has been written.
    pub(crate) async fn flush(&mut self) -> Result<(), Failure> {
        self.write_buffer().await?;
        let (done, flushed) = oneshot::channel();
        self.submit(Job::Flush(done)).await?;
        match flushed.await {
            Ok(()) => Ok(()),
            Err(_) => Err(self.close_reason().await),
        }
    }

    /// Writes the remaining bytes and ends the thread.
    pub(crate) async fn close(mut self) -> Result<(), Failure> {
        self.write_buffer().await?;
        self.jobs = None;
        match self.writing.take() {
            Some(writing) => writing.await.map_err(|error| output_failure(&error)),
            None => Ok(()),
        }
    }

    async fn write_buffer(&mut self) -> Result<(), Failure> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let bytes = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK_BYTES));
        self.submit(Job::Write(bytes)).await
    }

    async fn submit(&mut self, job: Job) -> Result<(), Failure> {
        let sent = match &self.jobs {
            Some(jobs) => jobs.send(job).await.is_ok(),
            None => false,
        };
        if sent { Ok(()) } else { Err(self.close_reason().await) }
    }

    async fn close_reason(&mut self) -> Failure {
        self.jobs = None;
        match self.writing.take() {
            Some(writing) => match writing.await {
                Err(error) => output_failure(&error),
                Ok(()) => Failure::OutputClosed,
            },
            None => Failure::OutputClosed,
        }
    }
}

fn output_failure(error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::BrokenPipe {
        Failure::OutputClosed
    } else {
        Failure::io("cannot write to stdout", error)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use headwater_env::sync::Mutex;

    use super::*;

    /// Accepts `room` bytes, then fails like a closed pipe.
    struct Pipe {
        room: usize,
        taken: Arc<Mutex<Vec<u8>>>,
    }

    impl Write for Pipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.room == 0 {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            let count = bytes.len().min(self.room);
            self.room -= count;
            self.taken.lock().extend_from_slice(&bytes[..count]);
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn everything_arrives_in_order() {
        let taken = Arc::default();
        let mut output = Output::new(&Env::real(), Pipe { room: usize::MAX, taken: Arc::clone(&taken) });
        let mut expected = Vec::new();
        for number in 0..50_000 {
            let line = format!("{number}\n");
            expected.extend_from_slice(line.as_bytes());
            output.buffer().extend_from_slice(line.as_bytes());
            output.write_if_full().await.unwrap();
        }
        output.flush().await.unwrap();
        assert_eq!(*taken.lock(), expected);
        output.close().await.unwrap();
    }

    #[tokio::test]
    async fn a_closed_pipe_is_reported_as_output_closed() {
        let mut output = Output::new(&Env::real(), Pipe { room: 10, taken: Arc::default() });
        output.buffer().extend_from_slice(&[b'x'; 100]);
        assert!(matches!(output.flush().await, Err(Failure::OutputClosed)));
        output.buffer().push(b'x');
        assert!(matches!(output.flush().await, Err(Failure::OutputClosed)));
    }
}
