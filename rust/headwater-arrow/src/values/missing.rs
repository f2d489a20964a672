//! The words that programs write into CSV in place of a missing value.

/// From R, pandas, Python, spreadsheets and databases.
const WORDS: [&str; 10] = ["", "NA", "N/A", "#N/A", "<NA>", "NULL", "None", "NaN", "NaT", r"\N"];

/// Returns whether a field means null, in a column that is not text. As text, `NA` may be Namibia.
pub(crate) fn is_missing(text: &str) -> bool {
    WORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
}
