//! Kafka's rules for topic names.

use crate::error::TopicError;
use crate::image::TopicsImage;

/// Maximum length of a topic name in characters: with a partition's suffix it must fit into a file name.
const TOPIC_NAME_LENGTH_MAX: usize = 249;

/// Kafka's own metadata topic. This controller does not use it, but the name is reserved to avoid confusion.
const RESERVED: &str = "__cluster_metadata";

/// Checks the characters and the length of a topic name.
///
/// # Errors
/// [`TopicError::InvalidName`] with the reason.
pub fn check(name: &str) -> Result<(), TopicError> {
    let problem = match name {
        "" => "a topic name must not be empty".to_owned(),
        "." | ".." => format!("`{name}` cannot be a topic name"),
        _ if name.len() > TOPIC_NAME_LENGTH_MAX => {
            format!("a topic name of {} characters is longer than {TOPIC_NAME_LENGTH_MAX}", name.len())
        }
        _ => match name.chars().find(|character| !is_legal(*character)) {
            Some(character) => {
                format!(
                    "topic name `{name}` contains the invalid character {character:?}; \
                     only letters, digits, `.`, `_` and `-` are allowed"
                )
            }
            None => return Ok(()),
        },
    };
    Err(TopicError::InvalidName(problem))
}

/// Checks that the name is not reserved for an internal topic.
pub(crate) fn check_reserved(name: &str) -> Result<(), TopicError> {
    if name == RESERVED {
        return Err(TopicError::InvalidRequest(format!(
            "the topic `{name}` is internal and cannot be created"
        )));
    }
    Ok(())
}

/// Checks that no existing or internal topic has a name that differs only in case.
pub(crate) fn check_case(topics: &TopicsImage, name: &str) -> Result<(), TopicError> {
    let internal = super::topics::COORDINATOR_TOPICS.into_iter().chain(["_schemas"]);
    let mut names = topics.iter().map(|topic| -> &str { &topic.name }).chain(internal);
    match names.find(|other| *other != name && other.eq_ignore_ascii_case(name)) {
        Some(other) => Err(TopicError::InvalidName(format!(
            "topic name `{name}` collides with topic `{other}`: the file system of the broker ignores case, so both would \
             have the same folder"
        ))),
        None => Ok(()),
    }
}

/// Checks that no existing topic has a name with the same metric name.
pub(crate) fn check_collision(topics: &TopicsImage, name: &str) -> Result<(), TopicError> {
    match topics.colliding(name) {
        Some(other) => Err(TopicError::InvalidName(format!(
            "topic name `{name}` collides with topic `{other}`: `.` and `_` are the same in metric names"
        ))),
        None => Ok(()),
    }
}

fn is_legal(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_rules() {
        let longest = "x".repeat(249);
        for name in ["a", "A-1_b.c", "...", "__consumer_offsets", longest.as_str()] {
            assert_eq!(check(name), Ok(()), "{name}");
        }
        let too_long = "x".repeat(250);
        for name in ["", ".", "..", "a b", "a/b", "ä", "a\0", too_long.as_str()] {
            assert!(matches!(check(name), Err(TopicError::InvalidName(_))), "{name}");
        }
    }
}
