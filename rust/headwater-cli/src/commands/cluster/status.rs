//! `headwater cluster status`: prints what [`Admin::cluster_health`] has found.

use std::fmt::Write as _;
use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use headwater_client::Admin;
use headwater_client::admin::{ClusterHealth, NodeHealth, TopicHealth, Verdict};
use headwater_error::printable;

use crate::client_flags::{ClientFlags, wait_for_token};
use crate::failure::{DEGRADED, Failure, UNAVAILABLE};
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, Table, comma_separated, counted, or_dash, text_or_dash};

/// The number of topics and of moves in the text. JSON has all of them.
const ROWS_MAX: usize = 20;
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Show whether the cluster is healthy, degraded or unavailable, and why
///
/// Asks the metadata quorum and every node, and answers within 5 seconds whichever nodes are down. Degraded: something
/// has failed, but clients can use every partition. Unavailable: no node serves, the metadata quorum has no leader, or
/// a partition cannot be read or written.
///
/// Exit codes: 0 healthy, 3 degraded, 4 unavailable, 1 if the login fails or lacks a permission.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater cluster status",
    "headwater cluster status --watch",
    "headwater cluster status --json | jq '.under_replicated[]'",
))]
pub(crate) struct Status {
    /// Print JSON; with `--watch`, one line per check
    #[arg(long)]
    json: bool,
    /// Check again after each pause until Ctrl-C [default pause: 2s]
    #[arg(
        short,
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        default_missing_value = "2",
        value_parser = parse_pause
    )]
    watch: Option<Duration>,
    #[command(flatten)]
    client: ClientFlags,
}

fn parse_pause(text: &str) -> Result<Duration, &'static str> {
    let pause = headwater_arrow::parse_duration(text)?;
    if pause.is_zero() {
        return Err("the pause cannot be 0");
    }
    Ok(pause)
}

impl Status {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.unchecked_admin(session)?;
        if let Some(pause) = self.watch {
            return self.watch(session, &admin, pause).await;
        }
        wait_for_token(admin.client()).await?;
        let health = admin.cluster_health().await;
        if health.nodes.is_empty() {
            self.client.check_login(admin.client()).await?;
        }
        let printed = session.print(if self.json { table::json(&health) } else { show(&health) }).await;
        // The verdict also decides the exit code if `head -1` has closed the pipe.
        match health.verdict {
            Verdict::Healthy => printed,
            Verdict::Unknown => Err(Failure::new("this user cannot check the whole cluster")
                .hint("an administrator can grant the missing permission with `headwater acl allow`")),
            Verdict::Degraded => Err(Failure::Exit(DEGRADED)),
            Verdict::Unavailable => Err(Failure::Exit(UNAVAILABLE)),
        }
    }

    /// Redraws a terminal after each check. Other readers get the text when it has changed.
    async fn watch(&self, session: &Session, admin: &Admin, pause: Duration) -> Result<(), Failure> {
        let mut shown = String::new();
        loop {
            let health = admin.cluster_health().await;
            let now = jiff::Timestamp::from_second(session.env.wall_ms() / 1000).unwrap_or_default();
            let text = show(&health);
            if self.json {
                session.print(serde_json::to_string(&health).unwrap_or_default() + "\n").await?;
            } else if std::io::stdout().is_terminal() {
                session.print_after(CLEAR_SCREEN, &format!("{text}\nchecked at {now}\n")).await?;
            } else if text != shown {
                session.print(format!("{text}\nchecked at {now}\n\n")).await?;
            }
            shown = text;
            tokio::time::sleep(pause).await;
        }
    }
}

fn show(health: &ClusterHealth) -> String {
    let sections = [line(&health.headline()), nodes(health), notes(health), topics(health), moves(health)];
    sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
}

/// Formats text that a server has sent.
fn line(text: &str) -> String {
    printable(text, &[]) + "\n"
}

fn nodes(health: &ClusterHealth) -> String {
    if health.nodes.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["NODE", "ADDRESS", "STATE", "RACK", "QUORUM"]);
    for node in &health.nodes {
        let role = match node {
            NodeHealth { controller: true, voter: true, .. } => "leader",
            NodeHealth { voter: true, .. } => "voter",
            _ => "-",
        };
        table.row([
            or_dash(node.id),
            node.address.clone(),
            format!("{}{}", node.state, if node.drained { ", drained" } else { "" }),
            text_or_dash(node.rack.as_deref().unwrap_or_default()),
            role.to_owned(),
        ]);
    }
    let mut text = table.render();
    // The controllers of Apache Kafka need not be brokers.
    if health.voters.iter().any(|id| health.nodes.iter().all(|node| node.id != Some(*id))) {
        let _ = writeln!(
            text,
            "voters: {}; leader: {}",
            comma_separated(&health.voters),
            or_dash(health.controller)
        );
    }
    text
}

fn notes(health: &ClusterHealth) -> String {
    let mut text = String::new();
    for node in &health.nodes {
        for note in node.detail.iter().chain(&node.problems) {
            text += &line(&format!("{}: {note}", node.name()));
        }
    }
    text
}

fn topics(health: &ClusterHealth) -> String {
    let counts =
        |topic: &TopicHealth| [topic.leaderless, topic.below_min_isr, topic.under_replicated, topic.moving];
    let mut topics: Vec<&TopicHealth> = health.topics.iter().collect();
    topics.sort_by_key(|topic| std::cmp::Reverse(counts(topic).map(|count| count > 0)));
    let mut table =
        Table::new(&["TOPIC", "PARTITIONS", "LEADERLESS", "BELOW-MIN-ISR", "UNDER-REPLICATED", "MOVING"]);
    for topic in topics.iter().take(ROWS_MAX) {
        let [leaderless, below_min_isr, under_replicated, moving] =
            counts(topic).map(|count| count.to_string());
        table.row([
            topic.name.clone(),
            topic.partitions.to_string(),
            leaderless,
            below_min_isr,
            under_replicated,
            moving,
        ]);
    }
    limited(&table, topics.len(), "more topic")
}

fn moves(health: &ClusterHealth) -> String {
    let mut table = Table::new(&["MOVING", "TO", "FROM"]);
    for one in health.moves.iter().take(ROWS_MAX) {
        let name = format!("{}-{}", one.topic, one.partition);
        table.row([name, comma_separated(&one.adding), comma_separated(&one.removing)]);
    }
    limited(&table, health.moves.len(), "more move")
}

/// Renders a table that has the first [`ROWS_MAX`] of `count` rows.
fn limited(table: &Table, count: usize, noun: &str) -> String {
    match count {
        0 => String::new(),
        1..=ROWS_MAX => table.render(),
        _ => format!("{}and {}; `--json` lists all\n", table.render(), counted(count - ROWS_MAX, noun)),
    }
}
