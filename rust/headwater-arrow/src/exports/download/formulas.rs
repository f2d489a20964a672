//! Keeps spreadsheets from running the text in CSV: a formula gets an apostrophe before it.
//!
//! A formula can begin with `=`, `+`, `-` or `@`. But so do numbers, phone numbers and the names of users, and programs
//! also read these files. So text stays unchanged if a spreadsheet cannot compute anything from it.

use std::borrow::Cow;

const ESCAPE: char = '\'';

/// Returns whether a spreadsheet would run this text.
pub(super) fn is_formula(text: &str) -> bool {
    // Some spreadsheets trim the text, and some also accept the full-width signs.
    let mut chars = text.trim_start().chars();
    let first = chars.next();
    let rest = chars.as_str();
    match first {
        Some('=' | '＝') => !rest.is_empty(),
        Some('+' | '-' | '＋' | '－') => is_calculation(rest) || has_call(rest),
        Some('@' | '＠') => {
            rest.trim_start_matches(is_in_name).trim_start().starts_with('(') || has_call(rest)
        }
        _ => false,
    }
}

fn is_in_name(char: char) -> bool {
    char.is_alphanumeric() || matches!(char, '_' | '.')
}

/// Returns whether text may call a function, or another program as in `cmd|'…'!A0`.
fn has_call(text: &str) -> bool {
    let ends_with_name =
        |before: &str| before.chars().rev().take_while(|char| is_in_name(*char)).any(char::is_alphabetic);
    text.contains('|') || text.match_indices('(').any(|(at, _)| ends_with_name(&text[..at]))
}

/// Returns whether the text after a sign is more than a number, and may be a valid expression.
fn is_calculation(text: &str) -> bool {
    let text = text.trim();
    let rest = text.trim_start_matches(|char: char| char.is_ascii_digit() || ".,:%".contains(char));
    // No operator follows the number in `47 555 0100`, `1 (555) 010-0100` or `3 days`.
    let lacks_operator = rest.len() < text.len()
        && rest.starts_with([' ', '('])
        && rest.trim_start().starts_with(|char: char| char.is_alphanumeric() || char == '(');
    let is_number = !text.starts_with(['+', '-']) && text.parse::<f64>().is_ok();
    rest.contains(char::is_alphanumeric) && !lacks_operator && !is_number
}

/// Returns the text of a cell that a spreadsheet does not run.
pub(super) fn escape_formula(text: &str) -> Cow<'_, str> {
    if is_formula(text) { format!("{ESCAPE}{text}").into() } else { text.into() }
}

/// Returns whole rows of CSV with an apostrophe before each text that a spreadsheet would run.
pub fn escape_formulas(csv: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(csv.len());
    let mut is_in_quotes = false;
    let ends_cell = |byte: &u8| {
        is_in_quotes ^= *byte == b'"';
        !is_in_quotes && matches!(byte, b',' | b'\n')
    };
    for cell in csv.split_inclusive(ends_cell) {
        let (quote, rest) = cell.split_at(usize::from(cell.starts_with(b"\"")));
        escaped.extend_from_slice(quote);
        if !rest.first().is_some_and(u8::is_ascii_alphanumeric) {
            let text = rest.strip_suffix(b",").or(rest.strip_suffix(b"\n")).unwrap_or(rest);
            if is_formula(&String::from_utf8_lossy(text.strip_suffix(quote).unwrap_or(text))) {
                escaped.push(ESCAPE as u8);
            }
        }
        escaped.extend_from_slice(rest);
    }
    escaped
}
