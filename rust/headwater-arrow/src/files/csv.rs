//! Gives the text fields of CSV their types, and writes each row as a JSON object.
//!
//! A survey of all rows keeps, for each column, the readings that fit all its fields. With none left, the column is
//! text. With two that disagree, such as those of `1,234`, the other columns decide, or else the user must.

use std::collections::BTreeMap;
use std::str::FromStr;

use arrow_array::{Array, RecordBatch};
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};

use super::cells::{self, DateOrder, ShortYear};
use super::csv_rows::{Header, Rows};
use super::records::{RecordFields, Records, RecordsBuilder, choose_date_order};
use crate::send::spelling;
use crate::values::iso_times::Moment;
use crate::values::json::{Value, compact_json, shown};
use crate::values::missing::is_missing;
use crate::values::numbers;

/// A set of the ways to read a field.
type Readings = u8;
const DECIMAL_POINT: Readings = 1;
const DECIMAL_COMMA: Readings = 2;
const DAY_FIRST: Readings = 4;
const MONTH_FIRST: Readings = 8;
const BOOLEAN: Readings = 16;
const NUMBER: Readings = DECIMAL_POINT | DECIMAL_COMMA;
const DATE: Readings = DAY_FIRST | MONTH_FIRST;

/// The words with which R and databases mark each missing value, also in text.
const MARKERS: [&str; 3] = ["NA", "NULL", "\\N"];

/// The name in `types` that stands for all other columns.
const OTHER_COLUMNS: &str = "*";

/// A type that the user has chosen for a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnType {
    /// The field as it is, also if it is empty.
    Text,
    /// An integer.
    Int,
    /// A double.
    Float,
    /// Any JSON value.
    Json,
}

impl FromStr for ColumnType {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "int" => Ok(Self::Int),
            "float" => Ok(Self::Float),
            "json" => Ok(Self::Json),
            _ => Err(format!("expects \"text\", \"int\", \"float\" or \"json\", got \"{text}\"")),
        }
    }
}

/// What the fields of one column have shown.
#[derive(Clone, Default)]
struct Column {
    readings: Readings,
    has_values: bool,
    has_text: bool,
    /// Which of [`MARKERS`] it has, as long as it is not text.
    marker: Option<&'static str>,
    spelling: Spelling,
    /// The first field whose two readings differ.
    example: Option<String>,
    years: ShortYears,
}

/// How a column of text is written.
#[derive(Clone, Default)]
struct Spelling {
    /// It has two capitals such as `DE`, among which `NA` is Namibia or North America.
    has_codes: bool,
    /// It has small letters, so a name would be `Null` and not `NULL`.
    has_lowercase: bool,
}

/// What the dates with years of two digits have shown.
#[derive(Clone, Default)]
struct ShortYears {
    example: Option<String>,
    /// One of them can only end with its year.
    are_last: bool,
    unclear_century: Option<String>,
}

impl ShortYears {
    fn observe(&mut self, date: &[u8]) {
        let Some(year) = ShortYear::of(date) else { return };
        self.example.get_or_insert_with(|| shown(&Value::Word(date)));
        self.are_last |= !year.may_be_first;
        if year.has_unclear_century {
            self.unclear_century.get_or_insert_with(|| shown(&Value::Word(date)));
        }
    }

    fn check(&self, name: &str) -> Result<(), Explanation> {
        let problem = match (&self.unclear_century, &self.example) {
            (Some(date), _) => format!("`{date}`, whose century is unclear"),
            (None, Some(date)) if !self.are_last => {
                format!("`{date}`, and no row shows which number is the year")
            }
            _ => return Ok(()),
        };
        Err(choose_date_order(&format!("the column `{name}` has {problem}"))
            .with_hint(
                "both read 00 to 68 at the end as 2000 to 2068; or keep the column as text with `types`",
            )
            .mentions("types", None))
    }
}

#[derive(Clone, Copy)]
enum Conversion {
    Chosen(ColumnType),
    Inferred(Readings),
    /// Text, in which these words are null.
    Text([Option<&'static str>; 2]),
}

/// The types of the columns of some files, by name.
pub struct CsvTypes {
    chosen: BTreeMap<String, ColumnType>,
    decimal: Option<u8>,
    null: Option<String>,
    fields: RecordFields,
    columns: Mutex<BTreeMap<String, Column>>,
}

impl CsvTypes {
    /// `decimal` is the decimal mark, and `null` a text that is null in every column.
    pub fn new(
        chosen: BTreeMap<String, ColumnType>,
        decimal: Option<u8>,
        null: Option<String>,
        fields: RecordFields,
    ) -> Self {
        Self { chosen, decimal, null, fields, columns: Mutex::new(BTreeMap::new()) }
    }

    /// Adds rows to the survey. Returns the index and the problem of the first one that has too few or too many fields.
    ///
    /// # Errors
    /// The batch does not fit the header, or has a header with another order of the columns.
    pub fn survey(
        &self,
        header: &Header,
        batch: &RecordBatch,
    ) -> Result<Option<(usize, Explanation)>, Explanation> {
        let rows = Rows::new(header, batch)?;
        let mut first_problem = None;
        let mut whole = Vec::with_capacity(batch.num_rows());
        for row in (0..batch.num_rows()).filter(|row| !rows.is_empty(*row)) {
            if rows.repeats_header(row) {
                continue;
            }
            rows.check_order(row)?;
            match rows.check(row) {
                Ok(()) => whole.push(row),
                Err(problem) => first_problem = first_problem.or(Some((row, problem))),
            }
        }
        let mut scratch = [Vec::new(), Vec::new()];
        for (name, fields) in header.names.iter().zip(&rows.columns) {
            let mut column = self.column(name);
            for row in whole.iter().filter(|row| fields.is_valid(**row)) {
                if column.readings == 0 {
                    break;
                }
                self.observe(&mut column, fields.value(*row).trim_ascii(), &mut scratch);
            }
            let is_code =
                |field: &str| matches!(field.as_bytes(), [b'A'..=b'Z', b'A'..=b'Z']) && field != "NA";
            if column.readings == 0 {
                let texts =
                    || whole.iter().filter(|row| fields.is_valid(**row)).map(|row| fields.value(*row));
                let found = &mut column.spelling;
                found.has_codes = found.has_codes || texts().any(|field| is_code(field.trim_ascii_start()));
                found.has_lowercase = found.has_lowercase
                    || texts().any(|field| field.bytes().any(|byte| byte.is_ascii_lowercase()));
            }
            self.columns.lock().insert(name.clone(), column);
        }
        Ok(first_problem)
    }

    fn column(&self, name: &str) -> Column {
        self.columns.lock().get(name).cloned().unwrap_or_else(|| {
            let number =
                self.decimal.map_or(NUMBER, |mark| if mark == b',' { DECIMAL_COMMA } else { DECIMAL_POINT });
            let date = match self.fields.date_order {
                Some(DateOrder::DayFirst) => DAY_FIRST,
                Some(DateOrder::MonthFirst) => MONTH_FIRST,
                None => DATE,
            };
            let is_chosen = self.chosen_type(name).is_some();
            let readings = if is_chosen { 0 } else { number | date | BOOLEAN };
            Column { readings, has_values: is_chosen, ..Column::default() }
        })
    }

    fn chosen_type(&self, name: &str) -> Option<ColumnType> {
        self.chosen.get(name).or_else(|| self.chosen.get(OTHER_COLUMNS)).copied()
    }

    #[inline]
    fn observe(&self, column: &mut Column, field: &str, scratch: &mut [Vec<u8>; 2]) {
        let text = field.as_bytes();
        column.has_text |= !text.is_empty();
        if self.is_null(field) {
            return;
        }
        if cells::is_plain_integer(text) {
            column.readings &= NUMBER;
        } else if is_missing(field) {
            column.marker = column.marker.or_else(|| MARKERS.into_iter().find(|marker| *marker == field));
            return;
        } else if column.readings & DATE != 0 && Moment::parse(text).is_some() {
            column.readings &= DATE;
        } else {
            for pair in [[DECIMAL_POINT, DECIMAL_COMMA], [DAY_FIRST, MONTH_FIRST], [BOOLEAN, 0]] {
                for (reading, out) in pair.into_iter().zip(scratch.iter_mut()) {
                    out.clear();
                    if column.readings & reading != 0 && self.read(reading, text, out).is_none() {
                        column.readings &= !reading;
                        out.clear();
                    }
                }
                if column.example.is_none() && scratch[0] != scratch[1] {
                    column.example = Some(shown(&Value::Word(text)));
                }
            }
            if column.readings & DATE != 0 && self.fields.date_order.is_none() {
                column.years.observe(text);
            }
        }
        column.has_values = true;
    }

    #[inline]
    fn is_null(&self, field: &str) -> bool {
        self.null.as_deref() == Some(field)
    }

    #[inline]
    fn read(&self, reading: Readings, text: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let is_chosen = self.fields.date_order.is_some();
        match reading {
            DECIMAL_POINT => cells::number(text, b'.', out),
            DECIMAL_COMMA => cells::number(text, b',', out),
            DAY_FIRST => cells::date(text, DateOrder::DayFirst, is_chosen, out),
            MONTH_FIRST => cells::date(text, DateOrder::MonthFirst, is_chosen, out),
            _ => cells::boolean(text, out),
        }
    }

    /// Checks that the survey has decided the type of each column.
    ///
    /// # Errors
    /// A column is ambiguous.
    pub fn check(&self, header: &Header) -> Result<(), Explanation> {
        self.conversions(header).map(drop)
    }

    /// Returns the indexes of the columns that become fields, and their conversions.
    fn conversions(&self, header: &Header) -> Result<Vec<(usize, Conversion)>, Explanation> {
        let columns: Vec<Column> = header.names.iter().map(|name| self.column(name)).collect();
        let decided = columns.iter().filter(|column| column.has_values && column.readings.is_power_of_two());
        let decided = decided.fold(0, |all, column| all | column.readings);
        // The columns that are not text show how the file marks missing values.
        let mut typed = columns.iter().filter(|column| column.has_values && column.readings != 0);
        let marker = typed.find_map(|column| column.marker);
        let mut conversions = Vec::new();
        for (index, (name, column)) in header.names.iter().zip(&columns).enumerate() {
            let conversion = match self.chosen_type(name) {
                Some(chosen) => Conversion::Chosen(chosen),
                None if !column.has_text && header.is_named.get(index) == Some(&false) => continue,
                None if column.readings == 0 => Conversion::Text([
                    marker.filter(|marker| *marker != "NA" || !column.spelling.has_codes),
                    column.spelling.has_lowercase.then_some("NULL"),
                ]),
                None => Conversion::Inferred(self.decide(name, column, decided, &header.separator)?),
            };
            conversions.push((index, conversion));
        }
        Ok(conversions)
    }

    /// Chooses one of the readings of a column. `decided` has those of the columns that allow only one.
    fn decide(
        &self,
        name: &str,
        column: &Column,
        decided: Readings,
        separator: &str,
    ) -> Result<Readings, Explanation> {
        let readings = column.readings;
        column.years.check(name)?;
        let Some(example) = &column.example else { return Ok(1 << readings.trailing_zeros()) };
        let by_others = readings & decided;
        let start = format!("the column `{name}` has `{example}`");
        match readings {
            DATE if by_others.is_power_of_two() => Ok(by_others),
            DATE => Err(choose_date_order(&format!("{start}, and no row shows whether the day comes first"))),
            // Those who write decimal commas separate fields with semicolons, so there a point may group thousands.
            NUMBER if separator != ";" && !example.contains(',') && by_others != DECIMAL_COMMA => {
                Ok(DECIMAL_POINT)
            }
            NUMBER if by_others.is_power_of_two() => Ok(by_others),
            NUMBER => {
                Err(choose_decimal(&format!("{start}, and no row shows which mark is the decimal one")))
            }
            DECIMAL_COMMA if separator == "," && self.decimal.is_none() => {
                Err(choose_decimal(&format!("{start}, which can be a number with a decimal comma, or text")))
            }
            _ => Ok(readings),
        }
    }

    /// Returns a record for each row that is not empty, and not a header. The file has `rows_before` rows before these.
    ///
    /// # Errors
    /// Those of [`CsvTypes::check`] and [`CsvTypes::survey`].
    pub fn encode(
        &self,
        header: &Header,
        batch: &RecordBatch,
        rows_before: u64,
    ) -> Result<Records, Explanation> {
        let rows = Rows::new(header, batch)?;
        let mut columns = Vec::new();
        let mut bytes = batch.num_rows();
        for (index, conversion) in self.conversions(header)? {
            let mut prefix = vec![if columns.is_empty() { b'{' } else { b',' }];
            spelling::text(&mut prefix, &header.names[index]);
            prefix.push(b':');
            let offsets = rows.columns[index].value_offsets();
            bytes +=
                (prefix.len() + 3) * batch.num_rows() + (offsets[batch.num_rows()] - offsets[0]) as usize;
            columns.push((index, prefix, conversion));
        }
        // A list of words may well contain the word above it.
        let is_word_list =
            matches!(columns[..], [(_, _, Conversion::Text(_) | Conversion::Chosen(ColumnType::Text))]);
        let is_data = |row: &usize| !rows.is_empty(*row) && (is_word_list || !rows.repeats_header(*row));
        let mut records = RecordsBuilder::new(&self.fields, bytes);
        for row in (0..batch.num_rows()).filter(is_data) {
            let out = &mut records.out;
            let written = rows.check(row).and_then(|()| {
                for (index, prefix, conversion) in &columns {
                    out.extend_from_slice(prefix);
                    let field = rows.field(*index, row);
                    let field = if header.is_spaced { field.trim_ascii_start() } else { field };
                    self.write(*conversion, field, out)
                        .ok_or_else(|| unfit(&header.names[*index], *conversion, field))?;
                }
                out.push(b'}');
                Ok(())
            });
            let number = rows_before + row as u64 + 1;
            match written {
                Ok(()) => records.end_row(number, None),
                Err(problem) => {
                    records.restart_row();
                    drop(serde_json::to_writer(&mut records.out, &rows.fields(row)));
                    records.end_bad_row(number, problem);
                }
            }
        }
        Ok(records.finish())
    }

    #[inline]
    fn write(&self, conversion: Conversion, field: &str, out: &mut Vec<u8>) -> Option<()> {
        let trimmed = field.trim_ascii();
        let text = trimmed.as_bytes();
        match conversion {
            _ if self.is_null(trimmed) => out.extend_from_slice(b"null"),
            Conversion::Inferred(DECIMAL_POINT | DECIMAL_COMMA) if cells::is_plain_integer(text) => {
                out.extend_from_slice(text);
            }
            Conversion::Text(markers) if field.is_empty() || markers.contains(&Some(field)) => {
                out.extend_from_slice(b"null")
            }
            Conversion::Text(_) | Conversion::Chosen(ColumnType::Text) => spelling::text(out, field),
            _ if is_missing(trimmed) => out.extend_from_slice(b"null"),
            Conversion::Inferred(reading) => self.read(reading, text, out)?,
            Conversion::Chosen(ColumnType::Json) => {
                let mut compact = String::new();
                compact_json(text, &mut compact).ok()?;
                out.extend_from_slice(compact.as_bytes());
            }
            Conversion::Chosen(ColumnType::Int) => {
                let number = self.chosen_number(text)?;
                out.extend_from_slice(numbers::integer::<i128>(&number)?.to_string().as_bytes());
            }
            Conversion::Chosen(ColumnType::Float) => {
                let number = self.chosen_number(text).unwrap_or_else(|| text.to_vec());
                spelling::double(out, str::from_utf8(&number).ok()?.parse().ok()?);
            }
        }
        Some(())
    }

    /// Returns the JSON number in a column whose type is chosen. It may have leading zeros.
    fn chosen_number(&self, text: &[u8]) -> Option<Vec<u8>> {
        let mut number = Vec::new();
        match self.decimal.and_then(|mark| cells::number(text, mark, &mut number)) {
            Some(()) => Some(number),
            None => numbers::number_in(text).map(Vec::from),
        }
    }
}

fn choose_decimal(message: &str) -> Explanation {
    message
        .with_hint("choose `decimal=\".\"` or `decimal=\",\"`, or keep the column as text with `types`")
        .mentions("decimal", None)
        .mentions("types", None)
}

fn unfit(name: &str, conversion: Conversion, field: &str) -> Explanation {
    let problem = match conversion {
        Conversion::Chosen(ColumnType::Int) => "which is not an integer",
        Conversion::Chosen(ColumnType::Float) => "which is not a number",
        Conversion::Chosen(_) => "which is not JSON",
        _ => "but did not when the file was first read",
    };
    format!("the column `{name}` has `{}`, {problem}", shown(&Value::Word(field.as_bytes()))).into()
}
