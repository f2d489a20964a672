//! Passes a command to the leader, on this node or another one, and waits for its result.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::{Controller, FORWARD_TIMEOUT, Inner};
use crate::command::{self, Command, Decided, Reply, RequestId, Submission};
use crate::error::ProposeError;
use crate::peer::{Forwarded, Outcome};
use crate::quorum::QuorumLeader;
use crate::transport::{Lane, Peer, TransportError};

/// How long a command is retried until a leader executes it.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause before the next attempt to reach a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Controller {
    /// Executes a command on the leader, on whichever node that is, and waits until the image here contains the result.
    pub(super) async fn submit(&self, command: Command) -> Result<Reply, ProposeError> {
        let request_id = crate::quorum::random_uuid(&self.inner.env);
        let command = Arc::new(command);
        let deadline = self.inner.env.now() + COMMAND_TIMEOUT;
        loop {
            let leader = self.inner.quorum.leader();
            let attempt = async {
                match &leader {
                    QuorumLeader::Here { .. } => self.decide_here(request_id, command.clone()).await,
                    QuorumLeader::At(peer) => self.forward(peer, request_id, &command).await,
                    QuorumLeader::Unknown => Err(ProposeError::NotLeader { leader: None }),
                }
            };
            // A leader without a majority waits until it can reach the others again.
            let outcome =
                tokio::time::timeout_at(deadline, attempt).await.unwrap_or(Err(ProposeError::NoQuorum));
            match outcome {
                Ok(decided) => return self.wait_for(decided).await,
                Err(ProposeError::NotLeader { .. }) if self.inner.env.now() < deadline => {}
                Err(ProposeError::NotLeader { .. }) => return Err(ProposeError::NoQuorum),
                Err(error) => return Err(error),
            }
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return Err(ProposeError::Stopped),
                // Ending this wait early is harmless: the next attempt just starts sooner.
                _ = tokio::time::timeout(RETRY_PAUSE, self.inner.quorum.leader_changed(&leader)) => {}
            }
            if leader == self.inner.quorum.leader() && leader == QuorumLeader::Unknown {
                let changed = self.inner.quorum.leader_changed(&leader);
                tokio::select! {
                    biased;
                    () = self.inner.stop.cancelled() => return Err(ProposeError::Stopped),
                    _ = tokio::time::timeout_at(deadline, changed) => {}
                }
            }
        }
    }

    async fn decide_here(
        &self,
        request_id: RequestId,
        command: Arc<Command>,
    ) -> Result<Decided, ProposeError> {
        if let Command::SetBrokerState { node_id, .. } | Command::Activate { node_id, .. } = *command {
            // Start the session now, because the broker's first heartbeat may come much later.
            self.inner.liveness.start_session(node_id, self.inner.env.awake_now());
        }
        if let Command::RegisterBroker(request) = &*command
            && let Err(error) = self.check_not_running(request).await
        {
            return Ok(Decided { index: 0, reply: Reply::Broker(Err(error)) });
        }
        if let Some(leaving) = command.leaving_broker() {
            let Inner { env, transport, liveness, .. } = &*self.inner;
            liveness.probe_others((env, &**transport), &self.image(), leaving).await;
        }
        let (answer, answered) = oneshot::channel();
        let submission = Submission { request_id, command, answer };
        self.inner.commands.send(submission).await.map_err(|_| ProposeError::Stopped)?;
        let decided = answered.await.map_err(|_| ProposeError::Stopped)??;
        // Confirm the leadership before rejecting a directory. A rejection is not committed through raft, so a replaced
        // leader could otherwise base it on outdated metadata.
        if rejects_directory(&decided.reply) && !self.is_confirmed_leader().await {
            return Err(ProposeError::NotLeader { leader: None });
        }
        Ok(decided)
    }

    async fn forward(
        &self,
        leader: &Peer,
        request_id: RequestId,
        command: &Command,
    ) -> Result<Decided, ProposeError> {
        let message = Forwarded { request_id, command: command::encode(command)? }.encode()?;
        let called = self.inner.transport.call(leader, Lane::Command, message, FORWARD_TIMEOUT).await;
        let answer = called.map_err(|error: TransportError| {
            tracing::debug!(%error, "the leader of the metadata quorum did not answer");
            ProposeError::NotLeader { leader: None }
        })?;
        match command::decode(&answer).ok_or(ProposeError::UnknownCommand)? {
            Outcome::Done { index, reply } => {
                let reply = command::decode(&reply).ok_or(ProposeError::UnknownCommand)?;
                Ok(Decided { index, reply })
            }
            Outcome::Failed(ProposeError::Stopped) => Err(ProposeError::NotLeader { leader: None }),
            Outcome::Failed(error) => Err(error),
        }
    }

    /// Executes a command that another node has forwarded.
    pub(super) async fn execute_forwarded(&self, forwarded: Forwarded) -> Outcome {
        let Some(command) = command::decode(&forwarded.command) else {
            return Outcome::Failed(ProposeError::UnknownCommand);
        };
        let decided = self.decide_here(forwarded.request_id, Arc::new(command)).await;
        let encoded = decided.and_then(|decided| Ok((decided.index, command::encode(&decided.reply)?)));
        match encoded {
            Ok((index, reply)) => Outcome::Done { index, reply },
            Err(error) => Outcome::Failed(error),
        }
    }

    /// Returns the reply once the image here has reached its index.
    async fn wait_for(&self, Decided { index, reply }: Decided) -> Result<Reply, ProposeError> {
        // Do not wait after a rejection: a rejected machine may receive no more images.
        if rejects_directory(&reply) || self.image().index >= index {
            return Ok(reply);
        }
        if let Some(defect) = self.defect() {
            return Err(ProposeError::Storage(defect));
        }
        let mut images = self.watch();
        tokio::select! {
            biased;
            () = self.inner.stop.cancelled() => Err(ProposeError::Stopped),
            found = images.wait_for(|image| image.index >= index) => {
                found.map(|_| reply).map_err(|_| ProposeError::Stopped)
            }
        }
    }
}

fn rejects_directory(reply: &Reply) -> bool {
    matches!(reply, Reply::Broker(Err(error)) if error.rejects_directory())
}
