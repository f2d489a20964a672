//! Pauses between retries.

use std::time::Duration;

use headwater_env::time::Backoff;

#[test]
fn pauses_double_up_to_the_limit() {
    let millis = Duration::from_millis;
    let mut backoff = Backoff::new(millis(20), millis(100));
    assert_eq!([(); 5].map(|()| backoff.next_pause()), [20, 40, 80, 100, 100].map(millis));
    assert!(backoff.is_at_max());
    backoff.reset();
    assert_eq!(backoff.next_pause(), millis(20));
    let mut constant = Backoff::new(millis(20), millis(5));
    assert_eq!([(); 2].map(|()| constant.next_pause()), [millis(20); 2]);
}
