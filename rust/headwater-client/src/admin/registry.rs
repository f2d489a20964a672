//! Passes calls of the schema registry to a node that checks the permissions of subjects.

use std::time::Duration;

use bytes::Bytes;
use headwater_macros::boxed;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::SchemaRegistryRequest;

use super::Admin;
use crate::client::Destination;
use crate::error::ClientError;
use crate::net::Lane;

impl Admin {
    /// Returns whether the nodes run the calls of the registry. Those of Headwater do if they have ACLs.
    #[boxed]
    pub async fn has_registry(&self) -> Result<bool, ClientError> {
        let connect = || self.client.connection(&Destination::Any, Lane::General);
        let connection = self.client.retrying(self.limit(), &|| "connecting".to_owned(), connect).await?;
        Ok(connection.version_of::<SchemaRegistryRequest>(0).is_ok())
    }

    /// Sends a call to the leader of the registry's topic, and returns the status and the body of its answer. A
    /// `DELETE` that may have arrived is not repeated.
    #[boxed]
    pub async fn call_registry(
        &self,
        (method, target, body): (&str, &str, Bytes),
        timeout: Duration,
    ) -> Result<(i32, Bytes), ClientError> {
        let request = &SchemaRegistryRequest { method: method.into(), target: target.into(), body };
        let operation = || "calling the schema registry".to_owned();
        let attempt = || async {
            // The first node names the leader.
            let mut to = Destination::Any;
            for _ in 0..2 {
                let connection = self.client.connection(&to, Lane::General).await?;
                let version = connection.version_of::<SchemaRegistryRequest>(0)?;
                match connection.submit(request, version, timeout)?.await {
                    Ok(answer) if answer.status == 0 && answer.leader_id < 0 => break,
                    Ok(answer) if answer.status == 0 => to = Destination::Node(answer.leader_id),
                    Ok(answer) => return Ok(Ok((answer.status, answer.body))),
                    Err(error) if method == "DELETE" => return Ok(Err(error)),
                    Err(error) => return Err(error),
                }
            }
            Err(ClientError::rejected(ErrorCode::LeaderNotAvailable, operation()))
        };
        self.client.retrying(timeout, &operation, attempt).await?
    }
}
