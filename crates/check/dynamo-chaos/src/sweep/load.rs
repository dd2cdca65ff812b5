//! Sends a case in one way. The clients only count on the end of the replies, so that they stay cheap.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_messages::Request;
use dynamo_messages::encoding::{ClientFrame, encode_client};
use dynamo_transport::{Endpoint, EndpointConfig, Event, HelloConfig, Lane, Limits};
use dynamo_types::{Format, RequestId};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::cases::{Case, Form};
use super::options::Way;
use super::stage::{Stage, Target};
use crate::redis::command;

const REPEATS: usize = 100;
const CONNECTIONS: usize = 400;
/// One in so many connections of a crowd never reads.
const ONE_DEAF_IN: usize = 4;
/// With so many short keys, a Redis request has its largest size.
const KEYS_MAX: usize = 120_000;
/// The clients of a trial leave after this time. The node's queues are full long before.
const TRIAL_TIME_MAX: Duration = Duration::from_secs(4);
/// A single request must be answered within this time, even by programs that are not optimised.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);
/// The reply to the last command of a Redis client.
const LAST_REPLY: &[u8] = b"$9\r\nlast word\r\n";
/// The replies of a node that has not understood a case.
const MISTAKES: [&str; 4] = ["-ERR syntax", "-ERR wrong number", "-ERR unknown", "HTTP/1.1 405"];

/// Makes each native request a new one.
static REQUESTS: AtomicU64 = AtomicU64::new(1);

/// Returns when all clients that read have their replies, or after the trial's time.
pub(super) async fn send(stage: &Stage, case: &Case, target: &Target, way: Way) -> Result<()> {
    let repeats = if matches!(way, Way::Pipeline | Way::Transaction) { REPEATS } else { 1 };
    let (mut readers, mut deaf) = (JoinSet::new(), JoinSet::new());
    let text = match case.form {
        Form::Redis(template) => Some((
            stage.redis_address(1)?,
            redis_requests(stage, (case.name, template), target, way),
        )),
        Form::Http(line, body) => {
            let request = |number| http_request(line, body, target, number == repeats);
            Some((stage.http_address(), (1..=repeats).flat_map(request).collect()))
        }
        Form::Native(_) => None,
    };
    for number in 1..=if way == Way::Crowd { CONNECTIONS } else { 1 } {
        let reads = number % ONE_DEAF_IN != 0;
        let clients = if reads { &mut readers } else { &mut deaf };
        if let Some((address, requests)) = text.clone() {
            clients.spawn(over_tcp(address, requests, reads));
        } else if let Form::Native(make) = case.form {
            let id = || RequestId(REQUESTS.fetch_add(1, Ordering::Relaxed).into());
            let requests = (0..repeats).map(|_| make(target, id())).collect();
            clients.spawn(over_quic(
                endpoint_config(stage)?,
                stage.cluster.quic(1),
                requests,
                reads,
            ));
        }
    }
    if way == Way::Alone {
        let ended = timeout(ANSWER_TIME_MAX, readers.join_all()).await.context("no answer")?;
        let start = ended.into_iter().next().context("no client")??;
        ensure!(!MISTAKES.iter().any(|it| start.contains(it)), "the case is malformed: {start}");
    } else if let Ok(ended) = timeout(TRIAL_TIME_MAX, readers.join_all()).await {
        // A busy node may close connections, but must not close them all.
        ended.into_iter().reduce(Result::or).context("no client")??;
    }
    Ok(())
}

/// The words of a command. `KEY` is the key, and `OTHER` another one. `KEYS` is the key `count` times, `COUNT`
/// that number, and `ENTRIES` as many keys with values. `VALUE` is the largest one. `MEMBERS` are many, which
/// `FIELDS` and `SCORES` pair with a number.
fn words((name, template): (&str, &str), target: &Target, count: usize) -> Vec<Bytes> {
    let (key, one) = (target.name.key.as_bytes().clone(), Bytes::from("1"));
    let members = target.members.iter().cloned();
    let word = |word: &str| -> Vec<Bytes> {
        match word {
            "KEY" => vec![key.clone()],
            "OTHER" => vec!["other".into()],
            "KEYS" => vec![key.clone(); count],
            "COUNT" => vec![count.to_string().into()],
            "ENTRIES" => (0..count.div_ceil(2)).flat_map(|_| [key.clone(), one.clone()]).collect(),
            "VALUE" => vec![target.value.clone()],
            "MEMBERS" => members.clone().collect(),
            "FIELDS" => members.clone().flat_map(|field| [field, one.clone()]).collect(),
            "SCORES" => members.clone().flat_map(|member| [one.clone(), member]).collect(),
            word => vec![word.to_owned().into()],
        }
    };
    name.split('|').chain(template.split_whitespace()).flat_map(word).collect()
}

fn redis_requests(stage: &Stage, case: (&str, &str), target: &Target, way: Way) -> Bytes {
    let packed = |words: &[Bytes]| {
        command(Vec::from_iter(words.iter().map(|word| &word[..]))).get_packed_command()
    };
    let plain = |line: &str| crate::redis::line(line).get_packed_command();
    let words = words(case, target, if way == Way::Keys { KEYS_MAX / stage.shrink } else { 1 });
    let requests = match way {
        Way::Alone | Way::Keys | Way::Crowd => packed(&words),
        Way::Pipeline => packed(&words).repeat(REPEATS),
        Way::Transaction => {
            [plain("MULTI"), packed(&words).repeat(REPEATS), plain("EXEC")].concat()
        }
        Way::Script => {
            // Lua passes at most 8,000 values.
            let text = format!(
                "for i = 1, {REPEATS} do redis.pcall(unpack(ARGV, 1, math.min(#ARGV, 7000))) end"
            );
            let head = ["EVAL".into(), text.into(), "1".into(), target.name.key.as_bytes().clone()];
            packed(&[&head[..], &words].concat())
        }
    };
    let last = command(("ECHO", "last word")).get_packed_command();
    [plain(&format!("SELECT {}", stage.database())), requests, plain("DISCARD"), last]
        .concat()
        .into()
}

/// In the request line, `BUCKET` and `KEY` are those of the target. In the body, `VALUE` is the largest one,
/// and `MEMBERS` are many strings.
fn http_request(line: &str, body: &str, target: &Target, is_last: bool) -> Vec<u8> {
    let line = line
        .replace("BUCKET", target.name.bucket.as_str())
        .replace("KEY", &target.name.key.to_string());
    let members = || {
        Vec::from_iter(target.members.iter().map(|it| format!("\"{}\"", it.escape_ascii())))
            .join(",")
    };
    let body = match body {
        "VALUE" => target.value.to_vec(),
        _ if body.contains("MEMBERS") => body.replace("MEMBERS", &members()).into_bytes(),
        _ => body.into(),
    };
    let (length, connection) = (body.len(), if is_last { "close" } else { "keep-alive" });
    let head = format!(
        "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: {connection}\r\nContent-Length: {length}\r\n\r\n"
    );
    [head.into_bytes(), body].concat()
}

/// Sends the requests, and reads until the last reply or the end of the stream. Returns the first replies.
async fn over_tcp(address: SocketAddr, requests: Bytes, reads: bool) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let (mut reader, mut writer) = stream.split();
    let write = async {
        // The node may refuse a request and close, before it has read the rest.
        let _written = writer.write_all(&requests).await;
        std::future::pending().await
    };
    let read = async {
        let (mut buffer, mut start, mut end) = (vec![0; 64 << 10], String::new(), Vec::new());
        while !end.ends_with(LAST_REPLY) {
            let read = match reader.read(&mut buffer).await {
                Ok(0) => break,
                Ok(count) => &buffer[..count],
                Err(_) if !start.is_empty() => break,
                Err(error) => return Err(error.into()),
            };
            start += &String::from_utf8_lossy(
                &read[..read.len().min(100_usize.saturating_sub(start.len()))],
            );
            end.drain(..end.len().saturating_sub(LAST_REPLY.len()));
            end.extend(&read[read.len().saturating_sub(LAST_REPLY.len())..]);
        }
        Ok(start)
    };
    tokio::select! {
        never = write => never,
        start = read, if reads => start,
    }
}

fn endpoint_config(stage: &Stage) -> Result<EndpointConfig> {
    let client = dynamo_testbed::client_config(stage.cluster.directory(), [])?;
    let hello = HelloConfig {
        version_min: Format::FIRST.0,
        version_max: Format::NEWEST.0,
        fingerprint: Vec::new(),
    };
    // A client that does not read keeps about one reply, and the node must keep the rest.
    let limits = Limits { event_bytes_max: Limits::default().frame_bytes_max, ..Limits::default() };
    let listen = SocketAddr::new(stage.cluster.quic(1).ip(), 0);
    Ok(EndpointConfig { listen, identity: client.identity, trust: client.trust, hello, limits })
}

async fn over_quic(
    config: EndpointConfig,
    address: SocketAddr,
    requests: Vec<Request>,
    reads: bool,
) -> Result<String> {
    let (endpoint, mut events) = Endpoint::bind(config)?;
    let link = endpoint.dial(address, None).await?;
    let mut unanswered = 0_usize;
    for (id, request) in (0..).zip(requests) {
        // The rest of a pipeline that outgrows the link's queue stays unsent.
        let frame = encode_client(&ClientFrame::Request { id, request });
        unanswered += usize::from(link.sender.send(Lane::Foreground(0), frame).is_ok());
    }
    ensure!(unanswered > 0, "the link takes no request");
    if !reads {
        return std::future::pending().await;
    }
    while unanswered > 0 {
        match events.next().await.context("the endpoint has ended")? {
            Event::Frames { frames, .. } => unanswered = unanswered.saturating_sub(frames.len()),
            Event::Disconnected { reason, .. } => {
                anyhow::bail!("the node has closed the link: {reason}")
            }
            Event::Connected(_) | Event::Datagram { .. } => {}
        }
    }
    link.sender.close();
    Ok(String::new())
}
