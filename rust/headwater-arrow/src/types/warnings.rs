//! Warnings that only arise while records are decoded, and the search for misspelled fields in a chosen schema.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef};
use arrow_schema::{DataType, Fields};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub(crate) use headwater_client::listed;
use headwater_env::sync::Mutex;
use headwater_error::nearest;

use super::shape::FieldShapes;
use crate::values::times::record_duration;

/// The maximum number of different warnings of one read.
const WARNINGS_MAX: usize = 32;
/// The maximum number of new fields that one read reports.
const NEW_FIELDS_MAX: usize = 100;
/// Longer paths of new fields are cut.
const PATH_BYTES_MAX: usize = 300;
/// A decimal of 38 digits has 16 bytes, which are this many characters in base64.
const DECIMAL_CHARS_MAX: usize = 24;
/// How many JSON records are searched for a field that has no values.
pub(crate) const SAMPLE_RECORDS: usize = 100;

/// Collects the warnings of a read for its caller. Clones share them, and each is reported once.
#[derive(Clone, Debug, Default)]
pub struct Warnings(Arc<Mutex<State>>);

#[derive(Clone, Debug, Default)]
struct State {
    seen: HashSet<String>,
    pending: Vec<String>,
    /// For each chosen field, the number of records that were searched for it; [`SAMPLE_RECORDS`] ends the search.
    searched: HashMap<String, usize>,
    allows_absent_fields: bool,
    /// The paths of the fields that were reported because inference has not seen them.
    new_fields: HashSet<String>,
    /// The first record type of each topic that is read with a chosen schema.
    record_types: HashMap<Arc<str>, String>,
}

/// The path of a chosen field without values, and the chosen fields on its level.
pub(crate) type EmptyField<'a> = (Vec<&'a str>, &'a Fields);

impl Warnings {
    /// Returns the warnings since the last call, as sentences.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().pending)
    }

    /// Returns an independent copy.
    pub(crate) fn fork(&self) -> Warnings {
        Warnings(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    /// Returns a number that grows with each warning, and with each step of the searches that can lead to one.
    pub(crate) fn version(&self) -> usize {
        let State { seen, searched, new_fields, record_types, .. } = &*self.0.lock();
        seen.len() + searched.values().sum::<usize>() + new_fields.len() + record_types.len()
    }

    /// Turns off the search for misspelled fields.
    pub fn allow_absent_fields(&self) {
        self.0.lock().allows_absent_fields = true;
    }

    pub(crate) fn checks_spelling(&self) -> bool {
        !self.0.lock().allows_absent_fields
    }

    pub(crate) fn add(&self, warning: String) {
        let mut state = self.0.lock();
        let warning = warning.replace('\0', "");
        if state.seen.len() < WARNINGS_MAX && state.seen.insert(warning.clone()) {
            state.pending.push(warning);
        }
    }

    /// Warns of a field in which inference has seen no values. With `is_text`, it has a column nonetheless.
    pub(crate) fn add_new_field(&self, path: &str, is_text: bool) {
        let mut state = self.0.lock();
        let path = &path[..path.floor_char_boundary(PATH_BYTES_MAX)];
        if state.new_fields.len() > NEW_FIELDS_MAX || state.new_fields.contains(path) {
            return;
        }
        state.new_fields.insert(path.to_owned());
        let path = path.replace('\0', "\\0");
        let problem = match is_text {
            _ if state.new_fields.len() > NEW_FIELDS_MAX => {
                format!(
                    "more than {NEW_FIELDS_MAX} fields are new, and the others are left out without a warning"
                )
            }
            true => {
                format!("the field `{path}` was empty when the schema was inferred, so it is read as text")
            }
            false => format!("the new field `{path}` is left out, because it is not in the inferred schema"),
        };
        state.pending.push(format!("{problem}; to change that, infer the schema again"));
    }

    /// Warns if the topic has had another record type, also in an earlier poll.
    pub(crate) fn check_record_type(&self, topic: &Arc<str>, name: &str) {
        let first =
            self.0.lock().record_types.entry(topic.clone()).or_insert_with(|| name.to_owned()).clone();
        if first != name {
            self.add(format!(
                "`{topic}` has records of other types besides `{first:.200}`; select the column `__type` to tell them apart"
            ));
        }
    }

    /// Returns the fields, also nested ones, that have had no value so far and are still searched for.
    pub(crate) fn empty_fields<'a>(
        &self,
        fields: &'a Fields,
        columns: &'a [ArrayRef],
        parent: &[&'a str],
    ) -> Vec<EmptyField<'a>> {
        let mut found = Vec::new();
        for (field, column) in fields.iter().zip(columns) {
            let path = [parent, &[field.name()]].concat();
            if column.null_count() < column.len() {
                self.count(&path, SAMPLE_RECORDS);
                if let Some(inner) =
                    elements(column).as_struct_opt().filter(|inner| inner.null_count() < inner.len())
                {
                    found.extend(self.empty_fields(inner.fields(), inner.columns(), &path));
                }
            } else if self.count(&path, 0) < SAMPLE_RECORDS {
                found.push((path, fields));
            }
        }
        found
    }

    fn count(&self, path: &[&str], records: usize) -> usize {
        let mut state = self.0.lock();
        let count = state.searched.entry(path.join(".")).or_default();
        *count = (*count + records).min(SAMPLE_RECORDS);
        *count
    }

    /// Warns if `records` records, which have the fields `seen`, lack this chosen field but have a field that is not
    /// chosen. An optional field may come later, so a few records only suffice if the two names are similar. `part` is
    /// `key` or `value`.
    pub(crate) fn check(
        &self,
        part: &str,
        (path, chosen): &EmptyField<'_>,
        seen: &FieldShapes,
        records: usize,
    ) {
        let is_complete = self.count(path, records) >= SAMPLE_RECORDS;
        let Some((name, parents)) = path.split_last() else { return };
        let Some(level) = parents.iter().try_fold(seen, |level, name| level.0.get(*name)?.inner()) else {
            return;
        };
        let others: Vec<_> = level.0.keys().filter(|other| chosen.find(other).is_none()).collect();
        let hint = match nearest(name, others.iter().map(|other| other.as_str())) {
            _ if level.0.contains_key(*name) => None,
            Some(similar) => Some(format!("did you mean `{similar}`?")),
            None if is_complete && !others.is_empty() => {
                let others: Vec<_> = others.iter().map(|other| format!("`{other:.100}`")).collect();
                Some(format!("their other fields are {}", listed(&others, ", ")))
            }
            None => return,
        };
        self.count(path, SAMPLE_RECORDS);
        if let Some(hint) = hint {
            let path = path.join(".");
            self.add(format!("{part}_schema has the field `{path}`, but the records so far do not; {hint}"));
        }
    }
}

/// Returns the fields whose text looks like Debezium's decimals: the digits as an integer, in base64.
pub(crate) fn encoded_decimals<'a>(fields: &'a Fields, columns: &[ArrayRef]) -> Vec<&'a str> {
    let found =
        fields.iter().zip(columns).filter(|(_, column)| are_encoded_decimals(texts(elements(column))));
    found.map(|(field, _)| field.name().as_str()).collect()
}

/// Returns the paths of the fields, also nested ones, whose texts are all ISO 8601 durations such as `PT96H`.
pub(crate) fn text_durations(fields: &Fields, columns: &[ArrayRef]) -> Vec<String> {
    let is_duration =
        |text: &str| text.trim_start_matches('-').starts_with('P') && record_duration(text).is_some();
    let mut paths = Vec::new();
    for (field, column) in fields.iter().zip(columns) {
        let values = elements(column);
        let mut texts = texts(values).peekable();
        if texts.peek().is_some() && texts.all(is_duration) {
            paths.push(field.name().clone());
        } else if let Some(inner) = values.as_struct_opt() {
            let found = text_durations(inner.fields(), inner.columns());
            paths.extend(found.iter().map(|path| format!("{}.{path}", field.name())));
        }
    }
    paths
}

/// Returns the values of a column of strings without its nulls, and nothing for any other type.
fn texts(column: &ArrayRef) -> Box<dyn Iterator<Item = &str> + '_> {
    match column.data_type() {
        _ if column.null_count() == column.len() => Box::new(std::iter::empty()),
        DataType::Utf8 => Box::new(column.as_string::<i32>().iter().flatten()),
        DataType::LargeUtf8 => Box::new(column.as_string::<i64>().iter().flatten()),
        DataType::Utf8View => Box::new(column.as_string_view().iter().flatten()),
        _ => Box::new(std::iter::empty()),
    }
}

fn are_encoded_decimals<'a>(texts: impl Iterator<Item = &'a str>) -> bool {
    let mut has_evidence = false;
    for text in texts {
        if text.is_empty() || text.len() > DECIMAL_CHARS_MAX || STANDARD.decode(text).is_err() {
            return false;
        }
        // Codes and names such as `USDT`, `Oslo`, `iPad` and `NaCl` are valid base64 too. Three bytes are the amounts
        // without padding.
        let is_name = matches!(
            text.as_bytes(),
            [b'a'..=b'z', b'A'..=b'Z', b'a'..=b'z', b'a'..=b'z']
                | [b'A'..=b'Z', b'a'..=b'z', b'A'..=b'Z', b'a'..=b'z']
        );
        let mixes_cases = text.len() == 4
            && !is_name
            && text.bytes().any(|byte| byte.is_ascii_lowercase())
            && text.bytes().skip(1).any(|byte| byte.is_ascii_uppercase());
        has_evidence |= text.ends_with('=') || mixes_cases;
    }
    has_evidence
}

/// Returns the innermost elements of lists and maps, or else the column itself.
fn elements(column: &ArrayRef) -> &ArrayRef {
    match column.data_type() {
        DataType::List(_) => elements(column.as_list::<i32>().values()),
        DataType::LargeList(_) => elements(column.as_list::<i64>().values()),
        DataType::Map(..) => elements(column.as_map().values()),
        _ => column,
    }
}
