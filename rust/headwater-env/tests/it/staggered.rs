//! Attempts with several peers, of which some are silent.

use std::future::{pending, ready};
use std::time::Duration;

use headwater_env::net::first_success;
use tokio::time::Instant;

const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
enum Peer {
    Silent,
    Refuses(&'static str),
    Answers(u32),
}

async fn attempt(peer: Peer) -> Result<u32, &'static str> {
    match peer {
        Peer::Silent => pending().await,
        Peer::Refuses(error) => ready(Err(error)).await,
        Peer::Answers(value) => ready(Ok(value)).await,
    }
}

/// Returns the result, and the elapsed time in multiples of the delay between attempts.
async fn first(peers: &[Peer]) -> (Result<u32, &'static str>, u128) {
    let began = Instant::now();
    let result = first_success(peers.iter().copied(), ATTEMPT_DELAY, "no peers", attempt).await;
    (result, began.elapsed().as_millis() / ATTEMPT_DELAY.as_millis())
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_delays_the_next_one_only_briefly() {
    use Peer::{Answers, Refuses, Silent};
    assert_eq!(first(&[Answers(1), Answers(2)]).await, (Ok(1), 0));
    assert_eq!(first(&[Silent, Silent, Answers(3), Answers(4)]).await, (Ok(3), 2));
    assert_eq!(first(&[Refuses("a"), Silent, Refuses("b"), Answers(5)]).await, (Ok(5), 1));
    assert_eq!(first(&[Refuses("a"), Refuses("b")]).await, (Err("b"), 0));
    assert_eq!(first(&[]).await, (Err("no peers"), 0));
}
