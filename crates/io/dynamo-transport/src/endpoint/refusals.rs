//! Limits how often refusals are logged, because a refused peer keeps trying.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quinn::ConnectionError;
use tokio::time::Instant;

use crate::clock;
use crate::close::CloseCode;

/// The same refusal is logged again after this long.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The most refusals that are logged in one interval. Only hundreds of refused machines exceed it.
const REMEMBERED_MAX: usize = 256;

/// When each recent refusal was logged.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<BTreeMap<(IpAddr, String), Instant>>);

impl Refusals {
    /// Whether to log this refusal now. If so, it counts as logged.
    pub(super) fn should_log(&self, peer: IpAddr, reason: &str) -> bool {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::now();
        logged.retain(|_, at| now.saturating_duration_since(*at) < LOG_INTERVAL);
        let refusal = (peer, reason.to_owned());
        let should_log = logged.len() < REMEMBERED_MAX && !logged.contains_key(&refusal);
        if should_log {
            logged.insert(refusal, now);
        }
        should_log
    }
}

/// Whether an immediate retry would be refused with the same code.
pub(super) fn is_permanent(code: CloseCode) -> bool {
    use CloseCode::{Dropped, HelloTimeout, Replaced, Shutdown};
    !matches!(code, Dropped | HelloTimeout | Replaced | Shutdown)
}

/// The TLS alert with which either side ended a handshake (RFC 9001, 4.8). A peer that is merely
/// busy or stopping sends none.
pub(super) fn tls_alert(error: &ConnectionError) -> Option<u8> {
    let code = match error {
        ConnectionError::ConnectionClosed(close) => close.error_code,
        ConnectionError::TransportError(error) => error.code,
        _ => return None,
    };
    u8::try_from(u64::from(code).checked_sub(0x100)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_logged_once_and_a_flood_is_capped() {
        let refusals = Refusals::default();
        let peer = |number: u16| {
            let [high, low] = number.to_be_bytes();
            IpAddr::from([10, 0, high, low])
        };
        assert!(refusals.should_log(peer(0), "too old"));
        assert!(!refusals.should_log(peer(0), "too old"));
        assert!(refusals.should_log(peer(0), "another cluster"));
        let logged = (1..1000).filter(|last| refusals.should_log(peer(*last), "too old"));
        assert_eq!(logged.count(), REMEMBERED_MAX - 2);
    }
}
