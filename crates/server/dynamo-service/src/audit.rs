//! The audit log: who administered the node, who signed in, and who was refused.
//!
//! Its lines have the target `audit` and the level `info`, so the log's limit on repeated warnings
//! does not apply. Administrative operations are never rate-limited. Anybody can cause refusals, so
//! they have limits of their own. No line holds a token, a query, a key or a value.

mod details;
mod limit;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dynamo_config::settings::AUDIT_TARGET;

use crate::metrics::Protocol;
use crate::problem::ProblemKind;
use limit::Limit;

pub use details::details;

/// The period within which refusals and sign-ins are limited.
const PERIOD: Duration = Duration::from_secs(60);
/// The longest principal or operation: more than any valid one.
const NAME_BYTES_MAX: usize = 200;
/// The longest details: room for a change of a hundred members.
const DETAILS_BYTES_MAX: usize = 4 << 10;
/// The principal of a client without a valid credential.
const UNKNOWN: &str = "unknown";

/// Why the audit log takes note of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// The request needs the permission `admin`, and has it.
    Administration,
    /// The client has exchanged its token for a session.
    SignIn,
    /// The client is unknown, or may not make the request.
    Refusal,
}

/// One line of the audit log. Its texts may come from users: the log shortens and escapes them.
#[derive(Debug, Clone, Copy)]
pub struct Entry<'a> {
    /// The message of the line.
    pub occasion: Occasion,
    /// `None` if the client is unknown. Never a name that the client merely claims, which may be a
    /// token in the wrong place.
    pub principal: Option<&'a str>,
    /// The other end of the connection.
    pub address: SocketAddr,
    /// What the client asked for, without keys and values.
    pub operation: &'a str,
    /// What the operation changes, if its name does not say so.
    pub details: Option<&'a str>,
    /// `None` if the request succeeded.
    pub problem: Option<ProblemKind>,
}

/// The audit log of a node. Clones share its limits.
#[derive(Debug, Clone, Default)]
pub struct Audit {
    limits: Arc<Mutex<Limits>>,
}

/// Separate, so that applications that sign in for every request hide no refusal.
#[derive(Debug, Default)]
struct Limits {
    sign_ins: Limit,
    refusals: Limit,
}

impl Audit {
    pub(crate) fn record(&self, protocol: Protocol, entry: &Entry<'_>) {
        let Entry { occasion, principal, address, operation, details, problem } = *entry;
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let principal = printable(principal.unwrap_or(UNKNOWN), NAME_BYTES_MAX);
        let (message, is_admitted) = match occasion {
            Occasion::Administration => ("administration", true),
            Occasion::SignIn => {
                ("sign-in", self.limits().sign_ins.admits(address.ip(), &principal))
            }
            Occasion::Refusal => {
                ("refusal", self.limits().refusals.admits(address.ip(), &principal))
            }
        };
        if !is_admitted {
            return;
        }
        let status = problem.filter(|_| protocol == Protocol::Http).map(|p| p.status().as_u16());
        tracing::info!(
            target: AUDIT_TARGET,
            principal,
            %address,
            protocol = protocol.name(),
            operation = printable(operation, NAME_BYTES_MAX),
            details = details.map(|details| printable(details, DETAILS_BYTES_MAX)),
            outcome = problem.map_or("ok", ProblemKind::slug),
            status,
            "{message}"
        );
    }

    /// Logs that a peer with a genuine certificate may not connect, for example after a revocation.
    pub fn refuse_link(&self, principal: &str, address: SocketAddr, reason: &str) {
        let entry = Entry {
            occasion: Occasion::Refusal,
            principal: Some(principal),
            address,
            operation: "connect",
            details: Some(reason),
            problem: Some(ProblemKind::Unauthorized),
        };
        self.record(Protocol::Native, &entry);
    }

    /// Begins a new period once a minute, until the future is dropped.
    pub async fn keep_periods(self) {
        loop {
            tokio::time::sleep(PERIOD).await;
            self.end_period();
        }
    }

    /// Logs how many lines the limits have left out, and for whom.
    pub fn end_period(&self) {
        let Limits { sign_ins, refusals } = std::mem::take(&mut *self.limits());
        for (lines, ended) in [("sign-ins", sign_ins), ("refusals", refusals)] {
            for (source, count) in ended.suppressed() {
                let (address, principal) = source.unzip();
                let address = address.map(tracing::field::display);
                tracing::info!(target: AUDIT_TARGET, principal, address, count, "suppressed {lines}");
            }
        }
    }

    fn limits(&self) -> MutexGuard<'_, Limits> {
        self.limits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Logs a reload with its changes of tokens, which a failed one may have too. `cause` is `signal` or
/// `file`.
pub fn record_reload(cause: &str, token_changes: &[String], is_whole: bool) {
    let details = (!token_changes.is_empty())
        .then(|| printable(&format!("tokens: {}", token_changes.join(", ")), DETAILS_BYTES_MAX));
    tracing::info!(
        target: AUDIT_TARGET,
        principal = "system",
        address = "local",
        protocol = cause,
        operation = "reload",
        details,
        outcome = if is_whole { "ok" } else { "failed" },
        "administration"
    );
}

/// Escapes everything except printable ASCII, and cuts the result at about `bytes_max`.
///
/// Both formats of the log quote their strings, but JSON leaves characters such as U+2028 as they
/// are, which some readers take for the end of a line.
fn printable(text: &str, bytes_max: usize) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if escaped.len() >= bytes_max {
            return escaped + "...";
        }
        match character {
            ' '..='~' => escaped.push(character),
            _ => escaped.extend(character.escape_default()),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sign_ins_leave_room_for_refusals() {
        let (audit, address) = (Audit::default(), SocketAddr::from(([127, 0, 0, 1], 1)));
        let (occasion, principal) = (Occasion::SignIn, Some("shop"));
        let entry =
            Entry { occasion, principal, address, operation: "auth", details: None, problem: None };
        (0..1000).for_each(|_| audit.record(Protocol::Redis, &entry));
        assert!(!audit.limits().sign_ins.admits(address.ip(), "shop"));
        assert!(audit.limits().refusals.admits(address.ip(), "shop"));
    }

    #[test]
    fn text_of_users_becomes_one_short_line_of_ascii() {
        let hostile = "a\r\n\u{1b}[2J\u{85}\u{2028}\u{202e}";
        assert_eq!(printable(hostile, 100), r"a\r\n\u{1b}[2J\u{85}\u{2028}\u{202e}");
        assert_eq!(printable(&"x".repeat(1 << 20), 3), "xxx...");
    }
}
