//! Sends a case in one way. The clients only count on the end of the replies, so that they stay cheap.
//!
//! Clients that lack replies leave once one of them is answered, and the nodes' memory has been steady
//! for half a second. The trial ends when the nodes have finished what those clients left behind.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_chaos::clock::{now, pass};
use dynamo_messages::Reply;
use dynamo_testbed::redis::command;
use dynamo_transport::certificates::Authority;
use dynamo_transport::{EndpointConfig, PeerName};
use dynamo_types::RequestId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::cases::{Case, Form, Value};
use super::meter::Meter;
use super::native::{NativeLink, frame_of, reply_of};
use super::options::Way;
use super::stage::{FIRST, Stage, Target, member};

const REPEATS: usize = 100;
/// Clients that never read repeat their request, because the system's buffers hold the first replies.
const DEAF_REPEATS: usize = 4;
/// With a small value, they send as many requests as a native client may have in progress.
const SMALL_DEAF_REPEATS: usize = 1024;
/// A native client yields after so many bytes. Otherwise the links would time out while a crowd queues its 6 GB.
const BURST_BYTES: usize = 1 << 20;
/// With so many short keys, a Redis request has its largest size.
const KEYS_MAX: usize = 120_000;
/// The clients leave once the nodes' memory has grown by less than a 256th of its bound in this time.
const STEADY_TIME: Duration = Duration::from_millis(500);
/// Some client must be answered within this time, even by programs that are not optimised.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);
/// The replies to the first and the last command of a Redis client.
const FIRST_REPLY: &str = "+OK\r\n";
const LAST_REPLY: &[u8] = b"$9\r\nlast word\r\n";
/// The replies of a node that has not understood a case, or has not served it.
const FAILURES: [&str; 12] = [
    "-ERR syntax",
    "-ERR wrong number",
    "-ERR unknown",
    "HTTP/1.1 400",
    "HTTP/1.1 405",
    "-TRYAGAIN",
    "-ERR overloaded",
    "outcome-unknown",
    "HTTP/1.1 50",
    "Failed(Overloaded",
    "Failed(NotEnoughReplicas",
    "Failed(OutcomeUnknown",
];

/// Makes each native request a new one.
static REQUESTS: AtomicU64 = AtomicU64::new(1);

/// What one trial sends, and to which nodes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load<'a> {
    pub(super) stage: &'a Stage,
    pub(super) case: &'a Case,
    pub(super) target: &'a Target,
    pub(super) way: Way,
}

/// What a client does with its replies.
#[derive(Debug, Clone)]
enum Role {
    Deaf,
    /// It returns the beginning of its reply as text.
    Lone,
    /// It sets the flag at its first reply, or else when it has all.
    Reads {
        is_answered: Arc<AtomicBool>,
        by_first: bool,
    },
}

impl Role {
    fn note_reply(&self, is_last: bool) {
        if let Self::Reads { is_answered, by_first } = self {
            is_answered.fetch_or(is_last || *by_first, Ordering::Relaxed);
        }
    }
}

/// Returns when all clients that read have their replies. If that takes long, returns once one of them is
/// answered and the nodes' memory is steady, or once that passes its bound.
pub(super) async fn send(load: Load<'_>, meter: &Meter<'_>) -> Result<()> {
    let Load { stage, case, way, .. } = load;
    let clients = |role, count, repeats| start_clients(load, role, count, repeats);
    if way == Way::Alone {
        let ended = timeout(ANSWER_TIME_MAX, clients(Role::Lone, 1, 1)?.join_all()).await;
        let start = ended.context("no answer")?.pop().context("no client")??;
        ensure!(!FAILURES.iter().any(|it| start.contains(it)), "the case is not served: {start:?}");
        return Ok(());
    }
    let is_crowd = matches!(way, Way::Crowd | Way::CrowdWithKeys);
    let is_answered = Arc::new(AtomicBool::new(false));
    let role =
        Role::Reads { is_answered: Arc::clone(&is_answered), by_first: way == Way::Pipeline };
    let is_small = case.value.is_some_and(Value::is_small);
    let repeats = if is_small { SMALL_DEAF_REPEATS / stage.shrink } else { DEAF_REPEATS };
    let (crowd, bytes_max) = (stage.options.connections, stage.options.memory_bytes_max());
    let deaf = crowd / 4;
    let _deaf = is_crowd.then(|| clients(Role::Deaf, deaf, repeats)).transpose()?;
    let count = if is_crowd { crowd - deaf } else { 1 };
    let repeats = if way == Way::Pipeline { REPEATS } else { 1 };
    let mut all_ended = pin!(clients(role, count, repeats)?.join_all());
    let (mut before, until) = (0, now() + ANSWER_TIME_MAX);
    let mut grows = || {
        let peak = meter.peak_bytes()?;
        let grown = peak - std::mem::replace(&mut before, peak);
        anyhow::Ok(peak <= bytes_max && grown >= bytes_max / 256)
    };
    grows()?;
    loop {
        if let Ok(ended) = timeout(STEADY_TIME, &mut all_ended).await {
            // A busy node may close connections, but must not close them all.
            ended.into_iter().reduce(Result::or).context("no client")??;
            // Small replies pile up slowly, so the clients that never read stay for longer.
            let mut stays = is_small && is_crowd;
            while stays {
                pass(STEADY_TIME).await;
                stays = grows()?;
            }
            return Ok(());
        }
        let is_answered = is_answered.load(Ordering::Relaxed);
        if !grows()? && (is_answered || meter.peak_bytes()? > bytes_max) {
            return Ok(());
        }
        ensure!(is_answered || now() < until, "no client is answered");
    }
}

/// Starts `count` clients, each of which sends the case `repeats` times. They end with the returned set.
fn start_clients(
    load: Load<'_>,
    role: Role,
    count: u16,
    repeats: usize,
) -> Result<JoinSet<Result<String>>> {
    let Load { stage, case, target, .. } = load;
    let (address, requests): (_, Bytes) = match case.form {
        Form::Redis(words) => (stage.redis_address(FIRST)?, redis_requests(load, words, repeats)),
        Form::Http(line, body) => {
            let request = |is_last| http_request(line, body, target, is_last);
            let requests = [request(false)?.repeat(repeats - 1), request(true)?].concat();
            (stage.http_address()?, requests.into())
        }
        Form::Native(make) => {
            let (target, mut clients) = (Arc::new(target.clone()), JoinSet::new());
            for _ in 0..count {
                let target = Arc::clone(&target);
                let id = || RequestId(REQUESTS.fetch_add(1, Ordering::Relaxed).into());
                let mut frames =
                    (0..repeats as u64).map(move |number| frame_of(number, make(&target, id())));
                // Encoding the first requests of all clients may take this thread several seconds. That must happen
                // before they connect, or their handshakes and links would time out meanwhile.
                let frames = first_burst(&mut frames).into_iter().chain(frames);
                let node = (stage.native_config()?, stage.cluster.advertised(FIRST));
                clients.spawn(over_quic(node, frames, role.clone()));
            }
            return Ok(clients);
        }
    };
    Ok((0..count).map(|_| over_tcp(address, requests.clone(), role.clone())).collect())
}

/// Takes the frames that a client sends before it first yields.
fn first_burst(frames: &mut impl Iterator<Item = Bytes>) -> Vec<Bytes> {
    let (mut burst, mut bytes) = (Vec::new(), 0_usize);
    while bytes < BURST_BYTES
        && let Some(frame) = frames.next()
    {
        bytes += frame.len();
        burst.push(frame);
    }
    burst
}

/// The words of a command. `KEY` is the key, and `OTHER` another one. `KEYS` is the key `count` times, `COUNT`
/// that number, `NAMES` as many different keys, and `ENTRIES` as many keys with values.
/// `VALUE` and `SCRIPT` are the largest ones. `MEMBERS` are many, which `FIELDS` and `SCORES` pair with a number. A
/// number before `/SHRINK` shrinks with the values.
fn words(Load { stage, case, target, .. }: Load<'_>, template: &str, count: usize) -> Vec<Bytes> {
    let (key, one) = (target.name.key.as_bytes().clone(), Bytes::from("1"));
    let members = target.members.iter().cloned();
    let word = |word: &str| -> Vec<Bytes> {
        match word {
            "KEY" => vec![key.clone()],
            "OTHER" => vec!["other".into()],
            "KEYS" => vec![key.clone(); count],
            "NAMES" => {
                [key.clone()].into_iter().chain((1..count).map(|it| member(it).into())).collect()
            }
            "COUNT" => vec![count.to_string().into()],
            "ENTRIES" => (0..count.div_ceil(2)).flat_map(|_| [key.clone(), one.clone()]).collect(),
            "VALUE" => vec![target.value.clone()],
            "SCRIPT" => vec!["type(1) ".repeat((8 << 10) / stage.shrink).into()],
            "MEMBERS" => members.clone().collect(),
            "FIELDS" => members.clone().flat_map(|field| [field, one.clone()]).collect(),
            "SCORES" => members.clone().flat_map(|member| [one.clone(), member]).collect(),
            word if let Some(Ok(count)) = word.strip_suffix("/SHRINK").map(str::parse::<i64>) => {
                vec![(count / stage.shrink as i64).to_string().into()]
            }
            word => vec![word.to_owned().into()],
        }
    };
    case.name.split('|').chain(template.split_whitespace()).flat_map(word).collect()
}

fn redis_requests(load: Load<'_>, template: &str, repeats: usize) -> Bytes {
    let Load { stage, target, way, .. } = load;
    let packed = |words: &[Bytes]| {
        command(Vec::from_iter(words.iter().map(|word| &word[..]))).get_packed_command()
    };
    let plain = |line: &str| dynamo_testbed::redis::line(line).get_packed_command();
    let has_keys = matches!(way, Way::Keys | Way::CrowdWithKeys);
    let words = words(load, template, if has_keys { KEYS_MAX / stage.shrink } else { 1 });
    let requests = match way {
        Way::Alone | Way::Pipeline | Way::Keys | Way::CrowdWithKeys | Way::Crowd => {
            packed(&words).repeat(repeats)
        }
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
    [plain(&format!("SELECT {}", target.database)), requests, plain("DISCARD"), last]
        .concat()
        .into()
}

/// In the request line, `BUCKET` and `KEY` are those of the target. In the body, `VALUE` is the largest one,
/// and `MEMBERS` are many strings.
fn http_request(line: &str, body: &str, target: &Target, is_last: bool) -> Result<Vec<u8>> {
    let line = line
        .replace("BUCKET", target.name.bucket.as_str())
        .replace("KEY", &target.name.key.to_string())
        .replace("CURSOR", target.cursor.as_deref().unwrap_or_default());
    let members = || {
        Vec::from_iter(target.members.iter().map(|it| format!("\"{}\"", it.escape_ascii())))
            .join(",")
    };
    let multi_get = |absent| {
        let mut keys = vec!["absent".to_owned(); absent];
        keys.resize(1000, target.name.key.to_string());
        serde_json::json!({ "keys": keys }).to_string().into_bytes()
    };
    let batch = |count: usize, value_bytes: usize| {
        // Zero bytes in base64.
        let value = "AAAA".repeat(value_bytes / 3);
        let put = |key| format!(r#"{{"op":"put","key":"{count}/{key}","value":"{value}"}}"#);
        format!(r#"{{"operations":[{}]}}"#, Vec::from_iter((0..count).map(put)).join(",")).into()
    };
    let group = || target.group().map(|name| name.key.to_string());
    let commit = |fields: &str| {
        let operation = |key| format!(r#"{{"key":"{key}","only_if":"present",{fields}}}"#);
        format!(r#"{{"operations":[{}]}}"#, Vec::from_iter(group().map(operation)).join(",")).into()
    };
    let body = match body {
        "GROUP_KEYS" => serde_json::json!({ "keys": Vec::from_iter(group()) }).to_string().into(),
        "GROUP_CHECKS" => commit(r#""op":"check""#),
        "GROUP_PUTS" => {
            let value = "AAAA".repeat(target.committed_value().len() / 3);
            commit(&format!(r#""op":"put","value":"{value}""#))
        }
        "SMALL_PUTS" => batch(1000, 3),
        // As many as fit the limit of the body.
        "LARGE_PUTS" => batch(11, target.value.len()),
        "KEYS" => multi_get(0),
        // After absent keys, the node expects small objects, and reads many concurrently.
        "LATE_KEYS" => multi_get(8),
        "VALUE" => target.value.to_vec(),
        "CERTIFICATE" => {
            let (role, name) = (dynamo_transport::Role::Client, PeerName::new("nobody")?);
            let certificate = Authority::create("other")?.issue(role, &name)?.certificate_pem;
            serde_json::json!({ "certificate": certificate }).to_string().into()
        }
        _ if body.contains("MEMBERS") => body.replace("MEMBERS", &members()).into_bytes(),
        _ => body.into(),
    };
    let (length, connection) = (body.len(), if is_last { "close" } else { "keep-alive" });
    let head = format!(
        "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: {connection}\r\nContent-Length: {length}\r\n\r\n"
    );
    Ok([head.into_bytes(), body].concat())
}

/// Sends the requests, and reads until the last reply or the end of the stream. Returns the first replies.
async fn over_tcp(address: SocketAddr, requests: Bytes, role: Role) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    // A plain close would tell the node only that the client sends no more.
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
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
            if start.len() > FIRST_REPLY.len() {
                role.note_reply(false);
            }
        }
        ensure!(!start.is_empty(), "the node has closed the connection without a word");
        role.note_reply(true);
        Ok(start)
    };
    tokio::select! {
        never = write => never,
        start = read, if !matches!(role, Role::Deaf) => start,
    }
}

async fn over_quic(
    (config, address): (EndpointConfig, SocketAddr),
    requests: impl Iterator<Item = Bytes>,
    role: Role,
) -> Result<String> {
    let mut link = NativeLink::open(config, address).await?;
    let (mut unanswered, mut burst_bytes) = (0_usize, 0);
    for frame in requests {
        burst_bytes += frame.len();
        // The rest of a pipeline that outgrows the link's queue stays unsent.
        if !link.send(frame) {
            break;
        }
        unanswered += 1;
        if burst_bytes >= BURST_BYTES {
            burst_bytes = 0;
            tokio::task::yield_now().await;
        }
    }
    ensure!(unanswered > 0, "the link takes no request");
    if matches!(role, Role::Deaf) {
        return std::future::pending().await;
    }
    while unanswered > 0 {
        let mut frames = link.receive().await?;
        unanswered = unanswered.saturating_sub(frames.len());
        role.note_reply(unanswered == 0);
        if matches!(role, Role::Lone)
            && let failed @ Reply::Failed(_) = reply_of(frames.pop().context("no frame")?)?
        {
            return Ok(format!("{failed:?}"));
        }
    }
    Ok(String::new())
}
