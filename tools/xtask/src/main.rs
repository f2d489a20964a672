//! `cargo xtask <command>`: project maintenance commands, see [`USAGE`].

use std::path::Path;
use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask <command>

  codegen [--check]   generate the protocol messages from rust/headwater-protocol/schema
  tidy                check the text of the sources: white space, file length, tests that do not run
  layers              check that crates import only from lower layers, and that their modules form no new cycle
  features            check that the wheel and the tests share one build of every dependency";

fn main() -> ExitCode {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap_or(Path::new("."));
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match words.as_slice() {
        ["codegen"] => xtask::codegen::run(root, false),
        ["codegen", "--check"] => xtask::codegen::run(root, true),
        ["tidy"] => xtask::tidy::run(root),
        ["layers"] => xtask::layers::run(root),
        ["features"] => xtask::features::run(root),
        _ => Err(USAGE.to_owned()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::FAILURE
        }
    }
}
