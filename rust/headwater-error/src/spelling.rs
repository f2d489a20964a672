//! Finds the name that a misspelled one stands for.

/// Clients choose names, and the time to compare two grows with the product of their lengths.
const COMPARED_CHARS_MAX: usize = 200;

/// Returns the `known` name that is most similar to `name`, if at most a quarter of its letters are mistyped.
///
/// Case and separators do not count, and two swapped letters are one mistake.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let given = letters(name);
    let mistakes = |candidate: &'a str| {
        let expected = letters(candidate);
        let count = strsim::osa_distance(&given, &expected);
        (count <= expected.chars().count() / 4).then_some((count, candidate))
    };
    known.into_iter().filter_map(mistakes).min().map(|(_, candidate)| candidate)
}

fn letters(name: &str) -> String {
    let letters = name.chars().filter(|char| char.is_alphanumeric());
    letters.flat_map(char::to_lowercase).take(COMPARED_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        let known = ["retention.bytes", "retention.ms", "updated_at", "city", "id"];
        for (name, expected) in [
            ("retention", Some("retention.ms")),
            ("RETENTION_BYTSE", Some("retention.bytes")),
            ("ctiy", Some("city")),
            ("ID", Some("id")),
            ("ip", None),
            ("created_at", None),
            ("", None),
        ] {
            assert_eq!(nearest(name, known), expected, "{name}");
        }
    }
}
