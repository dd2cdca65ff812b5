//! A small HTTP client that can also send what no client should.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

/// How long a test waits for a response before it fails.
const DEADLINE: Duration = Duration::from_secs(20);

/// A complete response.
#[derive(Debug, Clone)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Response {
    /// The header of that name, in lower case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The last part of the problem's type; panics if this is no problem or contradicts itself.
    pub(crate) fn problem(&self) -> String {
        assert_eq!(self.header("content-type"), Some("application/problem+json"), "{self:?}");
        let body = self.json();
        assert_eq!(body["status"], self.status, "{self:?}");
        assert!(body["title"].is_string() && body["detail"].is_string(), "{self:?}");
        let kind = body["type"].as_str().unwrap_or_default();
        kind.strip_prefix("urn:dynamo:problem:").unwrap_or_else(|| panic!("{self:?}")).to_owned()
    }
}

trait Stream: Read + Write + Send + std::any::Any {}

impl<T: Read + Write + Send + 'static> Stream for T {}

/// A connection that is kept alive.
pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    unread: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Self {
        Self::try_open(address).unwrap_or_else(|error| panic!("{address}: {error}"))
    }

    pub(crate) fn try_open(address: SocketAddr) -> std::io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, DEADLINE)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        stream.set_write_timeout(Some(DEADLINE))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: Box::new(stream), unread: Vec::new() })
    }

    /// Connects over TLS, to a server whose certificate comes from the authority in this file.
    pub(crate) fn try_open_tls(address: SocketAddr, authority: &Path) -> std::io::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(authority).unwrap()).unwrap();
        #[expect(deprecated, reason = "it takes ring, the only provider in the tree")]
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let mut tls = ClientConnection::new(config.into(), address.ip().into()).unwrap();
        let mut socket = Self::try_open(address)?.stream;
        tls.complete_io(&mut socket)?;
        Ok(Self { stream: Box::new(StreamOwned::new(tls, socket)), unread: Vec::new() })
    }

    /// Sends bytes as they are.
    pub(crate) fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).unwrap();
    }

    /// Closes the sending side of a connection without TLS.
    pub(crate) fn finish_sending(&self) {
        let socket = (&*self.stream as &dyn std::any::Any).downcast_ref::<TcpStream>().unwrap();
        socket.shutdown(std::net::Shutdown::Write).unwrap();
    }

    /// Sends a request with a body if there is one.
    pub(crate) fn request(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: Option<&[u8]>,
    ) -> Response {
        self.try_request(method, target, headers, body)
            .unwrap_or_else(|error| panic!("{method} {target}: {error}"))
    }

    pub(crate) fn try_request(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: Option<&[u8]>,
    ) -> std::io::Result<Response> {
        let mut head = format!("{method} {target} HTTP/1.1\r\n");
        if !headers.iter().any(|(name, _)| *name == "host") {
            head.push_str("host: test\r\n");
        }
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        if let Some(body) = body {
            head.push_str(&format!("content-length: {}\r\n", body.len()));
        }
        head.push_str("\r\n");
        let mut bytes = head.into_bytes();
        bytes.extend_from_slice(body.unwrap_or_default());
        self.stream.write_all(&bytes)?;
        self.try_response(method == "HEAD")
    }

    /// Waits for the next response, even an interim one, and returns its status without taking it.
    pub(crate) fn peek_status(&mut self) -> u16 {
        while self.unread.len() < 12 {
            self.read_more().unwrap();
        }
        str::from_utf8(&self.unread[9..12]).unwrap().parse().unwrap()
    }

    /// Receives the next response.
    pub(crate) fn response(&mut self) -> Response {
        self.try_response(false).unwrap()
    }

    fn try_response(&mut self, to_head: bool) -> std::io::Result<Response> {
        let head_end = loop {
            if let Some(at) = find(&self.unread, b"\r\n\r\n") {
                break at;
            }
            self.read_more()?;
        };
        let head = String::from_utf8(self.unread[..head_end].to_vec()).unwrap();
        self.unread.drain(..head_end + 4);
        let mut lines = head.split("\r\n");
        let status = lines.next().and_then(|line| line.split(' ').nth(1)).unwrap();
        let status: u16 = status.parse().unwrap();
        let headers: Vec<_> = lines
            .filter_map(|line| line.split_once(": "))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))
            .collect();
        if status == 100 {
            return self.try_response(to_head);
        }
        let length = headers.iter().find(|(name, _)| name == "content-length");
        let length: usize = length.map_or(0, |(_, value)| value.parse().unwrap());
        let length = if to_head { 0 } else { length };
        while self.unread.len() < length {
            self.read_more()?;
        }
        let body = self.unread.drain(..length).collect();
        Ok(Response { status, headers, body })
    }

    fn read_more(&mut self) -> std::io::Result<()> {
        let mut buffer = [0; 16 << 10];
        let read = self.stream.read(&mut buffer)?;
        if read == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        self.unread.extend_from_slice(&buffer[..read]);
        Ok(())
    }

    /// Demands that the server sends nothing more, and ends TLS with its `close_notify`.
    pub(crate) fn assert_clean_end(mut self) {
        assert_eq!((self.stream.read(&mut [0]).unwrap(), self.unread.len()), (0, 0));
    }

    /// Reads until the server closes; returns how many bytes came.
    pub(crate) fn read_to_end(mut self) -> usize {
        let mut rest = Vec::new();
        self.stream.read_to_end(&mut rest).map_or(0, |read| read + self.unread.len())
    }
}

fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    haystack.windows(needle.len()).position(|window| window == needle)
}

/// One request on a connection of its own.
pub(crate) fn request(
    address: SocketAddr,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: Option<&[u8]>,
) -> Response {
    Connection::open(address).request(method, target, headers, body)
}

/// A GET on a connection of its own.
pub(crate) fn get(address: SocketAddr, target: &str) -> Response {
    request(address, "GET", target, &[], None)
}

/// A request with a token, on a connection of its own.
pub(crate) fn request_as(
    token: &str,
    address: SocketAddr,
    (method, target): (&str, &str),
    body: &str,
) -> Response {
    let headers = [("authorization", &*format!("Bearer {token}"))];
    request(address, method, target, &headers, Some(body.as_bytes()))
}

/// Signs in, and fetches the page with this query; `None` if the token may not sign in.
pub(crate) fn page_as(token: &str, address: SocketAddr, query: &str) -> Option<String> {
    let signed_in =
        request(address, "POST", "/sign-in", &[], Some(format!("token={token}").as_bytes()));
    let cookie = [("cookie", signed_in.header("set-cookie")?)];
    let page = request(address, "GET", &format!("/?{query}"), &cookie, None);
    assert_eq!(page.status, 200, "{}", page.text());
    Some(page.text())
}
