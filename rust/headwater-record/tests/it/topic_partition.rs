//! The names of partitions' folders.

use headwater_record::TopicPartition;

#[test]
fn folder_names() {
    let flights = TopicPartition::new("my-flights", 12);
    assert_eq!(TopicPartition::from_folder_name(&flights.to_string()), Some(flights));
    for name in
        ["flights", "-1", "flights-", "flights-+1", "flights-01", "flights-99999999999", "flights-1-delete"]
    {
        assert_eq!(TopicPartition::from_folder_name(name), None, "{name}");
    }
}
