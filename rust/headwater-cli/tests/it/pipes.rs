//! Pipes with empty, endless and binary data, and closed pipes.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin};

use rustix::process::Signal;

use crate::support::{Server, server, signal, wait};

#[test]
fn empty_and_binary_lines_are_records() {
    let (server, _directory) = server();
    for (number, (input, count)) in
        [(&b""[..], 0), (b"\n", 1), (b"no end", 1), (b"a\n\nb", 3), (b"\0\xff\0\n\0", 2)]
            .into_iter()
            .enumerate()
    {
        let topic = format!("t{number}");
        server.create(&topic, "1");
        let done = server.run_with(&["produce", &topic, "--keep-blank-lines"], input).ok();
        let records = if count == 1 { "1 record".to_owned() } else { format!("{count} records") };
        assert_eq!(done.stderr, format!("produced {records} to `{topic}`\n"));
        let mut expected = input.to_vec();
        if !input.is_empty() && !input.ends_with(b"\n") {
            expected.push(b'\n');
        }
        assert_eq!(server.run(&["consume", &topic]).ok().stdout, expected);
    }
}

#[test]
fn text_from_windows_is_read_without_its_blank_lines() {
    let (server, _directory) = server();
    server.create("t", "1");
    server.run_with(&["produce", "t"], "\u{feff}a\r\n\r\nb\r\n".as_bytes()).ok();
    assert_eq!(server.run(&["consume", "t"]).ok().stdout, b"a\nb\n");
}

#[test]
fn a_binary_value_is_unchanged() {
    let (server, _directory) = server();
    server.create("t", "1");
    // With another delimiter, newlines are ordinary bytes.
    let value: Vec<u8> = (0..300_000_u32).map(|number| (number % 255) as u8).collect();
    server.run_with(&["produce", "t", "-D", "\\xff"], &value).ok();
    assert_eq!(server.run(&["consume", "t", "--format", "%v"]).ok().stdout, value);
}

#[test]
fn a_line_that_is_too_long_is_rejected_before_its_end() {
    let (server, _directory) = server();
    server.create("t", "1");
    let mut input = b"short\n".to_vec();
    input.resize(8 << 20, b'x');
    let done = server.run_with(&["produce", "t"], &input);
    assert_eq!(done.code, Some(1));
    assert!(done.stderr.contains("error: line 2: longer than max.request.size=1048576"), "{done:?}");
    assert!(done.stderr.contains("hint: raise it with `-X max.request.size=BYTES`"), "{done:?}");
    assert_eq!(server.run(&["consume", "t"]).ok().stdout, b"short\n");
}

#[test]
fn a_reader_that_closes_the_pipe_is_not_an_error() {
    let (server, _directory) = server();
    server.create("t", "1");
    let line = "x".repeat(1000) + "\n";
    server.run_with(&["produce", "t"], line.repeat(2000).as_bytes()).ok();
    let mut child = server.spawn(&["consume", "t", "--follow"]);
    let mut first = String::new();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    stdout.read_line(&mut first).unwrap();
    assert_eq!(first, line);
    drop(stdout);
    assert_eq!(wait(&mut child).code(), Some(0));
    let mut stderr = String::new();
    child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    assert_eq!(stderr, "");
}

#[test]
fn records_are_delivered_while_the_input_is_open() {
    let (server, _directory) = server();
    server.create("t", "1");
    let mut producer = server.spawn(&["produce", "t"]);
    let mut consumer = server.spawn(&["consume", "t", "--follow"]);
    let mut input = producer.stdin.take().unwrap();
    let mut output = BufReader::new(consumer.stdout.take().unwrap());
    for number in 0..3 {
        writeln!(input, "line {number}").unwrap();
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        assert_eq!(line, format!("line {number}\n"), "delivered before the end of the input");
    }
    drop(input);
    assert_eq!(wait(&mut producer).code(), Some(0));
    signal(&consumer, Signal::INT);
    assert_eq!(wait(&mut consumer).code(), Some(130));
}

/// Starts a producer, and returns when it holds the record `read`, which waits for `linger.ms`.
fn lingering_producer(server: &Server) -> (Child, ChildStdin) {
    server.create("t", "1");
    let mut producer =
        server.spawn(&["produce", "t", "-X", "linger.ms=80000", "-X", "delivery.timeout.ms=120000"]);
    let mut input = producer.stdin.take().unwrap();
    writeln!(input, "read").unwrap();
    // This unfinished line is longer than the pipe and the command's buffers, so the first line has left them.
    input.write_all(&vec![b'x'; 900_000]).unwrap();
    (producer, input)
}

#[test]
fn an_interrupted_producer_delivers_what_it_has_read() {
    let (server, _directory) = server();
    let (mut producer, _input) = lingering_producer(&server);
    signal(&producer, Signal::TERM);
    assert_eq!(wait(&mut producer).code(), Some(130));
    assert_eq!(server.run(&["consume", "t"]).ok().stdout, b"read\n");
}

#[test]
fn a_consumer_with_blocked_output_handles_signals() {
    let (server, _directory) = server();
    server.create("t", "1");
    server.run_with(&["produce", "t"], &vec![b'x'; 900_000]).ok();
    let mut consumer = server.spawn(&["consume", "t"]);
    // The consumer has begun to write a value that is larger than the pipe, so it blocks forever.
    consumer.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    signal(&consumer, Signal::INT);
    assert_eq!(wait(&mut consumer).code(), Some(130));
}

#[test]
fn a_second_signal_skips_the_clean_shutdown() {
    let (server, _directory) = server();
    let (mut producer, _input) = lingering_producer(&server);
    // A clean shutdown would wait for the paused server, and then print a summary.
    signal(&server.child, Signal::STOP);
    // The producer receives both signals when it continues. Two equal signals would be merged.
    for next in [Signal::STOP, Signal::INT, Signal::TERM, Signal::CONT] {
        signal(&producer, next);
    }
    assert_eq!(wait(&mut producer).code(), Some(130));
    let mut stderr = String::new();
    producer.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    assert!(!stderr.contains("produced"), "{stderr}");
}
