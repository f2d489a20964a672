//! The queue of deadlines.

use headwater_coordinator::TimerQueue;

#[test]
fn scheduling_replaces_the_previous_deadline() {
    let mut timers = TimerQueue::default();
    timers.schedule("a", 10);
    timers.schedule("b", 20);
    timers.schedule("a", 30);
    assert_eq!(timers.len(), 2);
    assert_eq!(timers.pop_due(19), None);
    assert_eq!(timers.pop_due(20), Some("b"));
    assert_eq!(timers.pop_due(29), None);
    assert_eq!(timers.next_deadline(), Some(30));
    timers.shift(-5);
    assert_eq!((timers.next_deadline(), timers.deadline(&"a")), (Some(25), Some(25)));
    assert!(timers.cancel(&"a"));
    assert!(!timers.cancel(&"a"));
    assert!(timers.is_empty());
    assert_eq!(timers.next_deadline(), None);
}
