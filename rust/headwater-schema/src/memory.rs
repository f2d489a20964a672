//! Estimates the memory of a parsed text before it is parsed.
//!
//! A limit on the length is not enough: `{"":{"":…}}` takes 130 times its length as a tree, and a description only
//! once. `amplification.rs` in the tests of `headwater-arrow` checks the real allocations.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

/// Returns about how many bytes `json` takes as a `serde_json::Value`. It need not be valid.
pub fn json_memory(json: &[u8]) -> usize {
    let mut total = json.len();
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => {
                total += 8;
                is_in_string = !is_in_string;
            }
            b'\\' => _ = bytes.next(),
            _ if is_in_string => {}
            // The first node of a map has room for eleven members, and a new list for four items.
            b'{' => total += 512,
            b'[' => total += 128,
            b':' | b',' => total += 64,
            _ => {}
        }
    }
    total
}

/// Returns about how many bytes a `.proto` file, or its descriptor in base64, takes while it is compiled.
pub(crate) fn protobuf_memory(text: &[u8]) -> usize {
    if let Ok(descriptor) = BASE64_STANDARD.decode(text.trim_ascii()) {
        // Each short part has a small length, and an empty one has a zero.
        let weight = |byte: &u8| match byte {
            0 => 1536,
            1..32 => 384,
            _ => 32,
        };
        return descriptor.iter().map(weight).sum();
    }
    let weight = |byte: &u8| match byte {
        b';' | b'{' | b'=' | b'<' => 1024,
        b',' => 512,
        b'.' | b':' => 128,
        _ => 16,
    };
    let of_line = |line: &[u8]| {
        let is_comment = line.starts_with(b"//") && !line.windows(2).any(|pair| pair == b"*/");
        if is_comment { 64 + line.len() } else { line.iter().map(weight).sum() }
    };
    text.len() + text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).map(of_line).sum::<usize>()
}
