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
use hyper::header::{CONNECTION, HeaderMap, HeaderValue, PROXY_AUTHORIZATION};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::Matcher;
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
            let alone = Matcher::builder().http(value.clone()).build_lossy();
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
            proxies: Arc::new(Matcher::builder().http(http).https(https).no(no).build_lossy()),
        })
    }

    /// The headers that a request needs if it passes a proxy without a tunnel.
    ///
    /// # Errors
    /// The proxy for this URL is of a kind that cannot be used.
    pub(super) fn headers(&self, url: &Uri) -> Result<HeaderMap, &'static str> {
        let Some(proxy) = self.proxies.intercept(url) else { return Ok(HeaderMap::new()) };
        if !is_plain(proxy.uri()) {
            return Err("a proxy's URL must begin with http://; check HTTP_PROXY and HTTPS_PROXY");
        }
        // Some proxies close each connection without saying so, and the next request would fail on it.
        let close = (CONNECTION, HeaderValue::from_static("close"));
        let password = proxy.basic_auth().map(|it| (PROXY_AUTHORIZATION, it.clone()));
        Ok(password.into_iter().chain([close]).filter(|_| is_plain(url)).collect())
    }

    pub(super) fn proxy_for(&self, url: &Uri) -> Option<String> {
        self.proxies.intercept(url).map(|proxy| proxy.uri().to_string())
    }

    async fn connect(mut self, url: Uri) -> Result<Stream, Box<dyn Error + Send + Sync>> {
        let Some(proxy) = self.proxies.intercept(&url) else {
            return Ok(Stream { socket: self.tcp.call(url).await?, is_forwarded: false });
        };
        let is_forwarded = is_plain(&url);
        let socket = if is_forwarded {
            self.tcp.call(proxy.uri().clone()).await?
        } else {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), self.tcp);
            if let Some(password) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(password.clone());
            }
            tunnel.call(url).await?
        };
        Ok(Stream { socket, is_forwarded })
    }
}

fn is_plain(url: &Uri) -> bool {
    url.scheme_str() == Some("http")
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
