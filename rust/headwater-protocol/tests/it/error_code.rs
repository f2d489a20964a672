//! The table of error codes.

use headwater_protocol::ErrorCode;

#[test]
fn codes_match_kafkas() {
    assert_eq!(ErrorCode::ALL.len(), 138);
    for (index, code) in ErrorCode::ALL.iter().enumerate() {
        assert_eq!(code.code(), index as i16 - 1);
        assert_eq!(ErrorCode::from_i16(code.code()), Some(*code));
        let name: String = code.name().split('_').map(capitalized).collect();
        assert_eq!(name, format!("{code:?}"));
    }
    assert_eq!(ErrorCode::from_i16(137), None);
    assert_eq!(ErrorCode::from_wire(-32768), ErrorCode::UnknownServerError);
    assert!(
        ErrorCode::NotLeaderOrFollower.is_retriable() && !ErrorCode::InvalidTopicException.is_retriable()
    );
}

fn capitalized(word: &str) -> String {
    format!("{}{}", &word[..1], word[1..].to_lowercase())
}
