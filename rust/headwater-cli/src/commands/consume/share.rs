//! `consume --share-group`: prints records of a queue, and accepts them after they have been written to stdout.

use std::io::IsTerminal;
use std::time::Duration;

use headwater_client::{Acknowledgement, Client, ErrorCode, ShareConsumer, ShareRecord, counted};

use super::{Consume, Decoders, SHUTDOWN_TIMEOUT, no_such_topic, unless_overdue};
use crate::failure::{Failure, print_to_stderr};
use crate::output::Output;
use crate::record_text::LocatedRecord;
use crate::session::Session;

/// Records per poll. Other members cannot take them while stdout is blocked.
const RECORDS_MAX: u64 = 100;
/// Without `--follow`, the command ends when no record was available for this long.
const IDLE_MAX: Duration = Duration::from_secs(1);
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

impl Consume {
    pub(super) async fn run_in_share_group(&self, session: &Session, group: &str) -> Result<(), Failure> {
        let settings = self.group_settings("--share-group", group)?;
        let config = self.client.share_consumer_config(&settings)?;
        let mut decoders = self.decoders(session, &config.client)?;
        let servers = self.client.servers()?;
        let topics = [self.topic.as_str()];
        // A separate client, so that a misspelled topic does not leave a group behind.
        let client = Client::new(session.env.clone(), servers.clone(), config.client.clone())?;
        let check_topic = async {
            self.client.check_reachable(session, &client).await?;
            match client.refresh_metadata(&topics, METADATA_TIMEOUT).await?.topics.get(topics[0]) {
                Some(Err(error)) if error.is(ErrorCode::UnknownTopicOrPartition) => {
                    Err(no_such_topic(&self.topic))
                }
                Some(Err(error)) if !error.retriable() => Err(Failure::from(error.clone())),
                _ => Ok(()),
            }
        };
        session.unless_interrupted(check_topic).await?;
        client.close();
        let consumer = ShareConsumer::new(session.env.clone(), servers, config, &topics)?;
        let work = async {
            let mut output = Output::stdout(&session.env);
            let outcome = self.take_records(session, &consumer, &mut decoders, &mut output).await;
            let written = output.close().await;
            let closed = consumer.close(SHUTDOWN_TIMEOUT).await.map_err(Failure::from);
            outcome.and(written).and(closed)
        };
        unless_overdue(session, work).await
    }

    async fn take_records(
        &self,
        session: &Session,
        consumer: &ShareConsumer,
        decoders: &mut Decoders,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let to_terminal = std::io::stdout().is_terminal();
        let mut left = self.count.unwrap_or(u64::MAX);
        let mut was_drained = false;
        while left > 0 {
            let poll = async { Ok(consumer.poll(left.min(RECORDS_MAX) as usize, IDLE_MAX / 2).await?) };
            let records = session.unless_interrupted(poll).await?;
            for warning in consumer.take_warnings() {
                print_to_stderr(&format!("warning: {warning}"));
            }
            // Wait for a second empty poll, because the first may have got its partitions just before it ended.
            if was_drained && consumer.is_drained() && !self.follow {
                if let Some(warning) = consumer.held_back().await? {
                    print_to_stderr(&format!("warning: {warning}"));
                }
                break;
            }
            was_drained = consumer.is_drained();
            for (index, record) in records.iter().enumerate() {
                let topic = &record.source.topic;
                let partition = record.source.partition;
                let mut located = LocatedRecord { topic, partition, record: record.view()? };
                let [key, value] = match decoders.decode(&located).await {
                    Ok(texts) => texts,
                    Err(failure) => return accept(output, &records[..index]).await.and(Err(failure)),
                };
                located.record.key = key.as_deref().or(located.record.key);
                located.record.value = value.as_deref().or(located.record.value);
                self.print(output.buffer(), &located, to_terminal);
                output.write_if_full().await?;
            }
            accept(output, &records).await?;
            left -= records.len() as u64;
        }
        Ok(())
    }
}

/// Flushes the output, then accepts the printed records.
async fn accept(output: &mut Output, records: &[ShareRecord]) -> Result<(), Failure> {
    output.flush().await?;
    for record in records {
        record.lock.acknowledge(Acknowledgement::Accept);
    }
    let mut errors = Vec::new();
    for record in records {
        if let Err(error) = record.lock.confirmed().await {
            errors.push(error);
        }
    }
    if let Some(error) = errors.first() {
        print_to_stderr(&format!(
            "warning: {} may be delivered again: {error}",
            counted(errors.len(), "printed record")
        ));
    }
    Ok(())
}
