//! `sasl.jaas.config` (KIP-85): `<login module> <flag> <option>=<value> …;`, with Java's comments and quoting.
//!
//! A JAAS file has sections of such modules: `<name> { <module> … };`.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

/// One login module. Not `Debug`, because the options hold passwords.
pub(crate) struct LoginModule {
    pub(crate) class: String,
    pub(crate) options: Vec<(String, String)>,
}

enum Token {
    Word(String),
    Quoted(String),
    Equals,
    Semicolon,
    Brace(char),
}

/// The sections of a JAAS file. Errors and `Debug` show no part of it, because it holds passwords.
pub struct JaasFile(BTreeMap<String, Vec<LoginModule>>);

impl fmt::Debug for JaasFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("JaasFile").finish_non_exhaustive()
    }
}

impl JaasFile {
    /// Parses the text of a file.
    ///
    /// # Errors
    /// If its syntax is invalid.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let tokens = tokens(text, "{}")?;
        let mut rest = &tokens[..];
        let mut sections = BTreeMap::new();
        while let [Token::Word(name) | Token::Quoted(name), Token::Brace('{'), body @ ..] = rest {
            let end = body.iter().position(|token| matches!(token, Token::Brace(_)));
            let (inside, after) = body.split_at(end.unwrap_or(body.len()));
            let [Token::Brace('}'), Token::Semicolon, more @ ..] = after else {
                return Err("a section must end with `};`");
            };
            let modules = inside.split_inclusive(|token| matches!(token, Token::Semicolon)).map(module);
            if sections.insert(name.clone(), modules.collect::<Result<Vec<_>, _>>()?).is_some() {
                return Err("two sections have the same name");
            }
            rest = more;
        }
        if rest.is_empty() { Ok(Self(sections)) } else { Err("a section must start with its name and `{`") }
    }

    /// Returns the names of the sections.
    pub fn sections(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns the `sasl.jaas.config` that a section has for each mechanism. Mechanisms are in lower case.
    ///
    /// # Errors
    /// If a module is not one of Kafka's, or appears twice.
    pub fn logins(&self, section: &str) -> Result<BTreeMap<&'static str, String>, &'static str> {
        let quote = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"");
        let mut logins = BTreeMap::new();
        for LoginModule { class, options } in self.0.get(section).into_iter().flatten() {
            let mechanisms: &[&'static str] = match class.rsplit('.').next() {
                Some("PlainLoginModule") => &["plain"],
                Some("ScramLoginModule") => &["scram-sha-256", "scram-sha-512"],
                Some("OAuthBearerLoginModule") => &["oauthbearer"],
                _ => {
                    return Err(
                        "only PlainLoginModule, ScramLoginModule and OAuthBearerLoginModule can run here",
                    );
                }
            };
            let options = options.iter().map(|(name, value)| format!("{name}=\"{}\"", quote(value)));
            let login = format!("{class} required {};", Vec::from_iter(options).join(" "));
            for mechanism in mechanisms {
                if logins.insert(*mechanism, login.clone()).is_some() {
                    return Err("a section has the same login module twice");
                }
            }
        }
        Ok(logins)
    }
}

/// Parses a configuration. Errors show no part of it, because any part may belong to a badly quoted password.
pub(crate) fn parse(text: &str) -> Result<LoginModule, &'static str> {
    module(&tokens(text, "")?)
}

fn module(tokens: &[Token]) -> Result<LoginModule, &'static str> {
    let [Token::Word(class), Token::Word(flag), rest @ ..] = tokens else {
        return Err("it must start with a login module and `required`");
    };
    if !["required", "requisite", "sufficient", "optional"].contains(&flag.to_ascii_lowercase().as_str()) {
        return Err("the login module must be followed by `required`, and have no section name before it");
    }
    let mut rest = rest;
    let mut options = Vec::new();
    loop {
        match rest {
            [Token::Word(name), Token::Equals, Token::Word(value) | Token::Quoted(value), more @ ..] => {
                options.push((name.clone(), value.clone()));
                rest = more;
            }
            [Token::Semicolon] => return Ok(LoginModule { class: class.clone(), options }),
            [Token::Semicolon, ..] => return Err("it must have only one login module"),
            [] => return Err("the login module must end with `;`"),
            _ => return Err("options must have the form name=\"value\""),
        }
    }
}

/// Splits a text. Only in a file are there `braces`; in a setting they are part of a word.
fn tokens(text: &str, braces: &str) -> Result<Vec<Token>, &'static str> {
    let mut tokens = Vec::new();
    let mut rest = text.chars().peekable();
    while let Some(first) = rest.next() {
        match first {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::Semicolon),
            '"' | '\'' => {
                tokens.push(Token::Quoted(quoted(&mut rest, first).ok_or("a quote is not closed")?))
            }
            '/' if rest.next_if_eq(&'/').is_some() => skip_line(&mut rest),
            '/' if rest.next_if_eq(&'*').is_some() => skip_block_comment(&mut rest),
            _ if braces.contains(first) => tokens.push(Token::Brace(first)),
            _ if first.is_whitespace() => {}
            _ => {
                let ends_word =
                    |next: char| next.is_whitespace() || "=;\"'".contains(next) || braces.contains(next);
                let mut word = String::from(first);
                while let Some(next) = rest.next_if(|next| !ends_word(*next)) {
                    word.push(next);
                }
                tokens.push(Token::Word(word));
            }
        }
    }
    Ok(tokens)
}

fn skip_line(rest: &mut Peekable<Chars<'_>>) {
    while rest.next_if(|next| *next != '\n').is_some() {}
}

fn skip_block_comment(rest: &mut Peekable<Chars<'_>>) {
    while let Some(next) = rest.next() {
        if next == '*' && rest.next_if_eq(&'/').is_some() {
            return;
        }
    }
}

/// Reads the rest of an octal escape. It has up to three digits, but no more than fit into a byte.
fn octal(first: char, rest: &mut Peekable<Chars<'_>>) -> char {
    let more_digits_max = if first <= '3' { 2 } else { 1 };
    let mut code = first as u8 - b'0';
    for _ in 0..more_digits_max {
        let Some(digit) = rest.next_if(|digit| digit.is_digit(8)) else { break };
        code = code * 8 + (digit as u8 - b'0');
    }
    char::from(code)
}

/// Reads up to the closing quote, with the escapes of Java's `StreamTokenizer`.
fn quoted(rest: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match rest.next()? {
            '\\' => match rest.next()? {
                'a' => '\u{7}',
                'b' => '\u{8}',
                'f' => '\u{c}',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\u{b}',
                first @ '0'..='7' => octal(first, rest),
                other => other,
            },
            end if end == quote => return Some(text),
            other => other,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_escapes_and_comments() {
        let text = r#"a.B /* x * y */ Required u='$Conn' p = "a\"b\\c;=//\101\t" n=plain; // the end"#;
        let module = parse(text).unwrap();
        assert_eq!(module.class, "a.B");
        let expected = [("u", "$Conn"), ("p", "a\"b\\c;=//A\t"), ("n", "plain")];
        assert_eq!(module.options, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn mistakes_are_named() {
        for (text, expected) in [
            ("", "must start with"),
            ("a.B username=\"x\";", "followed by `required`"),
            ("a.B required password=\"x\"", "end with `;`"),
            ("a.B required password=\"x;", "not closed"),
            ("a.B required password=two words;", "name=\"value\""),
            ("a.B required; c.D required;", "only one"),
        ] {
            assert!(parse(text).err().unwrap().contains(expected), "{text}");
        }
    }
}
