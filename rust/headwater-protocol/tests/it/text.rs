//! `Str`, the text in messages.

use std::cmp::Ordering;
use std::collections::HashMap;

use bytes::Bytes;
use headwater_protocol::{DecodeError, Str};

#[test]
fn hashes_and_compares_like_text() {
    let map = HashMap::from([(Str::from("a"), 1), (Str::from(String::from("b")), 2)]);
    assert_eq!((map.get("a"), map.get("b"), map.get("c")), (Some(&1), Some(&2), None));
    assert_eq!(Str::from("a").cmp(&Str::from_static("b")), Ordering::Less);
    assert_eq!(Str::from("ä"), "ä");
}

#[test]
fn rejects_invalid_utf8() {
    assert_eq!(Str::try_from(Bytes::from_static(b"\xff")), Err(DecodeError::Utf8));
}

#[test]
fn detached_text_does_not_keep_its_frame() {
    let frame = Bytes::from(vec![b'x'; 100]);
    let text = Str::try_from(frame.slice(1..4)).unwrap();
    let own = text.detach();
    assert_eq!(text, own);
    drop(text);
    assert!(frame.is_unique());
}
