//! The requests of Redis clients: the parser alone, and the commands behind it.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};

use bytes::BytesMut;
use dynamo_config::access::AccessTable;
use dynamo_config::settings::Settings;
use dynamo_messages::{ClientFrame, Failure, Reply, decode_client, encode_client};
use dynamo_redis::RedisServer;
use dynamo_redis::request::{Parsed, Parser, ProtocolError};
use dynamo_service::clock::Clock;
use dynamo_service::input::{Input, NodeHandle};
use dynamo_types::Replication;

use super::fuzz;

/// Small, so that mutated lengths reach it.
const REQUEST_BYTES_MAX: usize = 1000;

/// What the parser finds if the stream arrives in pieces of this size.
fn parse(stream: &[u8], piece: usize) -> Result<Vec<Parsed>, ProtocolError> {
    let (mut parser, mut input) = (Parser::new(REQUEST_BYTES_MAX), BytesMut::new());
    let mut found = Vec::new();
    for piece in stream.chunks(piece) {
        input.extend_from_slice(piece);
        loop {
            match parser.parse(&mut input, false, |bytes| bytes <= REQUEST_BYTES_MAX)? {
                Parsed::Incomplete => break,
                Parsed::Waiting => panic!("the parser asks for memory beyond its bound"),
                parsed => found.push(parsed),
            }
        }
    }
    Ok(found)
}

#[test]
fn a_stream_is_parsed_or_refused_alike_however_it_is_cut() {
    let streams = [
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\na\r\nb\r\n*1\r\n$4\r\nPING\r\n",
        "*0\r\n*-1\r\n\r\n*2\r\n$4\r\nECHO\r\n$0\r\n\r\n",
        "set \"a \\x41\\n\" 'b\\'c'\r\nget k\n",
    ];
    fuzz("RESP", &streams, |stream| {
        let whole = parse(stream, usize::MAX);
        assert_eq!(parse(stream, 1), whole);
        whole.is_ok_and(|found| !found.is_empty())
    });
}

#[test]
fn commands_are_refused_or_fit_to_be_sent_to_other_nodes() {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.unwrap();
    let _entered = runtime.enter();
    let (node, mut inputs) = NodeHandle::channel(4096);
    let (settings, three) = (Settings::defaults("/".as_ref()), Replication::new(3).unwrap());
    let (any_port, tokens) = (([127, 0, 0, 1], 0).into(), AccessTable::default());
    let server =
        RedisServer::bind(any_port, node, Clock::start(), three, &settings, tokens).unwrap();
    let address = server.local_address().unwrap();
    let (_stop, stopped) = tokio::sync::watch::channel(false);
    runtime.spawn(server.run(stopped));
    runtime.spawn(async move {
        while let Some(Input::Request { request, answer }) = inputs.recv().await {
            let frame = ClientFrame::Request { id: 1, request };
            // This error shows that a command passed all checks.
            let is_fit = decode_client(encode_client(&frame)) == Ok(frame);
            let failure = if is_fit { Failure::StorageFull } else { Failure::StorageFailed };
            let _sent = answer.send(Reply::Failed(failure));
        }
    });
    let commands = [
        "SET k v NX GET PX 1000",
        "GETEX k EXAT 4100000000",
        "PEXPIRE k 1000 XX GT",
        "SETRANGE k 10 v",
        "HRANDFIELD k -5 WITHVALUES",
        "ZADD k XX CH 1.5 a -inf b",
        "ZRANGE k (5 1 BYSCORE REV LIMIT 1 2",
        "ZRANGE k [a + BYLEX",
        "SCAN 17 MATCH a[b-c]* COUNT 10 TYPE set",
        "HELLO 3 AUTH default x SETNAME n\nSELECT 1\nMULTI\nINCRBY k 5\nRENAME k l\nEXEC",
        "EVALSHA 628bd136a573a06b346879695681af12ccef300f 1 k 60 1",
    ];
    // A task that panics sends nothing, but the last reply of a sound connection is that of `QUIT`.
    fuzz("Redis command", &commands, |command| {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.write_all(&[command, b"\r\nQUIT\r\n"].concat()).unwrap();
        socket.shutdown(Shutdown::Write).unwrap();
        let mut replies = Vec::new();
        socket.read_to_end(&mut replies).unwrap();
        let replies = String::from_utf8_lossy(&replies);
        assert!(replies.ends_with("+OK\r\n") || replies.contains("Protocol error"), "{replies}");
        assert!(!replies.contains("storage-failed") && !replies.contains("internal"), "{replies}");
        replies.contains("storage-full")
    });
}
