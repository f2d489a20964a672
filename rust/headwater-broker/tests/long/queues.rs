//! Ordinary incidents in a queue on three nodes, with our `ShareConsumer` and its defaults.

use headwater_client::Acknowledgement::{self, Accept, Reject, Release};
use headwater_client::admin::Redriven;
use headwater_client::{ShareConsumer, ShareConsumerConfig, ShareRecord};

use super::clients::{Clients, all_ok};
use super::*;

const GROUP: &str = "workers";
const SECOND: Duration = Duration::from_secs(1);
/// Longer than all back-offs of a record together.
const LONG: Duration = Duration::from_secs(300);

/// A topic with one partition on each node.
struct Fixture {
    cluster: Cluster,
    clients: Clients,
}

/// One type for all scenarios, so that the simulation is compiled once.
fn run(scenario: fn(Fixture) -> std::pin::Pin<Box<dyn Future<Output = ()>>>) {
    sim::run(1, move |env| async move {
        let cluster = Cluster::with(&env, 3, &[("offsets.topic.num.partitions", "1")]).await;
        cluster.create_topic_with(3).await;
        let fixture = Fixture { clients: Clients::of(&env, &cluster), cluster };
        timeout(3 * LONG, scenario(fixture)).await.expect("the scenario ends");
    });
}

impl Fixture {
    /// Writes numbered tasks to the partitions in turn.
    async fn add(&self, tasks: impl Iterator<Item = i32>) {
        let producer = self.clients.producer(&[]);
        let topic = producer.topic(TOPIC).unwrap();
        let mut sent = Vec::new();
        for task in tasks {
            let value = task.to_be_bytes();
            let record =
                ProduceRecord { value: Some(&value), partition: Some(task % 3), ..Default::default() };
            sent.push(producer.send(&topic, &record).await.unwrap());
        }
        for one in sent {
            one.wait().await.unwrap();
        }
    }

    fn worker(&self) -> ShareConsumer {
        self.worker_with(&[("group.id", GROUP)])
    }

    fn worker_with(&self, settings: &[(&str, &str)]) -> ShareConsumer {
        let Clients { env, bootstrap } = &self.clients;
        let config = ShareConsumerConfig::from_pairs(settings.to_vec());
        ShareConsumer::new(env.clone(), bootstrap.clone(), config.unwrap(), &[TOPIC]).unwrap()
    }

    /// Waits until the lag is 0. Returns the numbers of dead letters, and of dropped and removed records.
    async fn finished(&self) -> [i64; 3] {
        let admin = self.clients.admin();
        loop {
            sleep(SECOND).await;
            if let Ok((group, _)) = admin.group_lag(GROUP).await
                && let (0, true, Some(counts)) = (group.total().lag, group.total().is_exact, group.given_up())
            {
                return [counts.dead_letters, counts.dropped, counts.removed];
            }
        }
    }

    async fn finish_with(&self, workers: impl Future) -> [i64; 3] {
        tokio::select! { biased;
            counts = self.finished() => counts,
            _ = workers => panic!("the workers have stopped"),
        }
    }

    async fn redrive(&self) -> (i64, i64) {
        let Redriven { records, missing, .. } = self.clients.admin().redrive(GROUP).await.unwrap();
        (records, missing)
    }
}

fn task(record: &ShareRecord) -> i32 {
    i32::from_be_bytes(record.view().unwrap().value.unwrap().try_into().unwrap())
}

async fn take(worker: &ShareConsumer) -> ShareRecord {
    worker.poll(1, LONG).await.unwrap().pop().expect("a record")
}

async fn finish(record: &ShareRecord, acknowledgement: Acknowledgement) {
    record.lock.acknowledge(acknowledgement);
    record.lock.confirmed().await.unwrap();
}

async fn work(worker: ShareConsumer, duration: Duration, decide: impl Fn(&ShareRecord) -> Acknowledgement) {
    loop {
        let record = take(&worker).await;
        sleep(duration).await;
        finish(&record, decide(&record)).await;
    }
}

#[test]
fn a_database_that_is_down_for_three_seconds_costs_no_task() {
    run(|it| {
        Box::pin(async move {
            it.add(0..200).await;
            let env = &it.clients.env;
            let first = std::cell::OnceCell::new();
            let decide = |_: &ShareRecord| {
                if env.now() < *first.get_or_init(|| env.now()) + 3 * SECOND { Release } else { Accept }
            };
            let workers = (0..4).map(|_| work(it.worker(), Duration::ZERO, decide));
            assert_eq!(it.finish_with(join_all(workers)).await, [0; 3]);
        })
    });
}

#[test]
fn last_deliveries_after_an_outage_run_in_all_loops() {
    run(|it| {
        Box::pin(async move {
            it.add(0..200).await;
            let env = &it.clients.env;
            let worker = it.worker();
            let accepted = Mutex::new(Vec::new());
            let ends_at = env.now() + 35 * SECOND;
            let one_loop = async |_| loop {
                let record = take(&worker).await;
                if env.now() < ends_at {
                    finish(&record, Release).await;
                } else {
                    sleep(SECOND).await;
                    finish(&record, Accept).await;
                    accepted.lock().push(env.now());
                }
            };
            assert_eq!(it.finish_with(join_all((0..8).map(one_loop))).await, [0; 3]);
            // All are on their last delivery, and eight loops need 25 seconds for them.
            let accepted = accepted.lock();
            assert!(accepted[199] - accepted[0] < 35 * SECOND, "{:?}", accepted[199] - accepted[0]);
        })
    });
}

#[test]
fn broken_workers_leave_retries_to_the_good_ones() {
    run(|it| {
        Box::pin(async move {
            it.add(0..100).await;
            // The good ones need longer for the queue than all back-offs last.
            let kinds = [(4, Accept), (4, Accept), (4, Accept), (0, Release), (0, Release)];
            let workers =
                kinds.map(|(seconds, decision)| work(it.worker(), seconds * SECOND, move |_| decision));
            assert_eq!(it.finish_with(join_all(workers)).await, [0; 3]);
        })
    });
}

/// Runs a worker that crashes at the tasks that `is_fatal` selects, and restarts it after half a second.
async fn supervise(it: &Fixture, duration: Duration, is_fatal: fn(i32) -> bool) {
    loop {
        let worker = it.worker();
        loop {
            let Some(record) = worker.poll(1, LONG).await.unwrap().pop() else { continue };
            if is_fatal(task(&record)) {
                worker.client().close();
                break;
            }
            sleep(duration).await;
            finish(&record, Accept).await;
        }
        sleep(SECOND / 2).await;
    }
}

#[test]
fn a_worker_that_keeps_crashing_leaves_last_deliveries_to_the_good_ones() {
    run(|it| {
        Box::pin(async move {
            it.add(0..20).await;
            let good = join_all((0..3).map(|_| supervise(&it, 40 * SECOND, |_| false)));
            let broken = supervise(&it, Duration::ZERO, |_| true);
            assert_eq!(it.finish_with(async { tokio::join!(good, broken) }).await, [0; 3]);
        })
    });
}

#[test]
fn last_deliveries_wait_for_a_worker_that_is_busy_with_a_task_of_another_node() {
    run(|it| {
        Box::pin(async move {
            it.add(0..3).await;
            // Its first task takes longer than all back-offs of the other two.
            let good = supervise(&it, 100 * SECOND, |_| false);
            let broken = supervise(&it, Duration::ZERO, |_| true);
            assert_eq!(it.finish_with(async { tokio::join!(good, broken) }).await, [0; 3]);
        })
    });
}

#[test]
fn a_node_that_becomes_a_leader_during_a_task_learns_of_the_busy_worker() {
    run(|it| {
        Box::pin(async move {
            for partition in 0..3 {
                let replicas = it.cluster.node_ids([0, 1]);
                assert_eq!(it.cluster.reassign(partition, Some(replicas)).await, ErrorCode::None);
            }
            sleep(10 * SECOND).await;
            it.add(0..1).await;
            let good = supervise(&it, 150 * SECOND, |_| false);
            let broken = async {
                sleep(10 * SECOND).await;
                it.add(1..2).await;
                assert_eq!(it.cluster.reassign(1, Some(it.cluster.node_ids([2]))).await, ErrorCode::None);
                supervise(&it, Duration::ZERO, |_| true).await;
            };
            assert_eq!(it.finish_with(async { tokio::join!(good, broken) }).await, [0; 3]);
        })
    });
}

#[test]
fn a_task_that_kills_every_worker_is_given_up() {
    run(|it| {
        Box::pin(async move {
            it.add(0..6).await;
            let workers = (0..3).map(|_| supervise(&it, 40 * SECOND, |task| task == 3));
            assert_eq!(it.finish_with(join_all(workers)).await, [1, 0, 0]);
        })
    });
}

#[test]
fn a_task_that_kills_eight_loops_is_the_only_one_given_up() {
    run(|it| {
        Box::pin(async move {
            it.add(0..21).await;
            let last_deliveries = std::cell::Cell::new(0);
            let running = std::cell::Cell::new(0);
            let one_loop = async |worker: &ShareConsumer| loop {
                let record = take(worker).await;
                running.update(|count| count + 1);
                sleep(if task(&record) == 3 { 2 } else { 5 } * SECOND).await;
                if record.delivery_count == 5 {
                    last_deliveries.update(|count| count + 1);
                    assert_eq!(running.get(), 1);
                }
                if task(&record) == 3 {
                    return worker.client().close();
                }
                running.update(|count| count - 1);
                finish(&record, Accept).await;
            };
            let supervisor = async {
                loop {
                    let worker = it.worker();
                    futures_util::future::select_all((0..8).map(|_| Box::pin(one_loop(&worker)))).await;
                    running.set(0);
                    // So that the same records are due together again.
                    sleep(20 * SECOND).await;
                }
            };
            assert_eq!(it.finish_with(supervisor).await, [1, 0, 0]);
            assert!(last_deliveries.get() > 1, "good tasks were at risk");
        })
    });
}

#[test]
fn a_consumer_that_is_always_busy_makes_room_for_a_last_delivery() {
    run(|it| {
        Box::pin(async move {
            it.add(0..1).await;
            for _ in 0..4 {
                let crashing = it.worker();
                let _held = take(&crashing).await;
                crashing.client().close();
            }
            let worker = it.worker();
            it.add(1..200).await;
            let order = Mutex::new(Vec::new());
            let decide = |record: &ShareRecord| {
                order.lock().push(task(record));
                Accept
            };
            let loops = [2100, 2700, 3400].map(|ms| work(worker.clone(), Duration::from_millis(ms), decide));
            assert_eq!(it.finish_with(join_all(loops)).await, [0; 3]);
            assert!(order.lock()[..150].contains(&0));
        })
    });
}

#[test]
fn latest_is_the_same_moment_in_all_partitions() {
    run(|it| {
        Box::pin(async move {
            it.add(100..103).await;
            // It waits so long at the first node that it asks no other.
            let worker = it.worker_with(&[
                ("group.id", GROUP),
                ("auto.offset.reset", "latest"),
                ("fetch.max.wait.ms", "30000"),
            ]);
            let (first, ()) = tokio::join!(take(&worker), async {
                sleep(5 * SECOND).await;
                it.add(0..3).await
            });
            sleep(3 * SECOND).await;
            it.add(3..33).await;
            let mut tasks = vec![task(&first)];
            while tasks.len() < 33 {
                let record = take(&worker).await;
                tasks.push(task(&record));
                finish(&record, Accept).await;
            }
            tasks.sort_unstable();
            assert_eq!(tasks, Vec::from_iter(0..33));
        })
    });
}

#[test]
fn long_tasks_run_once_through_a_rolling_restart_and_a_kill() {
    run(|mut it| {
        Box::pin(async move {
            it.add(0..3).await;
            let worker = it.worker();
            let other = it.worker();
            let held = [take(&worker).await, take(&worker).await, take(&worker).await];
            let restarts = async {
                for round in 0..4 {
                    if round < 3 {
                        it.cluster.broker(round).stop().await.unwrap();
                    }
                    it.cluster.kill(round % 3).await;
                    sleep(2 * SECOND).await;
                    it.cluster.start(&[round % 3]).await;
                    sleep(15 * SECOND).await;
                }
                sleep(40 * SECOND).await;
            };
            tokio::select! { biased;
                () = restarts => {}
                again = take(&other) => panic!("task {} runs twice", task(&again)),
            }
            // The acknowledgement itself finds the next leader.
            it.cluster.broker(it.cluster.leader(0).unwrap()).stop().await.unwrap();
            join_all(held.iter().map(|record| finish(record, Accept))).await;
            assert_eq!(it.finished().await, [0; 3]);
        })
    });
}

#[test]
fn the_task_of_a_worker_that_dies_with_its_leader_returns() {
    run(|mut it| {
        Box::pin(async move {
            it.add(0..1).await;
            let worker = it.worker();
            let _held = take(&worker).await;
            it.cluster.kill(it.cluster.leader(0).unwrap()).await;
            worker.client().close();
            assert_eq!(take(&it.worker()).await.delivery_count, 1);
        })
    });
}

#[test]
fn a_task_survives_the_loss_of_the_quorum() {
    run(|mut it| {
        Box::pin(async move {
            it.add(0..1).await;
            let worker = it.worker();
            let record = take(&worker).await;
            // The leader stays, and disconnects its clients because it is cut off.
            let others = [1, 2].map(|step| (it.cluster.leader(0).unwrap() + step) % 3);
            for index in others {
                it.cluster.kill(index).await;
            }
            sleep(15 * SECOND).await;
            it.cluster.start(&others).await;
            sleep(60 * SECOND).await;
            finish(&record, Accept).await;
            assert_eq!(it.finished().await, [0; 3]);
        })
    });
}

#[test]
fn the_surplus_record_of_a_stalled_broker_goes_to_an_idle_worker() {
    run(|it| {
        Box::pin(async move {
            let busy = it.worker();
            assert!(busy.poll(1, 5 * SECOND).await.unwrap().is_empty());
            it.add(0..3).await;
            // The poll asks all brokers, because none responds in time.
            it.cluster.machines.iter().for_each(|machine| machine.env.pause());
            let (_held, ()) = tokio::join!(take(&busy), async {
                sleep(3 * SECOND).await;
                it.cluster.machines.iter().for_each(|machine| machine.env.resume());
            });
            let idle = it.worker();
            let mut others = Vec::new();
            for _ in 0..2 {
                others.extend(idle.poll(1, 5 * SECOND).await.unwrap());
            }
            assert_eq!(Vec::from_iter(others.iter().map(|record| record.delivery_count)), [1, 1]);
        })
    });
}

#[test]
fn rare_polls_that_are_shorter_than_a_round_trip_still_get_records() {
    run(|it| {
        Box::pin(async move {
            it.add(0..2).await;
            let worker = it.worker();
            let _held = take(&worker).await;
            for Machine { env, .. } in &it.cluster.machines {
                env.network().set_delay(env.ip(), SECOND / 10);
            }
            while timeout(SECOND / 20, take(&worker)).await.is_err() {
                sleep(5 * SECOND).await;
            }
        })
    });
}

#[test]
fn closing_costs_no_delivery_of_a_record_that_no_poll_has_returned() {
    run(|it| {
        Box::pin(async move {
            let closing = it.worker_with(&[("group.id", GROUP), ("fetch.max.wait.ms", "24000")]);
            // The fetch of this poll continues to wait at the first node.
            assert!(timeout(5 * SECOND, take(&closing)).await.is_err());
            let (closed, ()) = tokio::join!(closing.close(LONG), it.add(0..3));
            closed.unwrap();
            let worker = it.worker();
            let records = [take(&worker).await, take(&worker).await, take(&worker).await];
            assert_eq!(records.map(|record| record.delivery_count), [1; 3]);
        })
    });
}

#[test]
fn a_purge_ends_the_lag_and_is_counted() {
    run(|it| {
        Box::pin(async move {
            it.add(0..101).await;
            let worker = it.worker();
            finish(&take(&worker).await, Accept).await;
            finish(&take(&worker).await, Release).await;
            let all = (0..3).map(|index| (TopicPartition::new(TOPIC, index), -1)).collect();
            all_ok(it.clients.admin().delete_records(&all).await);
            assert_eq!(it.finished().await, [0, 0, 100]);
            assert!(worker.poll(1, 2 * SECOND).await.unwrap().is_empty());
            assert_eq!(it.finished().await, [0, 0, 100]);
        })
    });
}

#[test]
fn a_redrive_reaches_only_its_group_and_only_once() {
    run(|mut it| {
        Box::pin(async move {
            it.add(0..6).await;
            let other = it.worker_with(&[("group.id", "other")]);
            for _ in 0..6 {
                finish(&take(&other).await, Accept).await;
            }
            assert_eq!(it.finish_with(work(it.worker(), Duration::ZERO, |_| Reject)).await, [6, 0, 0]);
            all_ok(it.clients.admin().delete_records(&[(TopicPartition::new(TOPIC, 0), 1)].into()).await);
            assert_eq!(it.redrive().await, (5, 1));
            it.cluster.cut_all_power().await;
            let seen = Mutex::new(Vec::new());
            let decide = |record: &ShareRecord| {
                seen.lock().push((task(record), record.delivery_count));
                if task(record) == 5 { Reject } else { Accept }
            };
            assert_eq!(it.finish_with(work(it.worker(), Duration::ZERO, decide)).await, [2, 0, 0]);
            seen.lock().sort_unstable();
            assert_eq!(*seen.lock(), [1, 2, 3, 4, 5].map(|task| (task, 1)));
            assert_eq!([it.redrive().await, it.redrive().await], [(1, 0), (0, 0)]);
            assert!(other.poll(1, 5 * SECOND).await.unwrap().is_empty());
        })
    });
}
