//! One file per command, with its arguments and its `run` function.

pub(crate) mod acl;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod connect;
pub(crate) mod console;
pub(crate) mod consume;
pub(crate) mod doctor;
pub(crate) mod export;
pub(crate) mod group;
pub(crate) mod produce;
pub(crate) mod quota;
pub(crate) mod repair;
pub(crate) mod schema;
pub(crate) mod secure;
pub(crate) mod start;
pub(crate) mod topic;
pub(crate) mod user;
pub(crate) mod verify;

use std::time::Duration;

use headwater_client::ErrorCode;
use headwater_client::admin::ItemResults;

use crate::arguments::{Command, ToolCommand};
use crate::connect::explain_outage;
use crate::failure::{Failure, print_to_stderr};
use crate::python::PythonCommand;
use crate::session::Session;

/// A command that fails after this time has probably waited for the cluster.
const SLOW_FAILURE: Duration = Duration::from_secs(2);

/// Who runs a command.
pub(crate) enum Prepared {
    Rust(Box<PreparedCommand>),
    Python(PythonCommand),
}

/// A command after the checks that need no runtime.
pub(crate) enum PreparedCommand {
    Serve(start::Server),
    Tool(ToolCommand),
}

impl PreparedCommand {
    pub(crate) fn prepare(command: Command) -> Result<Prepared, Failure> {
        match command {
            Command::Start(start) => Ok(Prepared::Rust(Box::new(Self::Serve(start.prepare()?)))),
            Command::Connect(pipelines) => Ok(Prepared::Python(pipelines.for_python())),
            Command::Tool(ToolCommand::Export(export)) if export.is_to_table() => {
                export.for_python().map(Prepared::Python)
            }
            Command::Tool(command) => Ok(Prepared::Rust(Box::new(Self::Tool(command)))),
        }
    }

    /// Returns the number of runtime threads; `None` for one per CPU.
    pub(crate) fn worker_threads(&self) -> Option<usize> {
        match self {
            Self::Serve(server) => server.worker_threads(),
            Self::Tool(_) => None,
        }
    }

    /// Runs the command to its end. Streaming commands handle the first signal themselves and shut down cleanly; the
    /// others are cancelled.
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Serve(server) => server.run(session).await,
            Self::Tool(command) => {
                let began = session.env.now();
                match run_tool(command, session).await {
                    Err(failure @ Failure::Failed { .. }) if session.env.now() - began >= SLOW_FAILURE => {
                        failure.print();
                        session.unless_interrupted(explain_outage(session)).await?;
                        Err(Failure::AlreadyPrinted)
                    }
                    outcome => outcome,
                }
            }
        }
    }
}

async fn run_tool(command: ToolCommand, session: &Session) -> Result<(), Failure> {
    match command {
        ToolCommand::Console(console) => console.run(session).await,
        ToolCommand::Topic(topic) => session.unless_interrupted(topic.run(session)).await,
        ToolCommand::Group(group) => session.unless_interrupted(group.run(session)).await,
        ToolCommand::Schema(schema) => session.unless_interrupted(schema.run(session)).await,
        ToolCommand::Cluster(cluster) => session.unless_interrupted(cluster.run(session)).await,
        ToolCommand::Doctor(doctor) => session.unless_interrupted(doctor.run(session)).await,
        ToolCommand::Config(config) => session.unless_interrupted(config.run(session)).await,
        ToolCommand::Secure(secure) => secure.run(session).await,
        ToolCommand::User(user) => session.unless_interrupted(user.run(session)).await,
        ToolCommand::Acl(acl) => session.unless_interrupted(acl.run(session)).await,
        ToolCommand::Quota(quota) => session.unless_interrupted(quota.run(session)).await,
        ToolCommand::Produce(produce) => produce.run(session).await,
        ToolCommand::Consume(consume) => consume.run(session).await,
        ToolCommand::Export(export) => export.run(session).await,
        ToolCommand::Repair(repair) => session.unless_interrupted(repair.run(session)).await,
        ToolCommand::Verify(verify) => session.unless_interrupted(verify.run(session)).await,
    }
}

/// Reports what was deleted. Items that fail with `ignored_code` did not exist, which is not an error.
pub(crate) fn report_deleted(
    kind: &str,
    outcomes: ItemResults<String, ()>,
    ignored_code: Option<ErrorCode>,
) -> Result<(), Failure> {
    let outcomes = outcomes.into_iter().map(|(name, outcome)| match outcome {
        Ok(()) => {
            print_to_stderr(&format!("deleted {kind} `{name}`"));
            Ok(())
        }
        Err(error) if ignored_code.is_some() && error.code() == ignored_code => {
            print_to_stderr(&format!("{kind} `{name}` does not exist"));
            Ok(())
        }
        Err(error) => Err(error.into()),
    });
    all_or_failure(outcomes.collect()).map(drop)
}

/// Returns all values, or the last failure after printing the earlier ones to stderr.
pub(crate) fn all_or_failure<T>(outcomes: Vec<Result<T, Failure>>) -> Result<Vec<T>, Failure> {
    let mut good = Vec::with_capacity(outcomes.len());
    let mut failed = None;
    for outcome in outcomes {
        match outcome {
            Ok(value) => good.push(value),
            Err(failure) => {
                if let Some(earlier) = failed.replace(failure) {
                    earlier.print();
                }
            }
        }
    }
    failed.map_or(Ok(good), Err)
}
