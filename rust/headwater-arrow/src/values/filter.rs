//! Conditions on the fields of JSON records, such as `customer.city = Oslo and price >= 10`.
//!
//! A filter walks the text of a record and builds no tree, so its memory does not depend on the number of values.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::str::FromStr;

use headwater_error::{Explain, Explanation};

use super::json::{Json, Malformed, Value};
use super::numbers::{integer, is_number};
use super::time_zone::Zone;

/// Each condition has one bit in a set of them.
const CONDITIONS_MAX: usize = u8::BITS as usize;
/// The most names in a path. Each level reads the text below it once more.
const PATH_MAX: usize = 8;
/// Longer operators come before their prefixes.
const OPERATORS: [&str; 8] = ["==", "!=", "<=", ">=", "=", "<", ">", "~"];
const NULL: Value<'static> = Value::Word(b"null");

/// Conditions that must all hold.
#[derive(Debug)]
pub struct FieldFilter(Vec<Condition>);

#[derive(Debug)]
struct Condition {
    path: Vec<String>,
    operator: &'static str,
    operand: String,
    /// An operand in quotes only matches strings.
    is_quoted: bool,
    /// With `?` after its path, no record needs to have the field, or to be JSON.
    is_optional: bool,
}

impl FromStr for FieldFilter {
    type Err = Explanation;

    fn from_str(mut rest: &str) -> Result<Self, Explanation> {
        let expected = |what: &str, rest: &str| {
            let place = if rest.is_empty() { "the end".to_owned() } else { format!("`{rest:.40}`") };
            format!("expects {what} at {place}")
                .with_hint("write conditions like `city = \"New York\" and price >= 10`")
        };
        let mut conditions = Vec::new();
        loop {
            let mut path = Vec::new();
            let mut is_optional = false;
            while let Some(next) = if path.is_empty() { Some(rest) } else { rest.strip_prefix('.') } {
                rest = next;
                path.push(word(&mut rest, ".=!<>~[]()?").ok_or_else(|| expected("a field", rest))?.0);
                if let Some(after) = rest.strip_prefix('?') {
                    is_optional = true;
                    rest = after.trim_start();
                }
            }
            let operator = OPERATORS.into_iter().find(|operator| rest.starts_with(operator));
            let operator = operator.ok_or_else(|| expected("=, !=, <, <=, >, >= or ~", rest))?;
            rest = &rest[operator.len()..];
            let (operand, is_quoted) = word(&mut rest, "=<>~").ok_or_else(|| expected("a value", rest))?;
            check_spelling(&path[0], &operand, is_quoted)?;
            if path.len() > PATH_MAX || conditions.len() == CONDITIONS_MAX {
                return Err(format!(
                    "can have {CONDITIONS_MAX} conditions, each with {PATH_MAX} levels of fields"
                )
                .into());
            }
            let operand = if operator == "~" { operand.to_lowercase() } else { operand };
            conditions.push(Condition { path, operator, operand, is_quoted, is_optional });
            match rest.split_once(char::is_whitespace) {
                Some((and, next)) if and.eq_ignore_ascii_case("and") => rest = next,
                _ if rest.is_empty() => return Ok(Self(conditions)),
                _ => {
                    return Err(format!("has `{rest:.40}` after a complete condition").with_hint(
                        "only `and` can join conditions, and a text with spaces needs quotes: `city = \"New York\"`",
                    ));
                }
            }
        }
    }
}

/// Rejects what a keyboard or a habit has written, and what would silently match nothing.
fn check_spelling(field: &str, operand: &str, is_quoted: bool) -> Result<(), Explanation> {
    const CURLY_QUOTES: [char; 5] = ['“', '”', '‘', '’', '„'];
    if field.starts_with(CURLY_QUOTES) || !is_quoted && operand.starts_with(CURLY_QUOTES) {
        return Err("has a curly quote".with_hint("write straight quotes, as in `city = \"New York\"`"));
    }
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_quoted && operand.contains(',') && operand.trim_start_matches('-').split([',', '.']).all(is_digits)
    {
        return Err(format!("has a comma in the number `{operand:.40}`")
            .with_hint("write numbers like `1.5` or `1500`, or put a text in quotes"));
    }
    Ok(())
}

/// Takes a text in quotes, or one that ends at a space or one of `ends`. Also returns whether it had quotes.
fn word(rest: &mut &str, ends: &str) -> Option<(String, bool)> {
    let text = rest.trim_start();
    let (word, after) = if let Some(inner) = text.strip_prefix('\'') {
        inner.split_once('\'').map(|(word, after)| (word.to_owned(), after))?
    } else if text.starts_with('"') {
        let value @ Value::Text(quoted) = Json::new(text.as_bytes()).value().ok()? else { return None };
        (quoted.resolve().ok()?.into_owned(), &text[value.source().len()..])
    } else {
        let word = text
            .split(|one: char| one.is_whitespace() || ends.contains(one))
            .next()
            .filter(|word| !word.is_empty())?;
        (word.to_owned(), &text[word.len()..])
    };
    *rest = after.trim_start();
    Some((word, text.starts_with(['"', '\''])))
}

impl FieldFilter {
    /// Returns the path, the operator and the operand of each condition, and whether the operand has quotes.
    pub fn conditions(&self) -> Vec<(Vec<String>, &'static str, String, bool)> {
        self.0
            .iter()
            .map(|each| (each.path.clone(), each.operator, each.operand.clone(), each.is_quoted))
            .collect()
    }

    /// Returns whether a condition tests the key, or else whether one tests the value.
    pub(crate) fn reads(&self, is_key: bool) -> bool {
        self.0.iter().any(|condition| condition.is_on_key() == is_key)
    }

    /// Returns whether a record matches. Paths lead into the value, unless they begin with `__key`, `__value` or `$`.
    pub fn matches(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> bool {
        self.test(key, value) == Some(true)
    }

    /// Like [`FieldFilter::matches`], but returns `None` if the result depends on a value that is not JSON.
    pub(crate) fn test(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Option<bool> {
        let mut is_known = true;
        for condition in &self.0 {
            match condition.test(key, value) {
                Some(true) => {}
                Some(false) => return Some(false),
                None => is_known = false,
            }
        }
        is_known.then_some(true)
    }

    /// Returns the paths of the fields that some record must have.
    pub fn required_paths(&self) -> Vec<Vec<String>> {
        self.0.iter().filter(|each| each.is_required()).map(|each| each.path.clone()).collect()
    }

    /// Returns the set of the conditions that have these paths.
    pub(crate) fn required(&self) -> u8 {
        self.set_of(Condition::is_required)
    }

    /// Returns the set of the conditions whose fields a record has, even if they are null.
    pub(crate) fn present_in(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> u8 {
        self.set_of(|condition| {
            let root = parsed(if condition.is_on_key() { key } else { value });
            root.is_some_and(|root| has_field(root, condition.field()))
        })
    }

    /// Returns the path of the first condition in a set, as a filter spells it.
    pub(crate) fn first_path(&self, set: u8) -> Option<String> {
        let spelled = |name: &String| {
            let is_plain = name.chars().all(|one| one.is_alphanumeric() || "_-$@".contains(one));
            if is_plain { name.clone() } else { format!("{name:?}") }
        };
        let condition = self.0.get(set.trailing_zeros() as usize)?;
        Some(Vec::from_iter(condition.path.iter().map(spelled)).join("."))
    }

    /// Returns the set of the conditions that have no result for a record.
    pub(crate) fn undecided(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> u8 {
        self.set_of(|condition| condition.test(key, value).is_none())
    }

    fn set_of(&self, is_member: impl Fn(&Condition) -> bool) -> u8 {
        self.0.iter().rev().fold(0, |set, condition| (set << 1) | u8::from(is_member(condition)))
    }
}

/// Returns the only JSON value in a key or a value.
fn parsed(bytes: Option<&[u8]>) -> Option<Value<'_>> {
    let mut json = Json::new(bytes.unwrap_or(b"null"));
    json.value().ok().filter(|_| json.end().is_ok())
}

/// Returns whether `value` has a field, or one of its elements if it is a list.
fn has_field(value: Value<'_>, path: &[String]) -> bool {
    let Some((first, below)) = path.split_first() else { return true };
    let is_in =
        |object: Value<'_>| matches!(member(object, first), Ok(Some(inner)) if has_field(inner, below));
    let mut json = Json::new(value.source());
    let Some(mut has_more) = json.open_array() else { return is_in(value) };
    let is_position = first.parse::<usize>().is_ok();
    let mut is_found = is_position && below.is_empty();
    while has_more
        && !is_found
        && let Ok(element) = json.value()
    {
        is_found = if is_position { has_field(element, below) } else { is_in(element) };
        has_more = json.more_elements() == Ok(true);
    }
    is_found
}

/// Returns the last field of an object that has this name.
fn member<'a>(value: Value<'a>, wanted: &str) -> Result<Option<Value<'a>>, Malformed> {
    let mut json = Json::new(value.source());
    let mut found = None;
    let mut has_more = json.open_object().unwrap_or(false);
    while has_more {
        let name = json.name()?;
        let field = json.value()?;
        if name.resolve() == Ok(Cow::Borrowed(wanted)) {
            found = Some(field);
        }
        has_more = json.more_fields()?;
    }
    Ok(found)
}

impl Condition {
    fn is_on_key(&self) -> bool {
        self.path[0] == "__key"
    }

    /// Returns the path inside the key or the value.
    fn field(&self) -> &[String] {
        &self.path[usize::from(matches!(self.path[0].as_str(), "__key" | "__value" | "$"))..]
    }

    fn is_required(&self) -> bool {
        !self.is_optional && !self.field().is_empty()
    }

    /// Returns `None` if it needs a field of a value that is not JSON.
    fn test(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Option<bool> {
        let bytes = if self.is_on_key() { key } else { value };
        let path = self.field();
        let holds = match (parsed(bytes), bytes) {
            (Some(root @ (Value::Nested(_) | Value::Text(_))), _) | (Some(root), None) => {
                self.holds(root, path)
            }
            (_, Some(plain)) if path.is_empty() => {
                let text = String::from_utf8_lossy(plain);
                // A key is a name, so the keys `1.1` and `1.10` differ.
                let is_name = self.is_on_key() && self.is_equality();
                let are_numbers =
                    !is_name && !self.is_quoted && is_decimal(&text) && is_decimal(&self.operand);
                Some(self.compare(&text, !are_numbers))
            }
            (Some(Value::Word(b"true" | b"false" | b"null")), _) | (_, Some([])) => return Some(false),
            (Some(Value::Word(word)), _) if is_number(word) => return Some(false),
            _ => None,
        };
        let may_be_other = self.is_optional || self.is_on_key();
        holds.map(|holds| holds != (self.operator == "!=")).or(may_be_other.then_some(false))
    }

    fn is_equality(&self) -> bool {
        matches!(self.operator, "=" | "==" | "!=")
    }

    /// Tests `value`, or each of its elements if it is a list. `!=` is tested as `=`. Returns `None` for invalid JSON.
    fn holds(&self, value: Value<'_>, path: &[String]) -> Option<bool> {
        let mut json = Json::new(value.source());
        let Some(mut has_more) = json.open_array() else { return self.holds_for_one(value, path) };
        let wanted = path.first().and_then(|name| name.parse::<usize>().ok());
        let mut index = 0;
        while has_more {
            let element = json.value().ok()?;
            if wanted == Some(index) {
                return self.holds(element, &path[1..]);
            }
            if wanted.is_none() && self.holds_for_one(element, path)? {
                return Some(true);
            }
            has_more = json.more_elements().ok()?;
            index += 1;
        }
        if wanted.is_some() { self.holds_for_one(NULL, &[]) } else { Some(false) }
    }

    fn holds_for_one(&self, value: Value<'_>, path: &[String]) -> Option<bool> {
        let Some((wanted, below)) = path.split_first() else {
            return Some(match value {
                Value::Text(text) => self.compare(&text.resolve().ok()?, true),
                Value::Word(word) => !self.is_quoted && self.compare(&String::from_utf8_lossy(word), false),
                Value::Nested(_) => {
                    self.operator == "~" && self.compare(&String::from_utf8_lossy(value.source()), true)
                }
            });
        };
        let mut found = member(value, wanted).ok()?;
        if found.is_none() && self.is_optional {
            // The `?` may be a part of the name, as in `valid?`.
            found = member(value, &format!("{wanted}?")).ok()?;
        }
        self.holds(found.unwrap_or(NULL), below)
    }

    fn compare(&self, own: &str, is_string: bool) -> bool {
        let operand = self.operand.as_str();
        let is_equality = self.is_equality();
        if self.operator == "~" {
            return (is_string || own != "null") && own.to_lowercase().contains(operand);
        }
        let order = match operand {
            _ if is_string && let Some(order) = compare_times(own, operand) => Some(order),
            _ if self.is_quoted => Some(own.cmp(operand)),
            "null" if is_string => None,
            // The versions `1.1` and `1.10` differ, although they are the same number.
            _ if is_string && is_equality => Some(own.cmp(operand)),
            _ if is_number(operand.as_bytes()) => compare_numbers(own, operand),
            // Spellings that JSON does not have, such as `.5` and Python's `True`.
            _ if !is_string && operand.parse::<f64>().is_ok_and(f64::is_finite) => {
                own.parse::<f64>().ok().and_then(|own| own.partial_cmp(&operand.parse::<f64>().ok()?))
            }
            _ if !is_string && is_equality && own.eq_ignore_ascii_case(operand) => Some(Ordering::Equal),
            _ => (is_string || is_equality).then(|| own.cmp(operand)),
        };
        order.is_some_and(|order| match order {
            Ordering::Less => self.operator.starts_with('<'),
            Ordering::Equal => self.operator.ends_with('='),
            Ordering::Greater => self.operator.starts_with('>'),
        })
    }
}

/// Returns whether a plain key or value is a number. With an exponent it is more often an id, such as `12e345`.
fn is_decimal(text: &str) -> bool {
    is_number(text.as_bytes()) && !text.contains(['e', 'E'])
}

/// Compares two times of ISO 8601 as instants, because their texts can have different zones and precisions.
fn compare_times(one: &str, other: &str) -> Option<Ordering> {
    let time = |text: &str| text.contains(':').then(|| Zone::UTC.time(text))?;
    let other = time(other)?;
    Some(time(one)?.cmp(&other))
}

/// Compares integers exactly, because ids often have more digits than a double holds.
fn compare_numbers(one: &str, other: &str) -> Option<Ordering> {
    if !is_number(one.as_bytes()) {
        return None;
    }
    match (integer::<i128>(one.as_bytes()), integer::<i128>(other.as_bytes())) {
        (Some(one), Some(other)) => Some(one.cmp(&other)),
        _ if [one, other].iter().all(|text| text.bytes().all(|byte| byte.is_ascii_digit())) => {
            Some((one.len(), one).cmp(&(other.len(), other)))
        }
        _ => one.parse::<f64>().ok()?.partial_cmp(&other.parse().ok()?),
    }
}
