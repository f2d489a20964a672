//! Where a password comes from: stdin or a file. Never an argument, which other users can see.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use clap::Args;
use headwater_env::Env;
use headwater_env::process::HiddenInput;

use crate::failure::{Failure, print_to_stderr};
use crate::input::{Input, read_file};

const PASSWORD_BYTES_MAX: usize = 4096;

#[derive(Debug, Args)]
pub(super) struct PasswordSource {
    /// Read the password from stdin; a terminal asks for it twice and does not show it
    #[arg(long, conflicts_with = "password_file")]
    password_stdin: bool,
    /// Read the password from a file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl PasswordSource {
    /// Returns the password that the user provides, if any.
    pub(super) async fn read(&self, env: &Env) -> Result<Option<String>, Failure> {
        let bytes = match &self.password_file {
            Some(path) => read_file(env, path, PASSWORD_BYTES_MAX)
                .await
                .map_err(|error| Failure::io(format!("cannot read `{}`", path.display()), &error))?,
            None if !self.password_stdin => return Ok(None),
            None if io::stdin().is_terminal() => prompt(env).await?,
            None => read_stdin(&mut Input::stdin(env), |_| false).await?,
        };
        parse(&bytes).map(Some).map_err(|problem| Failure::usage(format!("the password {problem}")))
    }
}

fn parse(bytes: &[u8]) -> Result<String, &'static str> {
    let text = str::from_utf8(bytes).map_err(|_| "is not valid UTF-8")?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err("is empty"),
        line if line.contains(char::is_control) => Err("has several lines or a control character"),
        line => Ok(line.to_owned()),
    }
}

/// Reads to the end of the input, or until `is_complete` holds.
async fn read_stdin(input: &mut Input, is_complete: fn(&[u8]) -> bool) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    while !is_complete(&bytes)
        && let Some(chunk) = input.chunk().await.map_err(|error| Failure::io("cannot read stdin", &error))?
    {
        bytes.extend(chunk);
        if bytes.len() > PASSWORD_BYTES_MAX {
            return Err(Failure::usage(format!("the password has more than {PASSWORD_BYTES_MAX} bytes")));
        }
    }
    Ok(bytes)
}

async fn prompt(env: &Env) -> Result<Vec<u8>, Failure> {
    let _hidden = HiddenInput::start().map_err(|error| Failure::io("cannot hide the input", &error))?;
    let mut input = Input::stdin(env);
    let mut ask = async |question: &str| {
        drop(io::stderr().write_all(question.as_bytes()));
        let line = read_stdin(&mut input, |bytes| bytes.ends_with(b"\n")).await;
        print_to_stderr("");
        line
    };
    let password = ask("Password: ").await?;
    if ask("Password again: ").await? != password {
        return Err(Failure::new("the passwords differ"));
    }
    Ok(password)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_ending_is_removed() {
        assert_eq!(parse(" pä ss \r\n".as_bytes()).as_deref(), Ok(" pä ss "));
        for bad in [&b""[..], b"\n", b"two\nlines", b"\xff"] {
            assert!(parse(bad).is_err(), "{bad:?}");
        }
    }
}
