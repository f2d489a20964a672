//! The progress bar of all commands. It is drawn on stderr, and only in a terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// Creates a bar from a template of indicatif.
pub(crate) fn bar(template: &str, length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length).with_style(style)
}
