//! Pausing, killing and power failures of simulated machines.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headwater_env::sim::{self, SimEnv};
use headwater_env::{Env, OpenMode, TaskError, ambient};
use tokio::time::{sleep, timeout};

use crate::network::{DELIVERY_TIME, accept, connect, connected, frame, large_frame, listen};

/// Counts seconds in a task.
fn clock(spawn: impl FnOnce(std::pin::Pin<Box<dyn Future<Output = ()> + Send>>)) -> Arc<AtomicU64> {
    let seconds = Arc::new(AtomicU64::new(0));
    let counter = seconds.clone();
    spawn(Box::pin(async move {
        loop {
            sleep(Duration::from_secs(1)).await;
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }));
    seconds
}

#[test]
fn timers_fire_after_a_pause() {
    for seed in 0..10 {
        sim::run(seed, |env| async move {
            let other = env.new_machine();
            let paused = clock(|task| drop(env.spawn("clock", task)));
            let running = clock(|task| drop(other.spawn("clock", task)));
            let late = env.clone();
            let limited = env.spawn("limited", async move {
                let outcome = timeout(Duration::from_secs(5), std::future::pending::<()>()).await;
                (outcome.is_err(), late.now())
            });
            sleep(Duration::from_millis(500)).await;
            env.pause();
            env.pause();
            sleep(Duration::from_secs(100)).await;
            assert_eq!((paused.load(Ordering::Relaxed), running.load(Ordering::Relaxed)), (0, 100));
            let work = env.blocking(|| ());
            assert!(timeout(DELIVERY_TIME, work).await.is_err(), "new tasks wait, too");
            let resumed = env.now();
            env.resume();
            let (has_timed_out, at) = limited.await.unwrap();
            assert!(has_timed_out && at == resumed, "the timeout expired during the pause");
            sleep(Duration::from_millis(10_500)).await;
            assert_eq!(paused.load(Ordering::Relaxed), 11);
        });
    }
}

#[test]
fn connections_of_a_paused_process_stay_open() {
    sim::run(1, |env| async move {
        let (other, mut ours, mut theirs) = connected(&env).await;
        let listener = listen(&env).await;
        other.spawn("answers", async move {
            while let Ok(Some(request)) = theirs.recv().await {
                theirs.send(request).await.unwrap();
            }
        });
        let serving = env.clone();
        env.spawn("accepts", async move {
            loop {
                let mut connection = accept(&listener).await;
                serving.spawn("greets", async move { connection.send(frame(1)).await });
            }
        });
        other.pause();
        env.pause();
        ours.send(frame(1)).await.unwrap();
        assert!(timeout(Duration::from_secs(600), ours.recv()).await.is_err());
        let filling = async {
            loop {
                ours.send(large_frame()).await.unwrap();
            }
        };
        assert!(timeout(DELIVERY_TIME, filling).await.is_err(), "the buffer is limited");
        let mut new = connect(&other, &env).await.expect("the system accepts");
        assert!(timeout(Duration::from_secs(600), new.recv()).await.is_err());
        env.resume();
        assert_eq!(new.recv().await.unwrap(), Some(frame(1)));
        other.resume();
        assert_eq!(ours.recv().await.unwrap(), Some(frame(1)));
        assert_eq!(ours.recv().await.unwrap(), Some(large_frame()));
    });
}

/// Tries to write a file and to spawn a task when it is dropped.
struct CleanUpOnDrop(SimEnv);

impl Drop for CleanUpOnDrop {
    fn drop(&mut self) {
        let env = self.0.clone();
        let write = move || env.disk().open(Path::new("cleaned-up"), OpenMode::Create).map(drop);
        assert!(write().is_err(), "the process has ended already");
        ambient::spawn("clean-up", async move { write().unwrap() });
    }
}

#[test]
fn a_killed_process_leaves_its_disk_and_ends_its_connections() {
    for seed in 0..10 {
        sim::run(seed, |env| async move {
            let (other, mut ours, mut theirs) = connected(&env).await;
            let listener = listen(&other).await;
            let mut held = connect(&env, &other).await.unwrap();
            let file = other.disk().open(Path::new("file"), OpenMode::Create).unwrap();
            file.write_all_at(b"not synced", 0).unwrap();
            let lock = other.disk().lock(Path::new("lock")).unwrap();
            let clean_up = CleanUpOnDrop(other.clone());
            let serving = other.spawn("serves", async move {
                let _clean_up = clean_up;
                theirs.send(frame(1)).await.unwrap();
                theirs.recv().await
            });
            sleep(DELIVERY_TIME).await;

            let start = env.now();
            let after = other.kill().await;
            assert_eq!(serving.await.unwrap_err(), TaskError::Cancelled { name: "serves" });
            assert_eq!(ours.recv().await.unwrap(), Some(frame(1)), "frames that were already sent arrive");
            assert_eq!(ours.recv().await.unwrap(), None);
            assert_eq!(held.recv().await.unwrap(), None, "connections that no task holds are closed, too");
            assert!(env.now() - start < DELIVERY_TIME);
            accept(&listener).await;
            assert!(listener.accept().await.is_err(), "the port was closed");

            assert_eq!((after.ip(), after.boot_id()), (other.ip(), other.boot_id()));
            assert!(file.write_all_at(b"x", 0).is_err() && other.listen("0.0.0.0:1").await.is_err());
            let mut content = [0; 10];
            let file = after.disk().open(Path::new("file"), OpenMode::Read).unwrap();
            assert_eq!(file.read_at(&mut content, 0).unwrap(), 10);
            assert_eq!(&content, b"not synced");
            drop(after.disk().lock(Path::new("lock")).unwrap());
            drop(lock);
            sleep(DELIVERY_TIME).await;
            assert!(!after.disk().exists(Path::new("cleaned-up")).unwrap());
            let _listener = listen(&after).await;
            connect(&env, &after).await.unwrap();
        });
    }
}

#[test]
fn peers_see_a_reset_only_after_a_machine_is_back() {
    for seed in 0..10 {
        sim::run(seed, |env| async move {
            let (other, mut ours, theirs) = connected(&env).await;
            let listener = listen(&env).await;
            let its_other_end = connect(&other, &env).await.unwrap();
            let mut idle = accept(&listener).await;
            other.spawn("holds", async move {
                let _held = (theirs, its_other_end);
                std::future::pending::<()>().await;
            });
            let after = other.power_cut().await;
            assert_eq!(after.ip(), other.ip());
            assert_ne!(after.boot_id(), other.boot_id());
            assert!(timeout(Duration::from_secs(3600), ours.recv()).await.is_err());
            ours.send(frame(1)).await.unwrap();
            assert_eq!(connect(&env, &after).await.unwrap_err().kind(), ErrorKind::TimedOut);

            let _listener = listen(&after).await;
            let reset = timeout(DELIVERY_TIME, ours.recv())
                .await
                .expect("the machine answers the frame with a reset");
            assert_eq!(reset.unwrap_err().kind(), ErrorKind::ConnectionReset);
            let reset = timeout(Duration::from_secs(61), idle.recv())
                .await
                .expect("the machine answers a probe with a reset");
            assert_eq!(reset.unwrap_err().kind(), ErrorKind::ConnectionReset);
            connect(&env, &after).await.unwrap();
        });
    }
}

#[test]
fn ambient_tasks_belong_to_the_machine_that_starts_them() {
    sim::run(1, |env| async move {
        let other = env.new_machine();
        let start = |env: &SimEnv| {
            let env = env.clone();
            async move {
                let starting = env.spawn("starts", async {
                    clock(|task| {
                        ambient::spawn("outer", async { ambient::spawn("inner", task).await });
                    })
                });
                starting.await.unwrap()
            }
        };
        let ours = start(&env).await;
        let theirs = start(&other).await;
        let from_work = other.blocking(move || clock(|task| drop(ambient::spawn("work", task)))).await;
        let outside = clock(|task| drop(ambient::spawn("of the scenario", task)));
        let read = || [&ours, &theirs, &from_work, &outside].map(|clock| clock.load(Ordering::Relaxed));
        sleep(Duration::from_millis(10_500)).await;
        assert_eq!(read(), [10, 10, 10, 10]);
        other.pause();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(read(), [20, 10, 10, 20]);
        other.resume();
        other.kill().await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(read(), [30, 10, 10, 30]);
    });
}

#[test]
fn ambient_randomness_follows_from_the_seed() {
    let draw = |seed| {
        sim::run(seed, |env| async move {
            let of_a_task = env.spawn("draws", async { ambient::random_u64() }).await.unwrap();
            (ambient::random_u64(), of_a_task)
        })
    };
    assert_eq!(draw(1), draw(1));
    assert_ne!(draw(1).0, draw(2).0);
    assert_ne!(draw(1).1, draw(2).1);
    assert_ne!(ambient::random_u64(), ambient::random_u64());
}

#[tokio::test]
async fn the_real_environment_has_a_network_a_boot_id_and_ambient_tasks() {
    let env = Env::real();
    assert_eq!(ambient::spawn("ambient", async { 1 }).await, Ok(1));
    assert_eq!(env.boot_id(), Env::real().boot_id());
    // The time of the boot on Windows, and a UUID elsewhere.
    let length = if cfg!(windows) { 18 } else { 36 };
    assert!(env.boot_id().is_some_and(|id| id.len() == length), "{:?}", env.boot_id());

    let listener = env.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (ours, theirs) = tokio::join!(env.connect("127.0.0.1", address.port()), listener.accept());
    let ours = ours.unwrap();
    let (theirs, peer) = theirs.unwrap();
    assert_eq!((ours.local_addr(), ours.peer_addr()), (Some(peer), Some(address)));
    assert_eq!((theirs.local_addr(), theirs.peer_addr()), (Some(address), Some(peer)));
}
