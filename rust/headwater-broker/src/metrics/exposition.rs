//! Writes metrics in the text format of Prometheus.
//!
//! It differs from strict OpenMetrics in one point: the `HELP` and `TYPE` lines of a counter include the suffix
//! `_total`. Prometheus accepts that in both formats, and `promtool` requires it.

use std::fmt::{Arguments, Display, Write};

use headwater_env::Latencies;

/// The text of a scrape.
#[derive(Default)]
pub(crate) struct Exposition(String);

/// Formats a label as `name="value"`.
pub(crate) fn label(name: &str, value: &str) -> String {
    format!("{name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

impl Exposition {
    /// Adds a metric without labels.
    pub(crate) fn single(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, help, [("", value)]);
    }

    /// Adds a metric with a value for each list of labels. It is a counter if its name ends in `_total`, and otherwise
    /// a gauge.
    pub(crate) fn family(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
    ) {
        self.header(name, help, if name.ends_with("_total") { "counter" } else { "gauge" });
        for (labels, value) in samples {
            self.sample(name, labels.as_ref(), value);
        }
    }

    /// Adds a histogram for each list of labels.
    pub(crate) fn histograms<'a>(
        &mut self,
        name: &str,
        help: &str,
        histograms: impl IntoIterator<Item = (String, &'a Latencies)>,
    ) {
        self.header(name, help, "histogram");
        for (labels, latencies) in histograms {
            let comma = if labels.is_empty() { "" } else { "," };
            for (bound, count) in latencies.cumulative() {
                let bound = bound.as_secs_f64();
                self.line(format_args!("{name}_bucket{{{labels}{comma}le=\"{bound:?}\"}} {count}"));
            }
            let count = latencies.count();
            self.line(format_args!("{name}_bucket{{{labels}{comma}le=\"+Inf\"}} {count}"));
            self.sample(&format!("{name}_sum"), &labels, latencies.sum_micros() as f64 / 1e6);
            self.sample(&format!("{name}_count"), &labels, count);
        }
    }

    /// Appends the OpenMetrics text of a registry, which ends in `# EOF`, and returns the whole text.
    pub(crate) fn finish(mut self, registry: &str) -> String {
        for family in registry.split("# HELP ").skip(1) {
            let name = family.split(' ').next().unwrap_or_default();
            let suffix = if family.contains(" counter\n") { "_total" } else { "" };
            self.0 += "# HELP ";
            self.0 += &family.replacen(name, &format!("{name}{suffix}"), 2);
        }
        self.0
    }

    fn header(&mut self, name: &str, help: &str, kind: &str) {
        self.line(format_args!("# HELP {name} {help}.\n# TYPE {name} {kind}"));
    }

    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        match labels {
            "" => self.line(format_args!("{name} {value}")),
            _ => self.line(format_args!("{name}{{{labels}}} {value}")),
        }
    }

    fn line(&mut self, text: Arguments<'_>) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.0, "{text}");
    }
}
