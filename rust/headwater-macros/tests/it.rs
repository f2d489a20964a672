//! A boxed function behaves like an `async fn`.

use std::sync::Arc;

use headwater_macros::boxed;

struct Locked {
    value: u8,
    _lock: Arc<()>,
}

impl Locked {
    #[boxed]
    async fn sum(self, other: Locked, _unused: Locked) -> u8 {
        self.value + other.value
    }
}

#[test]
fn the_future_owns_the_arguments_and_fields_that_it_does_not_use() {
    let lock = Arc::new(());
    let locked = || Locked { value: 1, _lock: Arc::clone(&lock) };
    let future = locked().sum(locked(), locked());
    assert_eq!(Arc::strong_count(&lock), 4);
    drop(future);
    assert_eq!(Arc::strong_count(&lock), 1);
}
