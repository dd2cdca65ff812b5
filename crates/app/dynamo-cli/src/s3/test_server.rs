//! A server on loopback that answers each request as a test tells it to.

use std::collections::BTreeMap;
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
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, asked) = (listener.local_addr().unwrap(), Arc::<Mutex<Vec<_>>>::default());
        let log = Arc::clone(&asked);
        let thread = thread::spawn(move || {
            for socket in listener.incoming() {
                let mut socket = socket.unwrap();
                let Some(request) = read(&socket) else { return };
                let (status, body) = answer(&request);
                log.lock().unwrap().push(request);
                let head = "etag: \"tag\"\r\nconnection: close\r\ncontent-length";
                let answer = format!("HTTP/1.1 {status} -\r\n{head}: {}\r\n\r\n{body}", body.len());
                socket.write_all(answer.as_bytes()).unwrap();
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
    let mut body = String::new();
    let length = headers.get("content-length").map_or(0, |it| it.parse().unwrap());
    reader.take(length).read_to_string(&mut body).unwrap();
    Some(Asked { line, headers, body })
}

pub(crate) fn refusal(status: u16, code: &str) -> Answer {
    (status, format!("<Error><Code>{code}</Code></Error>"))
}

/// The first value of a name in a text such as `A=1 B=2`.
pub(crate) fn variable_in(text: &str, name: &str) -> Option<String> {
    text.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}
