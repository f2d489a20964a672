//! Snapshots of every help text.

use crate::support::run;

fn help(command: &[&str]) -> String {
    let short = run(&[command, &["-h"]].concat()).ok();
    let long = run(&[command, &["--help"]].concat()).ok();
    assert_eq!((short.stderr.as_str(), long.stderr.as_str()), ("", ""), "help goes to stdout");
    let name = [&["headwater"], command].concat().join(" ");
    format!("$ {name} -h\n{}\n$ {name} --help\n{}", short.text(), long.text())
}

#[test]
fn help_texts() {
    let commands: [&[&str]; 47] = [
        &[],
        &["start"],
        &["topic"],
        &["topic", "create"],
        &["topic", "list"],
        &["topic", "describe"],
        &["topic", "alter"],
        &["topic", "add-replicas"],
        &["topic", "delete"],
        &["group"],
        &["group", "list"],
        &["group", "describe"],
        &["group", "delete"],
        &["cluster"],
        &["cluster", "status"],
        &["cluster", "recover"],
        &["cluster", "rebalance"],
        &["cluster", "unregister"],
        &["cluster", "features"],
        &["cluster", "upgrade"],
        &["doctor"],
        &["config"],
        &["config", "describe"],
        &["config", "alter"],
        &["secure"],
        &["secure", "init"],
        &["secure", "add"],
        &["secure", "renew"],
        &["user"],
        &["user", "create"],
        &["user", "list"],
        &["user", "password"],
        &["user", "delete"],
        &["acl"],
        &["acl", "allow"],
        &["acl", "deny"],
        &["acl", "list"],
        &["acl", "remove"],
        &["quota"],
        &["quota", "set"],
        &["quota", "list"],
        &["quota", "remove"],
        &["produce"],
        &["consume"],
        &["export"],
        &["verify"],
        &["repair"],
    ];
    for command in commands {
        let name = if command.is_empty() { "headwater".to_owned() } else { command.join("-") };
        insta::assert_snapshot!(name, help(command));
    }
}

#[test]
fn every_command_has_a_snapshot() {
    fn count(command: &clap::Command) -> usize {
        1 + command.get_subcommands().map(count).sum::<usize>()
    }
    assert_eq!(count(&headwater_cli::command()), 47, "add the new command to the snapshots");
}

#[test]
fn version_is_the_crate_version() {
    assert_eq!(run(&["--version"]).ok().text(), concat!("headwater ", env!("CARGO_PKG_VERSION"), "\n"));
}
