//! Keeps web pages from using an operator's browser to reach the node.
//!
//! | a page could | defence |
//! |---|---|
//! | send requests from another site | the node refuses a foreign `Origin` |
//! | point its own host name at the node (DNS rebinding) | the node demands a token or a known `Host` |
//! | be stored as a value, and run with the node's origin | [`VALUE_POLICY`] |

use std::net::IpAddr;

use http::header::{HOST, ORIGIN};
use http::{HeaderMap, HeaderValue};

use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;

/// The `Content-Security-Policy` of stored values: scripts run, but in an origin of their own.
pub(crate) const VALUE_POLICY: HeaderValue = HeaderValue::from_static("sandbox allow-scripts");

/// Refuses a request that a page of another origin made.
pub(crate) fn check_origin(headers: &HeaderMap) -> Result<(), Problem> {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let is_own = |origin: &HeaderValue| {
        origin.to_str().ok().zip(host).is_some_and(|(origin, host)| is_origin_of(origin, host))
    };
    // A TLS proxy may rewrite `Host`. The browser's own verdict then decides; no page can set it.
    let browser_agrees = || headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin");
    if headers.get_all(ORIGIN).iter().all(is_own) || browser_agrees() {
        return Ok(());
    }
    let detail = "`Origin` differs from `Host`; call the node from a server, not from a web page";
    Err(Problem::new(ProblemKind::ForeignOrigin, detail))
}

fn is_origin_of(origin: &str, host: &str) -> bool {
    let (authority, default_port) = match origin.split_once("://") {
        Some(("http", authority)) => (authority, ":80"),
        Some(("https", authority)) => (authority, ":443"),
        _ => return false,
    };
    authority.eq_ignore_ascii_case(host.strip_suffix(default_port).unwrap_or(host))
}

/// Refuses a request for an unknown host name, unless tokens protect the node.
pub(crate) fn check_host(state: &HttpState, headers: &HeaderMap) -> Result<(), Problem> {
    let Some(host) = headers.get(HOST).filter(|_| state.access.is_open()) else { return Ok(()) };
    let host = String::from_utf8_lossy(host.as_bytes());
    let name = host_name(&host);
    let matches = |known: &String| host_name(known).eq_ignore_ascii_case(name);
    // Programs reach containers by names without a dot, which no public web site can have.
    let is_local_program = || !host.contains('.') && !headers.contains_key(ORIGIN);
    if name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || is_local_program()
        || state.settings.http.hosts.iter().any(matches)
        || state.facts.names.any_address(matches)
    {
        return Ok(());
    }
    let detail = format!(
        "no member advertises the name `{name}`; use an IP address, add the name to http.hosts, or \
         configure http.tokens"
    );
    Err(Problem::new(ProblemKind::UnknownHost, detail))
}

/// The host of `host:port` or `host`, without the brackets of IPv6 and without a final dot.
fn host_name(authority: &str) -> &str {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    host.trim_start_matches('[').trim_end_matches([']', '.'])
}
