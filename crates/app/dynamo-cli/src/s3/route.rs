//! Opens a TCP connection to a server: directly, or through the proxy that the usual variables name.
//!
//! HTTPS passes the proxy in a tunnel. Plain HTTP is addressed to the proxy itself, because proxies commonly
//! allow tunnels only to port 443.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::ensure;
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower_service::Service;

use super::Variables;

#[derive(Clone)]
pub(super) struct Route {
    tcp: HttpConnector,
    proxies: Arc<Matcher>,
}

pub(super) struct Stream {
    socket: TokioIo<TcpStream>,
    /// Whether requests must carry their whole URL, for a proxy.
    is_forwarded: bool,
}

/// The proxy cannot be reached, or has refused a tunnel. The message leaves out its password.
#[derive(Debug, thiserror::Error)]
#[error("the proxy {0} has failed: {1}")]
struct ProxyError(Uri, String);

impl Route {
    pub(super) fn new(
        variables: &Variables<'_>,
        connect_timeout: Duration,
    ) -> anyhow::Result<Self> {
        let variable = |name: &str| {
            variables.get(&name.to_lowercase()).or_else(|| variables.get(name)).unwrap_or_default()
        };
        let [http, https, no] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"].map(variable);
        // The library would pass over a value that it cannot parse, and connect directly.
        for (name, value) in [("HTTP_PROXY", &http), ("HTTPS_PROXY", &https)] {
            let alone = Matcher::builder().http(value.clone()).build();
            let is_url = alone.intercept(&Uri::from_static("http://server")).is_some();
            ensure!(value.is_empty() || is_url, "{name} is not a URL such as http://HOST:PORT");
            // It would take a part of such a password for the host, which messages show.
            let rest = value.split_once("://").map_or(&**value, |(_, rest)| rest);
            let (user, _) = rest.rsplit_once('@').unwrap_or_default();
            ensure!(!user.contains(['@', '/', '?', '#']), "percent-encode the password in {name}");
        }
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(connect_timeout));
        Ok(Self {
            tcp,
            proxies: Arc::new(Matcher::builder().http(http).https(https).no(no).build()),
        })
    }

    /// The `Proxy-Authorization` of a request, if it travels without a tunnel.
    ///
    /// # Errors
    /// The proxy for this URL is of a kind that cannot be used.
    pub(super) fn authorization(&self, url: &Uri) -> Result<Option<HeaderValue>, &'static str> {
        match self.proxies.intercept(url) {
            Some(proxy) if proxy.uri().scheme_str() != Some("http") => Err(
                "the proxy's URL must begin with http://; check HTTP_PROXY, HTTPS_PROXY and NO_PROXY",
            ),
            Some(proxy) if is_plain(url) => Ok(proxy.basic_auth().cloned()),
            _ => Ok(None),
        }
    }

    async fn connect(mut self, url: Uri) -> Result<Stream, Box<dyn Error + Send + Sync>> {
        let Some(proxy) = self.proxies.intercept(&url) else {
            return Ok(Stream { socket: self.tcp.call(url).await?, is_forwarded: false });
        };
        let is_forwarded = is_plain(&url);
        let socket = if is_forwarded {
            self.tcp.call(proxy.uri().clone()).await.map_err(|error| failed(&proxy, &error))?
        } else {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), self.tcp);
            if let Some(password) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(password.clone());
            }
            tunnel.call(url).await.map_err(|error| failed(&proxy, &error))?
        };
        Ok(Stream { socket, is_forwarded })
    }
}

fn is_plain(url: &Uri) -> bool {
    url.scheme_str() == Some("http")
}

fn failed(proxy: &Intercept, error: &(dyn Error + 'static)) -> ProxyError {
    let cause = std::iter::successors(Some(error), |&it| it.source()).last().unwrap_or(error);
    ProxyError(proxy.uri().clone(), cause.to_string())
}

impl Service<Uri> for Route {
    type Response = Stream;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.tcp.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().connect(url))
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.socket.connected().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
