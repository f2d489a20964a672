//! Formats output as text tables or JSON.

use std::fmt::Write as _;

pub(crate) use headwater_client::counted;
use headwater_error::printable;

/// A text table with a header and aligned columns.
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(header: &[&str]) -> Self {
        Self { rows: vec![header.iter().map(|&cell| cell.to_owned()).collect()] }
    }

    pub(crate) fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.map(|cell| printable(&cell, &[])).into());
    }

    pub(crate) fn render(&self) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let mut text = String::new();
        for row in &self.rows {
            let mut line = String::new();
            for (cell, &width) in row.iter().zip(&widths) {
                let _ = write!(line, "{cell:width$}  ");
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Formats an optional value as a cell.
pub(crate) fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats text that may be empty as a cell.
pub(crate) fn text_or_dash(value: &str) -> String {
    if value.is_empty() { "-".to_owned() } else { value.to_owned() }
}

/// Formats a list of numbers as a cell.
pub(crate) fn comma_separated(numbers: &[i32]) -> String {
    if numbers.is_empty() {
        return "-".to_owned();
    }
    numbers.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

/// Formats a value as indented JSON with a newline at the end.
pub(crate) fn json<T: serde::Serialize + ?Sized>(value: &T) -> String {
    // Fails only for maps whose keys are not strings, and there are none here.
    let mut text = serde_json::to_string_pretty(value).unwrap_or_default();
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_without_trailing_blanks() {
        let mut table = Table::new(&["TOPIC", "ID"]);
        table.row(["flüge".to_owned(), String::new()]);
        table.row(["a-long-name".to_owned(), "7".to_owned()]);
        assert_eq!(table.render(), "TOPIC        ID\nflüge\na-long-name  7\n");
    }

    #[test]
    fn control_characters_are_escaped() {
        let mut table = Table::new(&["GROUP"]);
        table.row(["\u{1b}]0;title\u{7}\n\u{9b}2J".to_owned()]);
        assert_eq!(table.render(), "GROUP\n\\u001b]0;title\\u0007\\n\\u009b2J\n");
    }

    #[test]
    fn nouns_follow_their_count() {
        let counts = [counted(0, "record"), counted(1_u64, "partition"), counted(2_usize, "batch")];
        assert_eq!(counts, ["0 records", "1 partition", "2 batches"]);
    }

    #[test]
    fn missing_values_are_dashes() {
        assert_eq!((or_dash::<i32>(None), or_dash(Some(3))), ("-".to_owned(), "3".to_owned()));
        assert_eq!((comma_separated(&[]), comma_separated(&[1, 2])), ("-".to_owned(), "1,2".to_owned()));
    }
}
