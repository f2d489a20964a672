//! Takes the place of `local` and `sendfile` on other systems.
//!
//! Listening and connecting fail with `Unsupported`, and files have no [`Descriptor`]. So the types here have no values,
//! and the code that uses them never runs.

#![expect(missing_docs, reason = "the modules for Linux document these items")]

use std::convert::Infallible;
use std::io;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{SendFileError, TcpStream};

pub type Descriptor<'a> = &'a Infallible;

#[derive(Debug)]
pub enum LocalStream {}

#[derive(Debug)]
pub enum LocalListener {}

#[derive(Debug, Clone)]
pub enum ReadOnlyFile {}

pub fn listen_local(_name: &str) -> io::Result<LocalListener> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn connect_local(_name: &str) -> io::Result<LocalStream> {
    Err(io::ErrorKind::Unsupported.into())
}

pub async fn sendfile(
    _: &TcpStream,
    file: Descriptor<'_>,
    _: &mut u64,
    _: usize,
) -> Result<usize, SendFileError> {
    match *file {}
}

pub fn is_cached(file: Descriptor<'_>, _: u64, _: usize) -> bool {
    match *file {}
}

pub fn read_ahead(file: Descriptor<'_>, _: u64, _: usize) -> io::Result<()> {
    match *file {}
}

impl LocalListener {
    pub async fn accept(&self) -> io::Result<LocalStream> {
        match *self {}
    }
}

impl LocalStream {
    pub async fn send_with_file(&self, _: &[u8], _: &ReadOnlyFile) -> io::Result<usize> {
        match *self {}
    }

    pub async fn receive(&self, _: &mut [u8], _: &mut impl Extend<ReadOnlyFile>) -> io::Result<usize> {
        match *self {}
    }
}

impl ReadOnlyFile {
    pub fn of(file: Descriptor<'_>) -> io::Result<ReadOnlyFile> {
        match *file {}
    }

    pub async fn read(&self, _: &mut Vec<u8>, _: u64, _: usize) -> io::Result<()> {
        match *self {}
    }
}

impl Deref for LocalStream {
    type Target = tokio::net::TcpStream;

    fn deref(&self) -> &Self::Target {
        match *self {}
    }
}

impl AsyncRead for LocalStream {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match *self {}
    }
}

impl AsyncWrite for LocalStream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        match *self {}
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match *self {}
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match *self {}
    }
}
