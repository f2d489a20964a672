//! Linux and macOS.

pub(super) mod files;
pub(super) mod process;
pub(super) mod sockets;
pub(super) mod system;
