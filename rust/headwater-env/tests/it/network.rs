//! The network between simulated machines: latency, cut links and broken connections.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_env::net::{Connection, Frame, Listener, MemoryConnection};
use headwater_env::sim::{self, CONNECT_TIME_MAX, SimEnv};
use headwater_env::sync::Mutex;
use tokio::time::{sleep, timeout};

const PORT: u16 = 9092;

/// Longer than any latency, shorter than any other time limit.
pub(crate) const DELIVERY_TIME: Duration = Duration::from_secs(2);

pub(crate) fn frame(number: usize) -> Frame {
    vec![Bytes::from(number.to_be_bytes().to_vec())]
}

pub(crate) fn large_frame() -> Frame {
    vec![Bytes::from(vec![0; 100_000])]
}

pub(crate) async fn listen(env: &SimEnv) -> Listener {
    env.listen(&format!("0.0.0.0:{PORT}")).await.unwrap()
}

pub(crate) async fn connect(from: &SimEnv, to: &SimEnv) -> std::io::Result<MemoryConnection> {
    from.connect(&to.ip().to_string(), PORT).await.map(in_memory)
}

pub(crate) async fn accept(listener: &Listener) -> MemoryConnection {
    in_memory(listener.accept().await.unwrap().0)
}

fn in_memory(connection: Connection) -> MemoryConnection {
    match connection {
        Connection::Memory(connection) => connection,
        Connection::Tcp(_) => panic!("a socket in a simulation"),
    }
}

/// Two machines with a connection between them; the second one listens.
pub(crate) async fn connected(env: &SimEnv) -> (SimEnv, MemoryConnection, MemoryConnection) {
    let other = env.new_machine();
    let listener = listen(&other).await;
    let ours = connect(env, &other).await.unwrap();
    let theirs = accept(&listener).await;
    (other, ours, theirs)
}

#[test]
fn frames_arrive_delayed_and_in_order() {
    for seed in 0..20 {
        sim::run(seed, |env| async move {
            let (_other, mut ours, mut theirs) = connected(&env).await;
            let start = env.now();
            let sending = env.spawn("sends", async move {
                for number in 0..500 {
                    ours.send(frame(number)).await.unwrap();
                }
            });
            for number in 0..500 {
                assert_eq!(theirs.recv().await.unwrap(), Some(frame(number)));
            }
            assert!(env.now() > start, "nothing arrives at once");
            sending.await.unwrap();
            assert_eq!(theirs.recv().await.unwrap(), None, "the end comes after all frames");
            assert!(theirs.send(frame(0)).await.is_ok(), "sent before the other end can say that it is gone");
            sleep(DELIVERY_TIME).await;
            assert!(theirs.send(frame(0)).await.is_err());
        });
    }
}

#[test]
fn machines_have_addresses_and_ports() {
    sim::run(1, |env| async move {
        let other = env.new_machine();
        assert_eq!((env.ip().to_string(), other.ip().to_string()), ("10.0.0.1".into(), "10.0.0.2".into()));
        let refused = connect(&env, &other).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        assert_eq!(env.connect("10.0.0.9", PORT).await.unwrap_err().kind(), ErrorKind::HostUnreachable);
        assert_eq!(env.connect("broker", PORT).await.unwrap_err().kind(), ErrorKind::InvalidInput);

        let listener = other.listen("10.0.0.2:9092").await.unwrap();
        assert_eq!(listener.local_addr().unwrap(), "10.0.0.2:9092".parse().unwrap());
        assert_eq!(other.listen("0.0.0.0:9092").await.unwrap_err().kind(), ErrorKind::AddrInUse);
        assert_eq!(other.listen("10.0.0.1:9092").await.unwrap_err().kind(), ErrorKind::AddrNotAvailable);
        let chosen = other.listen("0.0.0.0:0").await.unwrap().local_addr().unwrap();
        assert!(chosen.port() != 0 && chosen.ip() == other.ip());

        let ours = env.connect("10.0.0.2", PORT).await.unwrap();
        let (theirs, peer) = listener.accept().await.unwrap();
        assert_eq!(theirs.peer_addr(), Some(peer));
        assert_eq!(ours.local_addr(), Some(peer));
        assert_eq!((ours.peer_addr(), peer.ip()), (theirs.local_addr(), env.ip()));
        drop(listener);
        assert_eq!(connect(&env, &other).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
        listen(&other).await;
    });
}

#[test]
fn data_is_delivered_after_a_cut_link_is_restored() {
    for seed in 0..10 {
        sim::run(seed, |env| async move {
            let (other, mut ours, mut theirs) = connected(&env).await;
            let network = env.network();
            network.cut(env.ip(), other.ip());
            for number in 0..3 {
                ours.send(frame(number)).await.unwrap();
            }
            theirs.send(frame(7)).await.unwrap();
            assert_eq!(ours.recv().await.unwrap(), Some(frame(7)), "the other direction is not cut");
            assert!(timeout(Duration::from_secs(3600), theirs.recv()).await.is_err());
            network.heal(other.ip(), env.ip());
            for number in 0..3 {
                assert_eq!(theirs.recv().await.unwrap(), Some(frame(number)));
            }
        });
    }
}

#[test]
fn without_acknowledgements_a_connection_stalls() {
    sim::run(1, |env| async move {
        let (other, mut ours, mut theirs) = connected(&env).await;
        env.network().cut(other.ip(), env.ip());
        for number in 0..100 {
            ours.send(frame(number)).await.unwrap();
        }
        let mut arrived = 0;
        while let Ok(received) = timeout(DELIVERY_TIME, theirs.recv()).await {
            assert_eq!(received.unwrap(), Some(frame(arrived)));
            arrived += 1;
        }
        assert!((1..100).contains(&arrived), "{arrived}");
        env.network().heal_all();
        for number in arrived..100 {
            assert_eq!(theirs.recv().await.unwrap(), Some(frame(number)));
        }
    });
}

#[test]
fn connecting_over_a_cut_link_waits_or_times_out() {
    sim::run(1, |env| async move {
        let other = env.new_machine();
        let _listener = listen(&other).await;
        for (from, to) in [(&env, &other), (&other, &env)] {
            env.network().cut(from.ip(), to.ip());
            let start = env.now();
            assert_eq!(connect(&env, &other).await.unwrap_err().kind(), ErrorKind::TimedOut);
            assert!(env.now() - start >= CONNECT_TIME_MAX);
            env.network().heal_all();
        }
        env.network().cut_both(env.ip(), other.ip());
        let from = env.clone();
        let to = other.clone();
        let connecting = env.spawn("connects", async move { connect(&from, &to).await });
        sleep(DELIVERY_TIME).await;
        assert!(!connecting.is_finished());
        env.network().heal_all();
        assert!(connecting.await.unwrap().is_ok());
    });
}

#[test]
fn both_ends_of_a_broken_connection_see_a_reset() {
    sim::run(1, |env| async move {
        let (other, mut ours, mut theirs) = connected(&env).await;
        let (third, mut unconcerned, mut its_peer) = connected(&env).await;
        let waiting = env.spawn("waits", async move { (ours.recv().await, ours) });
        sleep(DELIVERY_TIME).await;
        theirs.send(frame(1)).await.unwrap();
        env.network().break_connections(other.ip(), env.ip());
        let (received, mut ours) = waiting.await.unwrap();
        assert_eq!(received.unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(ours.send(frame(1)).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(theirs.recv().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        unconcerned.send(frame(1)).await.unwrap();
        assert_eq!(its_peer.recv().await.unwrap(), Some(frame(1)));
        env.network().break_connections(third.ip(), env.ip());
        assert!(unconcerned.recv().await.is_err());
    });
}

#[test]
fn a_sender_waits_for_a_slow_reader() {
    sim::run(1, |env| async move {
        let (_other, mut ours, mut theirs) = connected(&env).await;
        let sending = env.spawn("sends", async move {
            for _ in 0..1000 {
                ours.send(large_frame()).await.unwrap();
            }
        });
        sleep(Duration::from_secs(60)).await;
        assert!(!sending.is_finished(), "100 MB do not fit anywhere");
        for _ in 0..1000 {
            assert_eq!(theirs.recv().await.unwrap(), Some(large_frame()));
        }
        sending.await.unwrap();
    });
}

/// The events of a scenario: time, machine, description.
type History = Vec<(Duration, IpAddr, String)>;

/// Answers every frame with a random number.
async fn serve(env: SimEnv, note: impl Fn(&SimEnv, String) + Clone + Send + 'static) {
    // A second process on the same machine finds the port taken.
    let Ok(listener) = env.listen(&format!("0.0.0.0:{PORT}")).await else { return };
    while let Ok((connection, peer)) = listener.accept().await {
        let mut connection = in_memory(connection);
        let env_of_task = env.clone();
        let note = note.clone();
        env.spawn("serves", async move {
            while let Ok(Some(request)) = connection.recv().await {
                note(&env_of_task, format!("{request:?} of {peer}"));
                let answer = env_of_task.random_below(1000) as usize;
                if connection.send(frame(answer)).await.is_err() {
                    break;
                }
            }
            note(&env_of_task, format!("{peer} has gone"));
        });
    }
}

/// Sends requests to one machine after the other, forever.
async fn send_requests(env: SimEnv, servers: Vec<IpAddr>, note: impl Fn(&SimEnv, String)) {
    for number in 0..usize::MAX {
        let server = servers[number % servers.len()];
        let exchange = async {
            let mut connection = in_memory(env.connect(&server.to_string(), PORT).await?);
            for number in number..number + 5 {
                connection.send(frame(number)).await?;
            }
            connection.recv().await
        };
        let outcome = timeout(DELIVERY_TIME, exchange).await;
        note(&env, format!("{server}: {outcome:?}"));
        sleep(Duration::from_millis(env.random_below(20))).await;
    }
}

/// Runs three servers and two clients with random faults.
fn history(seed: u64) -> History {
    sim::run(seed, |env| async move {
        let history = Arc::new(Mutex::new(History::new()));
        let start = env.now();
        let notes = history.clone();
        let note = move |env: &SimEnv, what: String| {
            notes.lock().push((env.now() - start, env.ip(), what));
        };
        let mut servers: Vec<SimEnv> = (0..3).map(|_| env.new_machine()).collect();
        let addresses: Vec<IpAddr> = servers.iter().map(SimEnv::ip).collect();
        for server in &servers {
            server.spawn("server", serve(server.clone(), note.clone()));
        }
        for _ in 0..2 {
            let client = env.new_machine();
            client.spawn("client", send_requests(client.clone(), addresses.clone(), note.clone()));
        }
        for _ in 0..30 {
            sleep(Duration::from_millis(env.random_below(300))).await;
            let index = env.random_below(3) as usize;
            let peer = env.random_below(5) as usize;
            let peer = IpAddr::from([10, 0, 0, 2 + peer as u8]);
            let server = &servers[index];
            note(&env, format!("{index} {peer}"));
            match env.random_below(7) {
                0 => env.network().cut(server.ip(), peer),
                1 => env.network().heal_all(),
                2 => env.network().break_connections(server.ip(), peer),
                3 => server.pause(),
                4 => server.resume(),
                5 => servers[index] = server.kill().await,
                _ => servers[index] = server.power_cut().await,
            }
            if env.random_below(2) == 0 {
                let server = &servers[index];
                server.spawn("server", serve(server.clone(), note.clone()));
            }
        }
        std::mem::take(&mut *history.lock())
    })
}

mod long {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_history() {
        for seed in 0..12 {
            let first = history(seed);
            assert!(first.len() > 100, "{} events", first.len());
            assert_eq!(first, history(seed), "seed {seed}");
            assert_ne!(first, history(seed + 1));
        }
    }
}
