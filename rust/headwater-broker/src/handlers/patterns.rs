//! The regular expressions of clients, in the syntax of RE2.

use regex::bytes::{Regex, RegexBuilder};

/// The limits of a pattern, as text and compiled.
const PATTERN_BYTES_MAX: usize = 32 << 10;
const COMPILED_BYTES_MAX: usize = 2 << 20;

/// Compiles a pattern that must match a whole name, or returns what is wrong with it. Blocking.
pub(super) fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let build = |pattern: &str| {
        let with =
            |unicode| RegexBuilder::new(pattern).unicode(unicode).size_limit(COMPILED_BYTES_MAX).build();
        // Classes such as `\w` are large in Unicode. In RE2 they contain only ASCII.
        with(true).or_else(|error| with(false).map_err(|_| error))
    };
    let pattern = translate(pattern);
    // The parentheses would make a pattern such as `a)|(b` valid.
    build(&pattern).and_then(|_| build(&format!("^(?:{pattern})$"))).map_err(|error| {
        error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

/// Rewrites two forms that the crate `regex` rejects: `\Q...\E`, which Java's `Pattern.quote` returns, and a hyphen
/// after a class, as in `[\w-.]`.
fn translate(mut rest: &str) -> String {
    let mut escaped = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        escaped.push_str(before);
        let mut after = after.chars();
        let next = after.next();
        rest = after.as_str();
        if next == Some('Q') {
            let (literal, after) = rest.split_once("\\E").unwrap_or((rest, ""));
            escaped.push_str(&regex::escape(literal));
            rest = after;
        } else {
            escaped.push('\\');
            escaped.extend(next);
            if next.is_some_and(|class| "dswDSW".contains(class)) && rest.starts_with('-') {
                escaped.push('\\');
            }
        }
    }
    escaped.push_str(rest);
    escaped
}
