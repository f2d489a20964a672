//! `produce` without `--json`: a line is a value, or a key, a separator and a value.

/// How to split a line into key and value.
#[derive(Debug, Clone, Default)]
pub(crate) struct LineFormat {
    /// Text between key and value; a line is split at its first occurrence.
    pub(crate) key_separator: Option<Vec<u8>>,
    /// A key or value with exactly these bytes becomes null.
    pub(crate) null: Option<Vec<u8>>,
}

/// Key and value of a line.
pub(crate) type KeyAndValue<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

impl LineFormat {
    /// Splits a line. Fails if the separator is missing.
    pub(crate) fn split<'a>(&self, line: &'a [u8]) -> Result<KeyAndValue<'a>, String> {
        let Some(separator) = &self.key_separator else {
            return Ok((None, self.unless_null(line)));
        };
        let index = line.windows(separator.len()).position(|window| window == separator.as_slice());
        let index = index.ok_or_else(|| {
            format!("missing key separator `{}`", String::from_utf8_lossy(separator).escape_default())
        })?;
        Ok((self.unless_null(&line[..index]), self.unless_null(&line[index + separator.len()..])))
    }

    fn unless_null<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        (self.null.as_deref() != Some(bytes)).then_some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_split_at_the_first_separator() {
        let format = LineFormat { key_separator: Some(b"::".to_vec()), null: None };
        assert_eq!(format.split(b"k::v::w"), Ok((Some(&b"k"[..]), Some(&b"v::w"[..]))));
        assert_eq!(format.split(b"::"), Ok((Some(&b""[..]), Some(&b""[..]))));
        assert!(format.split(b"k:v").is_err());
        assert!(format.split(b"").is_err());
    }

    #[test]
    fn null_must_match_the_whole_text() {
        let format = LineFormat { key_separator: Some(b"\t".to_vec()), null: Some(b"NULL".to_vec()) };
        assert_eq!(format.split(b"NULL\tNULL"), Ok((None, None)));
        assert_eq!(format.split(b"k\tNULL."), Ok((Some(&b"k"[..]), Some(&b"NULL."[..]))));
        assert_eq!(LineFormat::default().split(b"NULL"), Ok((None, Some(&b"NULL"[..]))));
    }
}
