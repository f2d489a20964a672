//! Bursts of pipelined requests on several connections to one node. They fill the queues of connections, coordinators
//! and the compute pool.

use futures_util::future::join_all;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::fetch::FetchRequest;
use headwater_protocol::messages::init_producer_id::InitProducerIdRequest;
use headwater_protocol::messages::list_offsets::ListOffsetsRequest;
use headwater_protocol::messages::offset_commit::OffsetCommitRequest;
use headwater_protocol::messages::produce::ProduceRequest;
use headwater_record::{BatchBuilder, Compression, RecordHeader, TopicPartition};

use super::connection::{Connection, Target, commit, fetch, list_offsets, produce};
use super::{BURSTS, Client, Event, Record};
use crate::milestones::Milestone;
use crate::{one_in, pick};

const GROUP: &str = "bursts";
/// A version of all these requests, except for InitProducerId.
const VERSION: i16 = 8;
/// A burst of commits needs many connections to fill a turn of the coordinator, because each one yields regularly.
const COMMITTERS: usize = 14;
const COMMITS_EACH: usize = 60;

#[derive(Debug, Clone, Copy)]
enum Kind {
    Commit,
    Produce {
        acks: i16,
    },
    /// A small batch that decompresses to a large one, which the compute pool checks.
    Inflate,
    LookUpTime,
    Fetch,
    InitProducer,
}

const OF_PARTITIONS: [Kind; 7] = [
    Kind::Produce { acks: -1 },
    Kind::Produce { acks: -1 },
    Kind::Produce { acks: 1 },
    Kind::Produce { acks: 0 },
    Kind::LookUpTime,
    Kind::Fetch,
    Kind::InitProducer,
];

impl Client {
    /// Ends after a burst of each sort in which every request has succeeded.
    pub(super) async fn send_bursts(self) {
        let mut rounds = 0..;
        let mut burst = async |of_commits| self.burst(rounds.next().unwrap(), of_commits).await;
        while !self.pause(20_000).await {
            burst(one_in(&self.env, 2)).await;
        }
        for of_commits in [true, false] {
            while !burst(of_commits).await {
                self.pause(10_000).await;
            }
        }
        self.reach(Milestone::LargeBurstAnswered);
    }

    /// Returns whether all requests have succeeded.
    async fn burst(&self, round: u32, of_commits: bool) -> bool {
        let env = &self.env;
        let partition = self.any_partition(BURSTS);
        let target = if of_commits { Target::Group(GROUP) } else { Target::Leader(partition.clone()) };
        let connections =
            join_all((0..if of_commits { COMMITTERS } else { 2 }).map(|_| self.connect(&target))).await;
        let bursts = connections.into_iter().enumerate().map(|(index, connection)| {
            let mut kinds = vec![Kind::Commit; COMMITS_EACH];
            if !of_commits {
                let chosen = [pick(env, &OF_PARTITIONS), pick(env, &OF_PARTITIONS)];
                kinds = (0..pick(env, &[20, 200])).map(|_| pick(env, &chosen)).collect();
                kinds.extend(one_in(env, 2).then_some(Kind::Inflate));
            }
            let name = format!("{round}.{index}");
            let partition = &partition;
            async move { self.pipeline(connection?, &name, partition, &kinds).await }
        });
        join_all(bursts).await.iter().all(|succeeded| *succeeded == Some(true))
    }

    /// Sends all requests, and only then reads the responses.
    async fn pipeline(
        &self,
        mut connection: Connection,
        name: &str,
        partition: &TopicPartition,
        kinds: &[Kind],
    ) -> Option<bool> {
        let value_of = |number: i64| format!("{name}/{number:06}");
        let write = |number, compression, padding: usize, acks| {
            let mut batch = BatchBuilder::new(compression);
            let header = RecordHeader { key: b"padding", value: Some(&vec![0; padding]) };
            batch.append(self.env.wall_ms(), None, Some(value_of(number).as_bytes()), &[header]).unwrap();
            produce(partition, batch.finish().unwrap(), acks)
        };
        for (number, kind) in (0..).zip(kinds) {
            match *kind {
                Kind::Commit => connection.send(&commit(GROUP, partition, number), VERSION).await,
                Kind::Produce { acks } => {
                    connection.send(&write(number, Compression::None, 50, acks), VERSION).await
                }
                Kind::Inflate => {
                    connection.send(&write(number, Compression::Zstd, 1 << 20, -1), VERSION).await
                }
                Kind::LookUpTime => connection.send(&list_offsets(partition, 1), VERSION).await,
                Kind::Fetch => connection.send(&fetch(partition, 0), VERSION).await,
                Kind::InitProducer => {
                    connection
                        .send(&InitProducerIdRequest { transactional_id: None, ..Default::default() }, 4)
                        .await
                }
            }?;
        }
        self.pause(pick(&self.env, &[1, 2000])).await;
        let mut error_codes = Vec::new();
        for (number, kind) in (0..).zip(kinds) {
            let (error_code, offset) = receive(&mut connection, *kind).await?;
            error_codes.push(error_code);
            if let Some(offset) = offset.filter(|_| error_code == 0) {
                let record = Record { partition: partition.clone(), offset, value: value_of(number) };
                self.record_event(Event::Acknowledged(record));
            }
        }
        // A coordinator that moves fails all its pending requests, and not a single one.
        let dropped = [0, 0, ErrorCode::NotCoordinator.code(), 0, 0];
        assert!(
            !error_codes.windows(dropped.len()).any(|codes| codes == dropped),
            "a coordinator has dropped a request"
        );
        Some(error_codes.iter().all(|code| *code == 0))
    }
}

/// Returns the error code of the next response, and the offset of a record that was written with `acks=all`.
async fn receive(connection: &mut Connection, kind: Kind) -> Option<(i16, Option<i64>)> {
    let error_code = match kind {
        Kind::Produce { acks: 0 } => 0,
        Kind::Produce { .. } | Kind::Inflate => {
            let written =
                &connection.receive::<ProduceRequest>(VERSION).await?.responses[0].partition_responses[0];
            let is_replicated = !matches!(kind, Kind::Produce { acks: 1 });
            return Some((written.error_code, is_replicated.then_some(written.base_offset)));
        }
        Kind::Commit => {
            connection.receive::<OffsetCommitRequest>(VERSION).await?.topics[0].partitions[0].error_code
        }
        Kind::LookUpTime => {
            connection.receive::<ListOffsetsRequest>(VERSION).await?.topics[0].partitions[0].error_code
        }
        Kind::Fetch => {
            connection.receive::<FetchRequest>(VERSION).await?.responses[0].partitions[0].error_code
        }
        Kind::InitProducer => connection.receive::<InitProducerIdRequest>(4).await?.error_code,
    };
    Some((error_code, None))
}
