//! A minimal HTTP client for readiness and changes of the members. A library would slow the build,
//! so HTTPS is left to curl.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::setup::toolchain::{Need, program};

pub(super) const CURL: Need = program!("curl", "curl", "to ask nodes that serve HTTPS");

/// A node on this machine that takes longer to answer is not ready.
const PATIENCE: Duration = Duration::from_secs(1);
/// A change of the members waits for a majority of them.
const CHANGE_PATIENCE: Duration = Duration::from_secs(30);
/// No answer about members or transfers is longer.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// Where a node serves HTTP or HTTPS. It displays as the start of a URL.
#[derive(Debug, Clone)]
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    /// The file of the authority, if the node serves HTTPS.
    pub(crate) authority: Option<PathBuf>,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.authority.is_some() { "https" } else { "http" }, self.address)
    }
}

/// The status of `GET <path>`; `None` if no HTTP answer comes within a second.
pub(super) fn status(server: &Server, path: &str) -> Option<u16> {
    parse_status(&exchange(server, path, None, PATIENCE).ok()?)
}

/// An answer in JSON.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) body: Value,
}

/// Sends a `POST` with a JSON body, or a `GET` without one, and reads the whole answer.
pub(crate) fn json(server: &Server, path: &str, body: Option<&Value>) -> Result<Answer> {
    let answer = exchange(server, path, body, CHANGE_PATIENCE)
        .with_context(|| format!("no complete answer from {server}{path}"))?;
    let malformed = || format!("{server}{path} does not answer in JSON over HTTP");
    let status = parse_status(&answer).with_context(malformed)?;
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n").with_context(malformed)?;
    let body = serde_json::from_slice(&answer[end + 4..]).with_context(malformed)?;
    Ok(Answer { status, body })
}

fn exchange(
    server: &Server,
    path: &str,
    body: Option<&Value>,
    patience: Duration,
) -> io::Result<Vec<u8>> {
    let address = server.address;
    let mut stream = TcpStream::connect_timeout(&address, PATIENCE)?;
    if let Some(authority) = &server.authority {
        // The probe above spares a process for each poll of a node that does not listen yet.
        drop(stream);
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--include", "--globoff", "--noproxy", "*"]);
        curl.args(["--max-time", &patience.as_secs().to_string(), "--cacert"]).arg(authority);
        curl.args(body.iter().flat_map(|body| ["--data-raw".to_owned(), body.to_string()]));
        let output = curl.arg(format!("{server}{path}")).output()?;
        let failed = || io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned());
        return output.status.success().then_some(output.stdout).ok_or_else(failed);
    }
    stream.set_read_timeout(Some(patience))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    let (method, text) = match body {
        None => ("GET", String::new()),
        Some(body) => ("POST", body.to_string()),
    };
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{text}",
        text.len()
    );
    stream.write_all(request.as_bytes())?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer)?;
    Ok(answer)
}

/// `HTTP/1.1 200 OK` is 200.
fn parse_status(answer: &[u8]) -> Option<u16> {
    let text = std::str::from_utf8(answer).ok()?;
    let (version, rest) = text.split_once(' ')?;
    let number = version.starts_with("HTTP/1.").then(|| rest.get(..3))??;
    number.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread::{self, JoinHandle};

    use serde_json::json;

    use super::{Server, status};

    /// Answers one connection with these pieces and returns the head of what it was asked.
    fn server(pieces: &'static [&'static str]) -> (Server, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let asked = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut asked = Vec::new();
            while !asked.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                asked.extend(byte);
            }
            // Closed with something unread, a connection is reset and its answer lost.
            let head = String::from_utf8_lossy(&asked).into_owned();
            let length = head.split("Content-Length: ").nth(1).and_then(|rest| rest.lines().next());
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            stream.read_exact(&mut body).unwrap();
            for piece in pieces {
                stream.write_all(piece.as_bytes()).unwrap();
                stream.flush().unwrap();
            }
            String::from_utf8(asked).unwrap()
        });
        (Server { address, authority: None }, asked)
    }

    #[test]
    fn the_status_is_read_from_the_first_line() {
        let (node, asked) = server(&["HTTP/1.1 503 Service Unavailable\r\n\r\nnot yet"]);
        assert_eq!(status(&node, "/readyz"), Some(503));
        let asked = asked.join().unwrap();
        assert!(asked.starts_with("GET /readyz HTTP/1.1\r\nHost: 127.0.0.1:"), "{asked}");
    }

    #[test]
    fn an_answer_in_pieces_is_put_together() {
        let (node, asked) = server(&["HTT", "P/1.1 2", "00 OK\r\n\r\n"]);
        assert_eq!(status(&node, "/"), Some(200));
        asked.join().unwrap();
    }

    #[test]
    fn a_question_in_json_gets_its_answer_whatever_the_status() {
        let (node, asked) =
            server(&["HTTP/1.1 409 Conflict\r\n", "X: y\r\n\r\n{\"detail\":", "1}"]);
        let answer = super::json(&node, "/v1/cluster/plan", Some(&json!({"changes": []}))).unwrap();
        assert_eq!((answer.status, answer.body), (409, json!({"detail": 1})));
        let asked = asked.join().unwrap();
        assert!(asked.starts_with("POST /v1/cluster/plan HTTP/1.1\r\n"), "{asked}");
        assert!(asked.contains("\r\nContent-Length: 14\r\n"), "{asked}");

        let (node, asked) = server(&["HTTP/1.1 200 OK\r\n\r\nplain"]);
        let error = super::json(&node, "/v1/cluster", None).unwrap_err();
        assert!(error.to_string().contains("does not answer in JSON"), "{error}");
        assert!(asked.join().unwrap().starts_with("GET /v1/cluster HTTP/1.1\r\n"));
    }

    #[test]
    fn silence_and_other_protocols_are_no_status() {
        let (node, asked) = server(&["SSH-2.0-OpenSSH_9.2\r\n"]);
        assert_eq!(status(&node, "/"), None);
        asked.join().unwrap();
        let (node, asked) = server(&[]);
        assert_eq!(status(&node, "/"), None);
        asked.join().unwrap();
        // The listener is gone now, so the connection is refused.
        assert_eq!(status(&node, "/"), None);
    }
}
