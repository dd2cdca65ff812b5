//! A running listener, its clients, and a node that knows only strings.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use dynamo_config::access::AccessTable;
use dynamo_config::settings::Settings;
use dynamo_datatypes::{Command, Kind, Outcome, Summary};
use dynamo_messages::{Failure, Reply, Request, Update, Updated};
use dynamo_redis::RedisServer;
use dynamo_service::clock::Clock;
use dynamo_service::input::{Input, NodeHandle, ReplyTo, Standing};
use dynamo_types::{ObjectName, Replication};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

/// Fails the test if something takes longer than any machine needs.
pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.unwrap()
}

pub(crate) struct Stage {
    address: SocketAddr,
    pub(crate) tokens: AccessTable,
    pub(crate) standing: Standing,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) server: JoinHandle<()>,
}

/// The requests that have reached the node.
pub(crate) struct Node {
    inputs: mpsc::Receiver<Input>,
    values: BTreeMap<ObjectName, Bytes>,
}

/// A request that waits for its reply.
pub(crate) struct Asked {
    pub(crate) request: Request,
    pub(crate) answer: ReplyTo,
}

pub(crate) struct Client(pub(crate) BufReader<TcpStream>);

/// Starts a listener with the default settings and these changes.
pub(crate) fn start(change: impl FnOnce(&mut Settings)) -> (Stage, Node) {
    let mut settings = Settings::defaults("/".as_ref());
    settings.timing.request_timeout = Duration::from_secs(60);
    change(&mut settings);
    let (handle, inputs) = NodeHandle::channel(4096);
    let (any_port, tokens) = (([127, 0, 0, 1], 0).into(), AccessTable::default());
    let (three, standing) = (Replication::new(3).unwrap(), handle.standing());
    let server =
        RedisServer::bind(any_port, handle, Clock::start(), three, &settings, tokens.clone());
    let (server, (stop, stopped)) = (server.unwrap(), watch::channel(false));
    let address = server.local_address().unwrap();
    let stage =
        Stage { address, tokens, standing, stop, server: tokio::spawn(server.run(stopped)) };
    (stage, Node { inputs, values: BTreeMap::new() })
}

/// Like [`start`], with a node that serves every update at once.
pub(crate) fn start_serving(change: impl FnOnce(&mut Settings)) -> Stage {
    let (stage, mut node) = start(change);
    tokio::spawn(async move {
        while let Some(input) = node.inputs.recv().await {
            node.serve(input.into());
        }
    });
    stage
}

impl Stage {
    pub(crate) async fn connect(&self) -> Client {
        Client(BufReader::new(TcpStream::connect(self.address).await.unwrap()))
    }

    /// Connects and sends without letting the listener run, so the connection stays in its backlog.
    pub(crate) fn send_before_accept(&self, text: &str) -> Client {
        let mut socket = std::net::TcpStream::connect(self.address).unwrap();
        std::io::Write::write_all(&mut socket, text.replace('|', "\r\n").as_bytes()).unwrap();
        socket.set_nonblocking(true).unwrap();
        Client(BufReader::new(TcpStream::from_std(socket).unwrap()))
    }
}

impl Node {
    pub(crate) async fn next(&mut self) -> Asked {
        soon(self.inputs.recv()).await.unwrap().into()
    }

    /// The requests that have arrived once the listener has nothing left to do.
    pub(crate) async fn arrived(&mut self) -> Vec<Asked> {
        // The test has one thread, and a request passes fewer tasks than this on its way.
        for _ in 0..8 {
            tokio::task::yield_now().await;
        }
        std::iter::from_fn(|| self.inputs.try_recv().ok()).map(Asked::from).collect()
    }

    /// Runs an update's commands in their order, and answers.
    pub(crate) fn serve(&mut self, asked: Asked) {
        let Update { name, commands, .. } = asked.update();
        let outcomes = commands.iter().map(|command| self.run(name, command)).collect();
        asked.answer(outcomes);
    }

    pub(crate) fn run(&mut self, name: &ObjectName, command: &Command) -> Outcome {
        match command {
            Command::Get => Outcome::Value(self.values.get(name).cloned()),
            Command::Describe => {
                let summary = Summary { kind: Kind::String, expires_at: None, expires_in: None };
                Outcome::Summary(self.values.contains_key(name).then_some(summary))
            }
            Command::Delete => Outcome::Flag(self.values.remove(name).is_some()),
            Command::Set { value, .. } => {
                self.values.insert(name.clone(), value.clone());
                Outcome::Flag(true)
            }
            Command::Append { value } => {
                let string = self.values.entry(name.clone()).or_default();
                *string = [&string[..], value].concat().into();
                Outcome::Integer(string.len().try_into().unwrap())
            }
            other => panic!("this node does not know {other:?}"),
        }
    }
}

impl From<Input> for Asked {
    fn from(input: Input) -> Self {
        let Input::Request { request, answer } = input else { panic!("{input:?}") };
        Self { request, answer }
    }
}

impl Asked {
    pub(crate) fn update(&self) -> &Update {
        let Request::Update(update) = &self.request else { panic!("{:?}", self.request) };
        update
    }

    /// The key of the update, and the number of its commands.
    pub(crate) fn shape(&self) -> (&str, usize) {
        let Update { name, commands, .. } = self.update();
        (str::from_utf8(name.key.as_bytes()).unwrap(), commands.len())
    }

    pub(crate) fn reply(self, reply: Reply) {
        self.answer.send(reply).unwrap();
    }

    pub(crate) fn answer(self, outcomes: Vec<Outcome>) {
        self.reply(Reply::Updated(Updated::new(outcomes, None)));
    }

    pub(crate) fn fail(self, failure: Failure) {
        self.reply(Reply::Failed(failure));
    }
}

impl Client {
    /// Sends text in which `|` stands for the end of a line.
    pub(crate) async fn send(&mut self, text: &str) {
        soon(self.0.write_all(text.replace('|', "\r\n").as_bytes())).await.unwrap();
    }

    /// The next lines, each followed by `|`. The end of the connection adds nothing.
    pub(crate) async fn lines(&mut self, count: usize) -> String {
        let mut text = String::new();
        for _ in 0..count {
            soon(self.0.read_line(&mut text)).await.unwrap();
        }
        text.replace("\r\n", "|")
    }

    /// Reads as many lines as expected, and at least one. They must begin with that text.
    pub(crate) async fn expect(&mut self, expected: &str) {
        let found = self.lines(expected.split_terminator('|').count()).await;
        assert!(found.starts_with(expected), "expected {expected}, found {found}");
    }

    pub(crate) async fn check(&mut self, request: &str, expected: &str) {
        self.send(request).await;
        self.expect(expected).await;
    }

    /// Reads until the connection ends, and returns the number of bytes.
    pub(crate) async fn drain(&mut self) -> usize {
        let mut rest = Vec::new();
        // A connection that the server closes with unread input is reset.
        let _ended = soon(self.0.read_to_end(&mut rest)).await;
        rest.len()
    }
}

/// A request with a last word of this many bytes.
pub(crate) fn with_large_word(words: &[&str], bytes: usize) -> String {
    let head: String = words.iter().map(|word| format!("${}|{word}|", word.len())).collect();
    format!("*{}|{head}${bytes}|{}|", words.len() + 1, "x".repeat(bytes))
}
