//! Runs the parsed command, or hands it to Python.

use std::time::Duration;

use crate::arguments::{Arguments, Command, ToolCommand};
use crate::client_flags::describe_outage;
use crate::failure::{EXIT_SUCCESS, Failure, print_to_stderr, prints_json};
use crate::logging::log_to_stderr;
use crate::python::{Outcome, PythonCommand};
use crate::session::{self, Session};

/// A command that fails after this time has probably waited for the cluster.
const SLOW_FAILURE: Duration = Duration::from_secs(2);

/// Runs one command to its end, unless Python must run it.
pub(crate) fn run(arguments: Arguments) -> Outcome {
    headwater_env::process::enable_escape_sequences();
    log_to_stderr(&log_filter(&arguments));
    run_command(arguments.command).unwrap_or_else(|failure| {
        failure.print();
        Outcome::Exit(failure.exit_code())
    })
}

fn run_command(command: Command) -> Result<Outcome, Failure> {
    match command {
        Command::Connect(pipelines) => return PythonCommand::new("connect", &pipelines).map(Outcome::Python),
        Command::Copy(copy) => return copy.for_python().map(Outcome::Python),
        Command::Export(export) => return export.for_python().map(Outcome::Python),
        Command::Lake(lake) => return PythonCommand::new("lake", &lake).map(Outcome::Python),
        Command::Sql(sql) => return sql.for_python().map(Outcome::Python),
        Command::Tool(ToolCommand::Produce(produce)) if produce.has_files() => {
            return produce.for_python().map(Outcome::Python);
        }
        Command::Start(start) => {
            let server = start.prepare()?;
            session::run(server.worker_threads(), async |session| server.run(session).await)?;
        }
        Command::Tool(command) => {
            session::run(None, async |session| run_and_explain(command, session).await)?
        }
    }
    Ok(Outcome::Exit(EXIT_SUCCESS))
}

/// Adds the state of the cluster to a slow failure.
async fn run_and_explain(command: ToolCommand, session: &Session) -> Result<(), Failure> {
    let began = session.env.now();
    let (reason, hint) = match run_tool(command, session).await {
        Err(Failure::Failed { reason, hint }) if session.env.now() - began >= SLOW_FAILURE => (reason, hint),
        outcome => return outcome,
    };
    let outage = session.unless_interrupted(describe_outage(session));
    if prints_json() {
        return Err(Failure::Failed {
            reason: reason.and_hint(hint.as_deref()),
            hint: outage.await.unwrap_or(None),
        });
    }
    // A person should not wait for the survey to see the error.
    Failure::Failed { reason, hint }.print();
    if let Some(outage) = outage.await? {
        print_to_stderr(&format!("hint: {outage}"));
    }
    Err(Failure::AlreadyPrinted)
}

/// Streaming commands handle the first signal themselves and shut down cleanly. The others are cancelled.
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
        ToolCommand::Clone(clone) => Box::pin(clone.run(session)).await,
        ToolCommand::Mirror(mirror) => Box::pin(mirror.run(session)).await,
        ToolCommand::Backup(backup) => backup.run(session).await,
        ToolCommand::Restore(restore) => restore.run(session).await,
        ToolCommand::Repair(repair) => session.unless_interrupted(repair.run(session)).await,
        ToolCommand::Verify(verify) => session.unless_interrupted(verify.run(session)).await,
    }
}

fn log_filter(arguments: &Arguments) -> String {
    let filter = arguments.log.as_deref().unwrap_or(match arguments.command {
        Command::Start(_) => "info",
        _ => "warn",
    });
    // openraft logs errors for elections and for nodes that have stopped cleanly. The broker reports its failures.
    if filter.contains("openraft") { filter.to_owned() } else { format!("{filter},openraft=off") }
}
