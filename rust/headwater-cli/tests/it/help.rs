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
    let root = headwater_cli::command();
    let mut open = vec![(Vec::new(), &root)];
    while let Some((command, definition)) = open.pop() {
        let name = if command.is_empty() { "headwater".to_owned() } else { command.join("-") };
        insta::assert_snapshot!(name, help(&command));
        open.extend(
            definition.get_subcommands().map(|sub| ([&command[..], &[sub.get_name()]].concat(), sub)),
        );
    }
}

#[test]
fn every_command_is_listed_under_one_subject() {
    let help = run(&["-h"]).ok();
    for name in headwater_cli::command().get_subcommands().map(|command| command.get_name()) {
        assert_eq!(help.text().matches(&format!("\n  {name} ")).count(), 1, "add `{name}` to `SUBJECTS`");
    }
}

#[test]
fn version_is_the_crate_version() {
    assert_eq!(run(&["--version"]).ok().text(), concat!("headwater ", env!("CARGO_PKG_VERSION"), "\n"));
}
