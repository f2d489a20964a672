//! Selects records by a text that they contain and by conditions on their fields, before they become rows.
//!
//! A [`Search`] is the rule, which the console also applies to its pages. A [`Selector`] adds how keys and values are
//! decoded for it. That never depends on the columns or on a recognized envelope, so every reader of a topic selects
//! the same records.
//!
//! A search remembers which fields of its filter it has met, because a misspelled one matches nothing, or everything.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use headwater_error::{Explain, Explanation};
use headwater_record::RecordView;
use serde::Deserialize;

use super::BadRows;
use super::error::DecodeError;
use crate::formats::decoding::Decoding;
use crate::formats::framing::SchemaHeader;
use crate::formats::options::{Encoding, Format, Part};
use crate::formats::text::TextDecoder;
use crate::values::filter::FieldFilter;
use crate::values::text_search::Text;

const CHARACTERS_MAX: usize = 1000;

/// The parts of a record in which a text is searched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SearchIn {
    /// The key, the value and the headers.
    #[default]
    All,
    /// Only the key.
    Key,
    /// Only the value.
    Value,
    /// Only the names and the values of the headers.
    Headers,
}

impl FromStr for SearchIn {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "all" => Ok(Self::All),
            "key" => Ok(Self::Key),
            "value" => Ok(Self::Value),
            "headers" => Ok(Self::Headers),
            _ => Err(format!("expects `all`, `key`, `value` or `headers`, got `{name}`")),
        }
    }
}

/// A text that records must contain, and a filter that they must pass. Cheap to clone.
#[derive(Clone)]
pub struct Search {
    text: Option<Arc<Text>>,
    place: SearchIn,
    filter: Option<Arc<FieldFilter>>,
    tested: Arc<Tested>,
}

/// What a search and its clones have found in their records.
struct Tested {
    has_records: AtomicBool,
    /// The set of the conditions whose required field no record has had.
    unseen: AtomicU8,
}

impl Search {
    /// Parses the options `search` and `filter`. Returns `None` if they select all records.
    ///
    /// # Errors
    /// One of them is too long, or the filter is invalid.
    pub fn new(
        text: Option<&str>,
        place: SearchIn,
        filter: Option<&str>,
    ) -> Result<Option<Search>, Explanation> {
        for (name, given) in [("search", text), ("filter", filter)] {
            if given.is_some_and(|given| given.chars().count() > CHARACTERS_MAX) {
                let problem = format!("`{name}` has more than {CHARACTERS_MAX} characters");
                return Err(problem.explain().mentions(name, None));
            }
        }
        let text = text.filter(|text| !text.is_empty()).map(Text::new).transpose();
        let text = text.map_err(|error| Explanation::from(format!("`search` is invalid: {error}")))?;
        let filter = filter.filter(|filter| !filter.trim().is_empty()).map(FieldFilter::from_str).transpose();
        let filter = filter.map_err(|reason| reason.between("`filter` ", "").mentions("filter", None))?;
        let unseen = AtomicU8::new(filter.as_ref().map_or(0, FieldFilter::required));
        let tested = Arc::new(Tested { has_records: AtomicBool::new(false), unseen });
        let search = Search { text: text.map(Arc::new), place, filter: filter.map(Arc::new), tested };
        Ok((search.text.is_some() || search.has_filter()).then_some(search))
    }

    /// Returns whether it has conditions on fields.
    pub fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    /// Returns whether a record matches. A key or a value with a schema must have been replaced with its JSON.
    pub fn matches(&self, record: &RecordView<'_>) -> bool {
        let headers = record.headers.iter().map(|header| (header.key, header.value));
        self.test(record.key, record.value, headers) == Some(true)
    }

    /// Names a field of the filter that none of the tested records has had. Returns `None` before the first record.
    pub fn unseen_field(&self) -> Option<Explanation> {
        let filter = self.filter.as_ref().filter(|_| self.tested.has_records.load(Ordering::Relaxed))?;
        let path = filter.first_path(self.tested.unseen.load(Ordering::Relaxed))?;
        let problem = format!("`filter` tests the field `{path}`, which none of the searched records has");
        let hint = format!("check the spelling; if all records may lack the field, write `{path}?`");
        Some(problem.with_hint(&hint).mentions("filter", None))
    }

    /// Returns whether the records so far have had all fields of the filter.
    pub(crate) fn has_seen_fields(&self) -> bool {
        self.tested.unseen.load(Ordering::Relaxed) == 0
    }

    fn note_fields(&self, key: Option<&[u8]>, value: Option<&[u8]>) {
        if let Some(filter) = self.filter.as_ref().filter(|_| !self.has_seen_fields()) {
            self.tested.has_records.store(true, Ordering::Relaxed);
            self.tested.unseen.fetch_and(!filter.present_in(key, value), Ordering::Relaxed);
        }
    }

    /// Explains why [`Search::test`] has no result for a record.
    fn unreadable(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Explanation {
        let path = self.filter.as_ref().and_then(|filter| filter.first_path(filter.undecided(key, value)));
        let hint = format!("with `{}?`, `filter` skips such records", path.unwrap_or_default());
        "the filter cannot read its fields, because it is not valid JSON"
            .with_hint(&hint)
            .mentions("filter", None)
    }

    /// Returns whether a record matches; `None` if that depends on a value that is not JSON.
    fn test<'a>(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        mut headers: impl Iterator<Item = Header<'a>>,
    ) -> Option<bool> {
        self.note_fields(key, value);
        let has_text = self.text.as_ref().is_none_or(|text| {
            let has = |bytes: Option<&[u8]>| bytes.is_some_and(|bytes| text.is_in(bytes));
            self.searches(SearchIn::Key) && has(key)
                || self.searches(SearchIn::Value) && has(value)
                || self.searches(SearchIn::Headers)
                    && headers.any(|(name, value)| has(Some(name)) || has(value))
        });
        match &self.filter {
            Some(filter) if has_text => filter.test(key, value),
            _ => Some(has_text),
        }
    }

    fn searches(&self, place: SearchIn) -> bool {
        self.text.is_some() && [SearchIn::All, place].contains(&self.place)
    }

    fn filters(&self, part: Part) -> bool {
        self.filter.as_ref().is_some_and(|filter| filter.reads(part == Part::Key))
    }

    fn reads(&self, part: Part) -> bool {
        self.filters(part) || self.searches(if part == Part::Key { SearchIn::Key } else { SearchIn::Value })
    }
}

/// The name and the value of a header.
pub(crate) type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// A search, and how the records are decoded for it. Cheap to clone, and only equal to its clones.
#[derive(Clone)]
pub struct Selector(Arc<Rules>);

#[derive(Clone)]
struct Rules {
    search: Search,
    decoding: Decoding,
    /// Whether a value with an unknown schema is tested as bytes. Otherwise it is an error, because it may match.
    tolerates_unknown_schemas: bool,
    mode: Mode,
}

/// Which records a selector accepts.
#[derive(Clone, Copy)]
enum Mode {
    /// Those that match.
    Matching,
    /// The same, but a value that the filter cannot read is an error.
    Strict,
    /// Those that match, and those that the filter cannot read, so that they become bad rows.
    KeepingBad,
    /// All from the one on with which each field of the filter has been seen.
    FindingFields,
}

impl Selector {
    /// Creates a selector with the registry of a table, and with those of its formats that the bytes do not show.
    pub fn new(search: Search, of_table: &Decoding, bad_rows: Option<BadRows>) -> Selector {
        let chosen = |encoding: Option<&Encoding>| {
            let is_needed = |one: &&Encoding| one.definition.is_some() || !one.format.has_fields();
            encoding.filter(is_needed).cloned().unwrap_or_else(|| Format::Auto.into())
        };
        let decoding = Decoding {
            value: chosen(Some(&of_table.value)),
            key: Some(chosen(of_table.key.as_ref())),
            csv: of_table.csv.clone(),
            registry: of_table.registry.clone(),
            limit: of_table.limit,
            ..Decoding::default()
        };
        let tolerates_unknown_schemas = bad_rows == Some(BadRows::Column);
        Selector(Arc::new(Rules { search, decoding, tolerates_unknown_schemas, mode: Mode::Matching }))
    }

    /// Returns the selector for a reader that must not lose a record, such as an export or a copy.
    ///
    /// A value that the filter cannot read may match or not. So it is an error, unless the reader keeps bad rows.
    #[must_use]
    pub fn complete(&self, bad_rows: Option<BadRows>) -> Selector {
        self.with_mode(if bad_rows == Some(BadRows::Column) { Mode::KeepingBad } else { Mode::Strict })
    }

    /// Returns a selector that only accepts the records that are known to match.
    pub(crate) fn matching(&self) -> Selector {
        self.with_mode(Mode::Matching)
    }

    /// Returns a selector that accepts no record until each field of the filter has been seen.
    pub(crate) fn finding_fields(&self) -> Selector {
        self.with_mode(Mode::FindingFields)
    }

    fn with_mode(&self, mode: Mode) -> Selector {
        Selector(Arc::new(Rules { mode, ..Rules::clone(&self.0) }))
    }

    /// Returns its search.
    pub fn search(&self) -> &Search {
        &self.0.search
    }

    /// Returns the state in which one thread tests records.
    pub(crate) fn matcher(&self) -> Matcher {
        let decoder = |part| TextDecoder::new(&self.0.decoding, part).tolerating_denials();
        Matcher { selector: self.clone(), decoders: [Part::Key, Part::Value].map(decoder) }
    }
}

impl PartialEq for Selector {
    fn eq(&self, other: &Selector) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for Selector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Selector")
    }
}

/// Applies a [`Selector`]. It asks the registry itself, whose cache all threads share.
pub(crate) struct Matcher {
    pub(crate) selector: Selector,
    decoders: [TextDecoder; 2],
}

impl Matcher {
    /// Returns whether the record at a topic, a partition and an offset matches. Blocking.
    pub(crate) fn matches<'a, H: Iterator<Item = Header<'a>>>(
        &mut self,
        (topic, partition, offset): (&Arc<str>, i32, i64),
        stored: [Option<&'a [u8]>; 2],
        headers: impl Fn() -> H,
    ) -> Result<bool, DecodeError> {
        let Rules { search, tolerates_unknown_schemas, mode, .. } = &*self.selector.0;
        let bad = |part: Part, reason: Explanation| DecodeError::BadValue {
            part,
            topic: topic.clone(),
            partition,
            offset,
            reason,
            can_be_kept: false,
        };
        let mut decoded: [Option<Vec<u8>>; 2] = [None, None];
        for (index, part) in [Part::Key, Part::Value].into_iter().enumerate() {
            let Some(bytes) = stored[index].filter(|_| search.reads(part)) else { continue };
            let decoder = &mut self.decoders[index];
            let header = SchemaHeader::find(part, headers());
            match decoder.decode_blocking(topic, bytes, header).map_err(DecodeError::Registry)? {
                Some(Ok(json)) => decoded[index] = Some(json),
                Some(Err(reason))
                    if search.filters(part)
                        && !*tolerates_unknown_schemas
                        && decoder.lacks_schema(bytes, header) =>
                {
                    return Err(bad(part, reason.context("the filter cannot read it")));
                }
                _ => {}
            }
        }
        let key = decoded[0].as_deref().or(stored[0]);
        let value = decoded[1].as_deref().or(stored[1]);
        match (search.test(key, value, headers()), mode) {
            (_, Mode::FindingFields) => Ok(search.has_seen_fields()),
            (Some(is_match), _) => Ok(is_match),
            (None, Mode::Matching) => Ok(false),
            (None, Mode::KeepingBad) => Ok(true),
            (None, Mode::Strict) => Err(bad(Part::Value, search.unreadable(key, value))),
        }
    }
}
