//! A minimal client that sends and receives single frames.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use headwater_broker::BrokerHandle;
use headwater_env::net::{Connection, MemoryConnection, TcpStream, connect};
use headwater_env::sim::SimEnv;
use headwater_protocol::{Request, frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Larger than any frame of a test broker.
const FRAME_BYTES_MAX: usize = 256 * 1024 * 1024;

enum Wire {
    Tcp { stream: TcpStream, received: BytesMut },
    Memory(MemoryConnection),
}

pub(crate) struct Client {
    wire: Wire,
    next_id: i32,
}

impl Client {
    pub(crate) async fn tcp(address: SocketAddr) -> Client {
        let stream = connect(&address.ip().to_string(), address.port()).await.unwrap();
        Client { wire: Wire::Tcp { stream, received: BytesMut::new() }, next_id: 0 }
    }

    pub(crate) async fn memory(broker: &BrokerHandle) -> Client {
        let network = broker.memory_network().unwrap();
        let connection = network.connect(broker.node_id()).await.unwrap();
        Client { wire: Wire::Memory(connection), next_id: 0 }
    }

    /// Connects from the machine `env` over the simulated network, which a broker treats as TCP.
    pub(crate) async fn simulated(env: &SimEnv, address: SocketAddr) -> Client {
        let connected = env.connect(&address.ip().to_string(), address.port()).await;
        let Ok(Connection::Memory(connection)) = connected else { panic!("{connected:?}") };
        Client { wire: Wire::Memory(connection), next_id: 0 }
    }

    /// Sends a request and returns its correlation id.
    pub(crate) async fn send<R: Request>(&mut self, request: &R, version: i16) -> i32 {
        self.next_id += 1;
        let encoded = frame::encode_request(request, version, self.next_id, Some("test".into())).unwrap();
        self.send_frame(encoded.into_bytes()).await;
        self.next_id
    }

    /// Sends encoded requests in one write, so that the broker receives them together; TCP only.
    pub(crate) async fn send_together(&mut self, requests: impl IntoIterator<Item = Bytes>) {
        let framed = |request: Bytes| [&frame::length_prefix(request.len()).unwrap()[..], &request].concat();
        self.send_bytes(&requests.into_iter().flat_map(framed).collect::<Vec<u8>>()).await;
    }

    /// Sends a frame with any content, valid or not.
    pub(crate) async fn send_frame(&mut self, bytes: Bytes) {
        match &mut self.wire {
            Wire::Tcp { stream, .. } => {
                let prefix = frame::length_prefix(bytes.len()).unwrap();
                stream.write_all(&[&prefix[..], &bytes].concat()).await.unwrap();
            }
            Wire::Memory(connection) => connection.send(vec![bytes]).await.unwrap(),
        }
    }

    /// Sends bytes without a length prefix; TCP only.
    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) {
        let Wire::Tcp { stream, .. } = &mut self.wire else { panic!("memory has no raw bytes") };
        // The broker may have closed already.
        let _ = stream.write_all(bytes).await;
    }

    /// Waits for the next frame; `None` once the broker has closed the connection.
    pub(crate) async fn receive_frame(&mut self) -> Option<Bytes> {
        match &mut self.wire {
            Wire::Tcp { stream, received } => loop {
                if let Some(frame) = frame::split_frame(received, FRAME_BYTES_MAX).unwrap() {
                    return Some(frame);
                }
                match stream.read_buf(received).await {
                    Ok(0) | Err(_) => return None,
                    Ok(_) => {}
                }
            },
            Wire::Memory(connection) => connection.recv().await.unwrap().map(|chunks| chunks.concat().into()),
        }
    }

    /// Waits for the next response, decodes it as that of `R` in `version`, and returns it with its correlation id.
    pub(crate) async fn receive<R: Request>(&mut self, version: i16) -> (i32, R::Response) {
        let frame = self.receive_frame().await.expect("the broker closed the connection");
        frame::decode_response::<R>(frame, version).unwrap()
    }

    /// Sends a request and waits for the response.
    pub(crate) async fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        let id = self.send(request, version).await;
        let (answered, response) = self.receive::<R>(version).await;
        assert_eq!(answered, id);
        response
    }

    /// Like [`call`](Self::call), but returns `None` if the broker stops before it responds.
    pub(crate) async fn try_call<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        let Wire::Memory(connection) = &mut self.wire else { panic!("only for memory connections") };
        let encoded = frame::encode_request(request, version, 0, None).unwrap();
        connection.send(encoded.into_chunks()).await.ok()?;
        let frame = self.receive_frame().await?;
        Some(frame::decode_response::<R>(frame, version).unwrap().1)
    }

    /// Waits for the next frame and returns whether the broker closed the connection instead.
    pub(crate) async fn is_closed(&mut self) -> bool {
        self.receive_frame().await.is_none()
    }
}

/// Encodes a request for [`Client::send_together`].
pub(crate) fn encode<R: Request>(request: &R, version: i16) -> Bytes {
    frame::encode_request(request, version, 0, None).unwrap().into_bytes()
}
