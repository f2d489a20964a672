//! Locks without poisoning.

use headwater_env::sync::{Mutex, RwLock};

#[test]
fn locks_are_usable_after_a_panic() {
    let mutex = Mutex::new(1);
    let shared = RwLock::new(2);
    let outcome = std::panic::catch_unwind(|| {
        let _guards = (mutex.lock(), shared.write());
        panic!("while both are held");
    });
    assert!(outcome.is_err());
    assert_eq!((*mutex.lock(), *shared.read()), (1, 2));
    let guards = (mutex.try_lock(), shared.try_write());
    assert!(guards.0.is_some() && guards.1.is_some());
    assert!(mutex.try_lock().is_none() && shared.try_write().is_none());
}
