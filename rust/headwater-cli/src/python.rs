//! Commands that are implemented in the Python package.
//!
//! clap parses their arguments and prints their help, like those of all other commands. The wheel then calls
//! `main(**arguments)` of a Python module. No runtime or signal handler is started, so Python handles signals itself.

use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::failure::Failure;

/// What is left to do after [`crate::run_or_hand_over`].
#[derive(Debug)]
pub enum Outcome {
    /// Nothing: the command has ended with this exit code.
    Exit(i32),
    /// The caller must run the command in Python.
    Python(PythonCommand),
}

/// A parsed command for the Python package.
#[derive(Debug)]
pub struct PythonCommand {
    /// The command as the user types it after `headwater`. The package finds its module by this name.
    pub name: &'static str,
    /// The keyword arguments of `main`, as JSON.
    pub arguments: String,
}

impl PythonCommand {
    /// `arguments` is the command's clap struct, with the names that Python uses.
    pub(crate) fn new(name: &'static str, arguments: &impl Serialize) -> Result<Self, Failure> {
        Ok(Self {
            name,
            arguments: serde_json::to_string(arguments).map_err(|error| Failure::usage(error.to_string()))?,
        })
    }

    /// Returns the failure of a program that has no Python.
    pub(crate) fn unavailable(&self) -> Failure {
        Failure::new(format!(
            "`headwater {}` needs the Python package, and this program was built without it",
            self.name
        ))
        .hint("use the `headwater` command of the Python wheel, which `pip install .` installs from a clone")
    }
}

/// Writes a duration as Python takes it.
pub(crate) fn seconds<S: Serializer>(duration: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    duration.map(|duration| duration.as_secs_f64()).serialize(to)
}
