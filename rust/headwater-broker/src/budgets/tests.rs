//! Tests of the rule for sharing, and of the ledger.

use futures_util::FutureExt;

use super::*;

#[test]
fn each_user_gets_three_quarters_of_what_the_others_leave() {
    let budget = Budget::new("test", 32, "");
    let all = |user| Vec::from_iter(std::iter::from_fn(|| budget.share(user).try_take(1)));
    let leases = ["a", "b", "c", "d", "e"].map(all);
    assert_eq!(leases.each_ref().map(Vec::len), [24, 6, 1, 1, 0]);
    drop(leases);
    assert_eq!(budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn users_take_turns_and_cancelled_waits_hold_nothing() {
    let budget = Budget::new("test", 1, "");
    let greedy = budget.share("greedy");
    let modest = budget.share("modest");
    let first = greedy.take(1).await;
    let mut waiting = Vec::from_iter([&greedy, &greedy, &modest].map(|share| share.take(1).boxed()));
    assert!(waiting.iter_mut().all(|one| one.now_or_never().is_none()));
    drop(first);
    drop(waiting.pop().unwrap().now_or_never().expect("the other user is next"));
    assert_eq!(greedy.held(), 1);
    drop(waiting);
    assert_eq!(budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn small_requests_pass_a_large_one_that_waits() {
    let share = Budget::new("test", 100, "").share("a");
    let first = share.take(50).await;
    let mut huge = share.take(1000).boxed();
    assert!((&mut huge).now_or_never().is_none());
    assert!(share.try_take(10).is_some());
    drop(first);
    assert_eq!(huge.await.amount(), 75);
}

#[tokio::test(start_paused = true)]
async fn unread_responses_only_stop_their_own_user() {
    let budgets = Budgets::of_clients(&BrokerConfig::new("/nowhere"));
    let [stalled, sibling, other] = ["a", "a", "b"].map(|name| Usage::new(budgets.user(name)));
    stalled.add(300 << 20).unwrap();
    assert!(!stalled.has_room(true) && sibling.has_room(true));
    assert!(sibling.room().await.is_err() && sibling.add(1 << 20).is_err());
    other.add(10 << 20).unwrap();
    assert!(other.has_room(false));
    stalled.remove(300 << 20);
    sibling.room().await.unwrap();
}

#[test]
fn the_ledger_follows_the_measured_state() {
    let budget = Budget::new("test", 6400, "");
    let mut ledger = Ledger::new(&budget);
    let user = budget.share("a");
    ledger.pay("g", Some(&user), 4000).unwrap();
    assert!(ledger.pay("g", None, 1000).is_err());
    assert!(ledger.recount(Vec::new()), "the state may still be on its way");
    assert!(!ledger.recount(vec![("g".into(), 50), ("loaded".into(), 9000)]));
    assert_eq!((user.held(), budget.used()), (50, 9050));
    ledger.pay("h", Some(&user), 50).expect("each user has a minimum");
    assert!(ledger.pay("h", Some(&user), 1).is_err());
    drop(ledger);
    assert_eq!(budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn guesses_do_not_delay_other_addresses_or_names() {
    let logins = headwater_security::budget::Logins::new(Budget::new("passwords", 1, ""));
    let order = std::cell::RefCell::new(Vec::new());
    let guesses = (0..50).flat_map(|number| [("far", format!("user{number}")), ("near", "admin".to_owned())]);
    let checks = guesses.chain([("near", "alice".to_owned())]).map(|(address, name)| {
        let logins = &logins;
        let order = &order;
        async move {
            let _turn = logins.turn(address, &name).await;
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            order.borrow_mut().push(name);
        }
    });
    futures_util::future::join_all(checks).await;
    assert!(order.into_inner()[..8].iter().any(|name| name == "alice"));
}

#[tokio::test(start_paused = true)]
async fn a_user_runs_few_lookups_and_leaves_one_for_others() {
    let budgets = Budgets::of_clients(&BrokerConfig::new("/nowhere"));
    let users = ["a", "b"].map(|name| budgets.user(name));
    let leases = users.each_ref().map(|user| Vec::from_iter(std::iter::from_fn(|| user.lookups.try_take(1))));
    assert_eq!(leases.each_ref().map(Vec::len), [3, 1]);
}
