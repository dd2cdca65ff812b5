//! A server on loopback that answers each request as a test tells it to.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

#[derive(Debug, Clone)]
pub(crate) struct Asked {
    /// The method and the target.
    pub(crate) line: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
    /// The body, even if it is no text.
    bytes: Vec<u8>,
}

/// The status and the body. The `ETag` is always `"tag"`.
pub(crate) type Answer = (u16, String);

pub(crate) struct TestServer {
    pub(crate) address: SocketAddr,
    asked: Arc<Mutex<Vec<Asked>>>,
    thread: Option<JoinHandle<()>>,
}

impl TestServer {
    pub(crate) fn start(mut answer: impl FnMut(&Asked) -> Answer + Send + 'static) -> Self {
        Self::serve(move |asked| {
            let (status, body) = answer(asked);
            (status, body.into_bytes(), "\"tag\"".to_owned())
        })
    }

    /// A server that keeps the objects of the bucket `b`, and supports conditional writes.
    pub(crate) fn with_objects() -> Self {
        let mut objects = BTreeMap::new();
        Self::serve(move |asked| {
            let (status, body) = answer_from(&mut objects, asked);
            let etag = etag_of(if asked.line.starts_with("PUT") { &asked.bytes } else { &body });
            (status, body, etag)
        })
    }

    fn serve(mut answer: impl FnMut(&Asked) -> (u16, Vec<u8>, String) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, asked) = (listener.local_addr().unwrap(), Arc::<Mutex<Vec<_>>>::default());
        let log = Arc::clone(&asked);
        let thread = thread::spawn(move || {
            for socket in listener.incoming() {
                let mut socket = socket.unwrap();
                let Some(request) = read(&socket) else { return };
                let (status, body, etag) = answer(&request);
                log.lock().unwrap().push(request);
                let head = format!("etag: {etag}\r\nconnection: close\r\ncontent-length");
                let head = format!("HTTP/1.1 {status} -\r\n{head}: {}\r\n\r\n", body.len());
                socket.write_all(&[head.as_bytes(), &body].concat()).unwrap();
            }
        });
        Self { address, asked, thread: Some(thread) }
    }

    /// The variables that lead to this server.
    pub(crate) fn variables(&self) -> String {
        format!(
            "AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret AWS_ENDPOINT_URL=http://{}",
            self.address
        )
    }

    pub(crate) fn asked(&self) -> Vec<Asked> {
        self.asked.lock().unwrap().clone()
    }
}

impl Drop for TestServer {
    /// A connection without a request ends the thread.
    fn drop(&mut self) {
        drop(TcpStream::connect(self.address));
        let ended = self.thread.take().unwrap().join();
        assert!(ended.is_ok() || thread::panicking());
    }
}

fn read(socket: &TcpStream) -> Option<Asked> {
    let mut reader = BufReader::new(socket);
    let mut lines = reader.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty());
    let line = lines.next()?;
    let header =
        |it: String| it.split_once(": ").map(|(name, it)| (name.to_lowercase(), it.into()));
    let headers: BTreeMap<String, String> = lines.filter_map(header).collect();
    let mut bytes = Vec::new();
    let length = headers.get("content-length").map_or(0, |it| it.parse().unwrap());
    reader.take(length).read_to_end(&mut bytes).unwrap();
    Some(Asked { line, headers, body: String::from_utf8_lossy(&bytes).into_owned(), bytes })
}

fn answer_from(objects: &mut BTreeMap<String, Vec<u8>>, asked: &Asked) -> (u16, Vec<u8>) {
    let (method, target) = asked.line.split_once(" /b/").unwrap();
    let (key, query) = target.split_once('?').unwrap();
    let current = objects.get(key).map(|bytes| etag_of(bytes));
    let is_outdated = asked.headers.get("if-match").is_some_and(|it| Some(it) != current.as_ref());
    let (status, body) = match method {
        "GET" if key.is_empty() => {
            let prefix = query.split(['&', ' ']).find_map(|pair| pair.strip_prefix("prefix="));
            (200, listing(objects, &prefix.unwrap_or_default().replace("%2F", "/")))
        }
        "GET" => match objects.get(key) {
            Some(bytes) => return (200, bytes.clone()),
            None => refusal(404, "NoSuchKey"),
        },
        "PUT" if asked.headers.contains_key("if-none-match") && objects.contains_key(key) => {
            refusal(412, "PreconditionFailed")
        }
        "PUT" if is_outdated => refusal(412, "PreconditionFailed"),
        "PUT" => {
            objects.insert(key.to_owned(), asked.bytes.clone());
            (200, String::new())
        }
        _ => {
            objects.remove(key);
            (204, String::new())
        }
    };
    (status, body.into_bytes())
}

fn etag_of(bytes: &[u8]) -> String {
    format!("\"{}\"", blake3::hash(bytes))
}

fn listing(objects: &BTreeMap<String, Vec<u8>>, prefix: &str) -> String {
    let entry = |(key, bytes): (&String, &Vec<u8>)| {
        Some(match key.strip_prefix(prefix)?.split_once('/') {
            Some((folder, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            }
            None => format!("<Contents><Key>{key}</Key><Size>{}</Size></Contents>", bytes.len()),
        })
    };
    let entries = String::from_iter(BTreeSet::from_iter(objects.iter().filter_map(entry)));
    let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
    format!("<ListBucketResult xmlns=\"{namespace}\">{entries}</ListBucketResult>")
}

pub(crate) fn refusal(status: u16, code: &str) -> Answer {
    (status, format!("<Error><Code>{code}</Code></Error>"))
}

/// The first value of a name in a text such as `A=1 B=2`.
pub(crate) fn variable_in(text: &str, name: &str) -> Option<String> {
    text.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}
