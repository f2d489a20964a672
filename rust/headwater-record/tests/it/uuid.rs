//! The text form of ids.

use headwater_record::Uuid;
use proptest::prelude::*;

#[test]
fn known_text() {
    // Kafka's own metadata topic id.
    let id: Uuid = "AAAAAAAAAAAAAAAAAAAAAQ".parse().unwrap();
    assert_eq!(id.as_bytes()[15], 1);
    let id = Uuid::from_bytes(*b"\x00\x11\x22\x33\x44\x55\x66\x77\x88\x99\xaa\xbb\xcc\xdd\xee\xff");
    assert_eq!(id.to_string(), "ABEiM0RVZneImaq7zN3u_w");
}

#[test]
fn invalid_text_is_rejected() {
    for text in
        ["", "AAAAAAAAAAAAAAAAAAAAAQ=", "AAAAAAAAAAAAAAAAAAAAA+", "AAAAAAAAAAAAAAAAAAAAAB", "ééééééééééé"]
    {
        assert!(text.parse::<Uuid>().is_err(), "{text}");
    }
}

#[test]
fn random_ids_never_look_like_options() {
    assert_eq!(Uuid::from_random([0xf8; 16]), None);
    assert!(Uuid::from_random([0; 16]).is_some_and(|id| !id.is_zero()));
}

proptest! {
    #[test]
    fn round_trip(bytes: [u8; 16]) {
        let id = Uuid::from_bytes(bytes);
        prop_assert_eq!(id.to_string().parse::<Uuid>().unwrap(), id);
    }
}
