//! A server that does as little as possible for a Produce request: the baseline of `benches/minimal_server.py`.
//!
//! Usage: `minimal_server LISTEN BROKER [FOLDER]`. It acknowledges batches without checks, offsets, indexes or flushes.
//! With a folder, it appends them to one file per partition; otherwise it discards them. All other requests go to a
//! real broker, which must advertise the address of this server.

#![expect(clippy::disallowed_methods, clippy::print_stderr, reason = "a standalone benchmark program")]

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use headwater_protocol::messages::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use headwater_protocol::{ApiKey, frame};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const FRAME_BYTES_MAX: usize = 16 << 20;

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let (listen, broker) =
        arguments.next().zip(arguments.next()).ok_or("usage: minimal_server LISTEN BROKER [FOLDER]")?;
    let folder = arguments.next().map(PathBuf::from);
    for client in TcpListener::bind(listen)?.incoming() {
        let (client, broker, folder) = (client?, TcpStream::connect(&broker)?, folder.clone());
        std::thread::spawn(move || {
            if let Err(error) = serve(client, broker, folder.as_deref()) {
                eprintln!("connection failed: {error}");
            }
        });
    }
    Ok(())
}

fn serve(mut client: TcpStream, mut broker: TcpStream, folder: Option<&Path>) -> Result<()> {
    client.set_nodelay(true)?;
    let mut files = BTreeMap::new();
    let (mut buffer, mut filled) = (BytesMut::zeroed(FRAME_BYTES_MAX), 0);
    loop {
        match client.read(&mut buffer[filled..])? {
            0 => return Ok(()),
            count => filled += count,
        }
        // All requests of one read are answered with one write.
        let (received, mut start, mut responses) = (buffer.freeze(), 0, Vec::new());
        while let Some(prefix) = received[start..filled].first_chunk() {
            let end = start + prefix.len() + frame::frame_length(*prefix, FRAME_BYTES_MAX - prefix.len())?;
            if end > filled {
                break;
            }
            let request = received.slice(start + prefix.len()..end);
            if request.starts_with(&(ApiKey::Produce as i16).to_be_bytes()) {
                let response = produce(request, folder, &mut files)?;
                responses.extend(frame::length_prefix(response.len())?);
                responses.extend_from_slice(&response);
            } else {
                forward(&received[start..end], &mut broker, &mut responses)?;
            }
            start = end;
        }
        client.write_all(&responses)?;
        buffer = received.into();
        buffer.copy_within(start..filled, 0);
        filled -= start;
    }
}

fn forward(request: &[u8], broker: &mut TcpStream, responses: &mut Vec<u8>) -> Result<()> {
    broker.write_all(request)?;
    let mut prefix = [0; 4];
    broker.read_exact(&mut prefix)?;
    responses.extend(prefix);
    broker.take(frame::frame_length(prefix, FRAME_BYTES_MAX)? as u64).read_to_end(responses)?;
    Ok(())
}

fn produce(request: Bytes, folder: Option<&Path>, files: &mut BTreeMap<i32, File>) -> Result<Bytes> {
    let (header, request) = frame::decode_request::<ProduceRequest>(request)?;
    let mut response = ProduceResponse::default();
    for topic in request.topic_data {
        let mut partition_responses = Vec::new();
        for data in topic.partition_data {
            if let Some(folder) = folder {
                let file = match files.entry(data.index) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        entry.insert(File::create(folder.join(format!("{}.log", data.index)))?)
                    }
                };
                file.write_all(&data.records.unwrap_or_default())?;
            }
            partition_responses.push(PartitionProduceResponse { index: data.index, ..Default::default() });
        }
        response.responses.push(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses,
        });
    }
    Ok(frame::encode_response(&response, ApiKey::Produce, header.api_version, header.correlation_id)?
        .into_bytes())
}
