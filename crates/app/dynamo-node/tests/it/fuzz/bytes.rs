//! The decoders of what nodes store and send. Most samples are the golden bytes.

use std::fmt::Debug;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use dynamo_membership::{
    BucketEntry, Gossip, GossipConfig, GossipEffect, GossipEvent, Members, Swim, SwimConfig,
    SwimEffect, SwimEvent, SwimIdentity, WantedLayout,
};
use dynamo_messages::{decode_client, decode_peer, encode_client, encode_peer};
use dynamo_protocol::rows::{self, Checkpoint, CheckpointNames, JournalRow, Report, TimeRow};
use dynamo_register::{AcceptorState, Answer, Register, Request};
use dynamo_ring::ReplicaSet;
use dynamo_transport::PeerName;
use dynamo_transport::frame::{self, FrameDecoder};
use dynamo_transport::hello::{HELLO_HEADER_BYTES, Hello, HelloHeader};
use dynamo_types::{ClusterId, Instant, NodeId, PartitionCount, Replication};
use dynamo_versioning::{ClientContext, ContextKey, DotSet, StoredRecord};

use super::fuzz;

/// The golden bytes of a crate, of all formats, whose names begin with `prefix`.
fn golden(package: &str, prefix: &str) -> Vec<Bytes> {
    let list = |folder| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../{package}/testdata"));
    let mut files: Vec<_> = list(testdata).flat_map(list).collect();
    files.retain(|file| file.file_name().unwrap().to_str().unwrap().starts_with(prefix));
    files.sort();
    let read = |file| {
        let digits = fs::read_to_string(file).unwrap().replace('\n', "");
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        (0..digits.len()).step_by(2).map(byte).collect()
    };
    files.iter().map(read).collect()
}

fn stored(prefix: &str) -> Vec<Bytes> {
    golden("protocol/dynamo-protocol", prefix)
}

/// Fuzzes a decoder with those candidates that it accepts. What it decodes must survive a round trip.
fn codec<T: PartialEq + Debug>(
    name: &str,
    mut candidates: Vec<Bytes>,
    decode: impl Fn(Bytes) -> Option<T>,
    encode: impl Fn(&T) -> Bytes,
) {
    candidates.retain(|bytes| decode(bytes.clone()).is_some());
    assert!(!candidates.is_empty(), "{name} has no samples");
    fuzz(name, &candidates, |input| {
        let Some(value) = decode(Bytes::copy_from_slice(input)) else { return false };
        assert_eq!(decode(encode(&value)), Some(value));
        true
    });
}

fn checksum(purpose: &str, body: &[u8]) -> [u8; 32] {
    blake3::hash(&[format!("dynamo {purpose} 1").as_bytes(), body].concat()).into()
}

/// Renews the checksum at the end, which would otherwise keep every mutation from the parser.
fn resealed(purpose: &str, input: &[u8]) -> Vec<u8> {
    match input.split_last_chunk::<16>() {
        Some((body, _)) => [body, &checksum(purpose, body)[..16]].concat(),
        None => input.to_vec(),
    }
}

#[test]
fn records_and_other_rows_are_decoded_or_refused() {
    let count = PartitionCount::new(8).unwrap();
    codec("record", stored("object"), |row| StoredRecord::decode(&row).ok(), StoredRecord::encode);
    codec(
        "hint",
        stored("hint"),
        |row| rows::decode_hint(&row),
        |hint| rows::encode_hint(hint.0, &hint.1),
    );
    codec(
        "journal",
        stored("journal"),
        |row| JournalRow::decode(&row),
        |(at, row)| row.encode(*at),
    );
    codec(
        "checkpoint",
        stored("checkpoint"),
        |row| Checkpoint::decode(&row, count),
        Checkpoint::encode,
    );
    codec(
        "checkpoint names",
        stored("checkpoint_names"),
        |row| CheckpointNames::decode(&row),
        CheckpointNames::encode,
    );
    codec("time", stored("time"), |row| TimeRow::decode(&row), |row| row.encode());
    codec("report", stored("report"), |row| Report::decode(&row), Report::encode);
    codec("bucket", stored("bucket"), |row| BucketEntry::decode(&row).ok(), BucketEntry::encode);
    fuzz("row key", &[stored("object_key"), stored("hint_key")].concat(), |key| {
        let key = Bytes::copy_from_slice(key);
        rows::parse_object_key(&key).is_some() | rows::parse_hint_key(&key).is_some()
    });
}

#[test]
fn partition_configurations_are_decoded_or_refused() {
    let decode = |input: Bytes| Register::decode(&resealed("register", &input)).ok();
    codec("register", stored("register"), decode, Register::encode);
    let decode = |input: Bytes| AcceptorState::decode(&resealed("acceptor", &input)).ok();
    codec("acceptor", stored("acceptor"), decode, AcceptorState::encode);
    let decode = |input: Bytes| Request::decode(&resealed("register request", &input)).ok();
    codec("register request", stored("request"), decode, Request::encode);
    let decode = |input: Bytes| Answer::decode(&resealed("register answer", &input)).ok();
    codec("register answer", stored("answer"), decode, Answer::encode);

    let (count, n) = (PartitionCount::new(8).unwrap(), Replication::new(3).unwrap());
    let sets = vec![ReplicaSet::new(&[3, 1, 2].map(NodeId)).unwrap(); 8];
    let mut layouts = stored("wanted_layout");
    layouts.push(WantedLayout::after(None, NodeId(1), Some(sets)).encode());
    let decode =
        |input: Bytes| WantedLayout::decode(&resealed("wanted layout", &input), count, n).ok();
    codec("target layout", layouts, decode, WantedLayout::encode);
}

#[test]
fn frames_are_decoded_or_refused() {
    let frames = golden("model/dynamo-messages", "");
    codec("peer message", frames.clone(), |frame| decode_peer(frame).ok(), encode_peer);
    codec("client message", frames, |frame| decode_client(frame).ok(), encode_client);

    let framed = |payload: &[u8]| [&frame::header(payload)[..], payload].concat();
    fuzz("frame stream", &[[framed(b"first"), framed(b""), framed(b"third")].concat()], |input| {
        let (mut decoder, mut frames) = (FrameDecoder::new(1000), Vec::new());
        let is_sound = input
            .chunks(7)
            .all(|chunk| decoder.push(Bytes::copy_from_slice(chunk), &mut frames).is_ok());
        assert!(
            input.starts_with(&frames.iter().flat_map(|frame| framed(frame)).collect::<Vec<_>>())
        );
        is_sound && decoder.is_at_boundary()
    });

    let name = PeerName::new("node").unwrap();
    let hello = Hello { version_min: 1, version_max: 2, name, fingerprint: vec![7; 8] };
    let decode = |input: Bytes| {
        let (&(mut header), body) = input.split_first_chunk::<HELLO_HEADER_BYTES>()?;
        header[3..].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
        HelloHeader::decode(header).ok()?.decode_body(body).ok()
    };
    codec("hello", vec![hello.encode().into()], decode, |hello| hello.encode().into());
}

#[test]
fn contexts_open_only_as_they_were_sealed() {
    let (_, name) = rows::parse_object_key(&stored("object_key")[0]).unwrap();
    let (sealed, key) = (stored("client_context"), ContextKey::derive(&[7; 32]));
    let open = |text: &[u8]| {
        ClientContext::open(&String::from_utf8_lossy(text), &key, ClusterId(77), &name)
    };
    fuzz("context", &sealed, |text| {
        let opens = open(text).is_ok();
        assert_eq!(opens, sealed.iter().any(|sample| sample == text));
        opens
    });
    let encode = |dots: &DotSet| {
        let mut bytes = Vec::new();
        dots.encode(&mut bytes);
        Bytes::from(bytes)
    };
    let dots = encode(&open(&sealed[0]).unwrap().dots);
    codec("dots of a context", vec![dots], |bytes| Some(DotSet::decode(&bytes).ok()?.0), encode);
}

#[test]
fn gossip_leaves_members_that_a_node_can_read_back() {
    let decode = |input: Bytes| Members::decode(&resealed("gossip", &input)).ok();
    codec("members", stored("members"), decode, Members::encode);
    let members = Members::decode(&stored("members")[0]).unwrap();
    fuzz("gossip", &stored("gossip"), |input| {
        let mut gossip =
            Gossip::new(Instant::ZERO, GossipConfig::new(NodeId(1)), members.clone(), 1);
        let bytes = resealed("gossip", input).into();
        gossip.handle(Instant::ZERO, GossipEvent::Received { from: NodeId(2), bytes });
        assert_eq!(&Members::decode(&gossip.members().encode()).unwrap(), gossip.members());
        !std::iter::from_fn(|| gossip.poll_effect())
            .any(|effect| matches!(effect, GossipEffect::Refused { .. }))
    });
}

#[test]
fn liveness_datagrams_are_handled_or_refused() {
    // What a node does if it starts, receives a datagram from the other node, and waits a while.
    let effects = |node: u64, datagram: Option<Bytes>| {
        let identity = SwimIdentity { node: NodeId(node), incarnation: 1 };
        let mut swim = Swim::new(SwimConfig::default(), identity, 1);
        swim.handle(Instant::ZERO, SwimEvent::Members([1, 2].map(NodeId).into()));
        if let Some(bytes) = datagram {
            swim.handle(Instant::ZERO, SwimEvent::Datagram { from: NodeId(3 - node), bytes });
        }
        (0..8).for_each(|_| swim.handle_timeout(swim.poll_timeout().unwrap_or(Instant::ZERO)));
        std::iter::from_fn(move || swim.poll_effect())
    };
    let sent =
        |effect| if let SwimEffect::Send { bytes, .. } = effect { Some(bytes) } else { None };
    let samples: Vec<_> = effects(2, effects(1, None).find_map(sent)).filter_map(sent).collect();
    fuzz("liveness datagram", &samples, |input| {
        let mut input = input.to_vec();
        if let Some(([_version, tag @ ..], body)) = input.split_first_chunk_mut::<5>() {
            tag.copy_from_slice(&checksum("swim", body)[..4]);
        }
        !effects(1, Some(input.into())).any(|effect| matches!(effect, SwimEffect::Refused { .. }))
    });
}
