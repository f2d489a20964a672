//! Takes the place of `fork` on Windows, where child processes inherit no sockets.

use std::ops::{Deref, DerefMut};

/// Does nothing, because Windows cannot fork.
pub fn close_inherited_in_child() {}

/// Owns a socket or a locked file.
#[derive(Debug)]
pub(crate) struct ProcessOwned<S>(S);

impl<S> ProcessOwned<S> {
    pub(crate) fn new(socket: S) -> Self {
        Self(socket)
    }

    pub(crate) fn into_inner(self) -> S {
        self.0
    }
}

impl<S> Deref for ProcessOwned<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.0
    }
}

impl<S> DerefMut for ProcessOwned<S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.0
    }
}
