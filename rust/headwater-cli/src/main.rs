//! The `headwater` binary: [`headwater_cli::run`] with this process's arguments.

use std::process::ExitCode;

fn main() -> ExitCode {
    let code = headwater_cli::run(std::env::args_os().skip(1).collect());
    // All exit codes are between 0 and 130, so the conversion cannot fail.
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}
