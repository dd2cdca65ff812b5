//! Says which refusals are news to an operator: a peer that cannot connect tries again all the time.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quinn::ConnectionError;
use tokio::time::Instant;

use crate::clock;
use crate::close::CloseCode;

/// The same refusal is news again after this long.
const PAUSE: Duration = Duration::from_secs(60);

/// Refusals that are remembered. Beyond that, which takes hundreds of refused machines within a
/// minute, none is news.
const REMEMBERED_MAX: usize = 256;

/// The refusals that were last news.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<BTreeMap<(IpAddr, String), Instant>>);

impl Refusals {
    /// Whether to tell the operator of a refusal, with the peer's address and the reason.
    pub(super) fn is_news(&self, peer: IpAddr, reason: &str) -> bool {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::now();
        told.retain(|_, at| now.saturating_duration_since(*at) < PAUSE);
        let refusal = (peer, reason.to_owned());
        let is_news = told.len() < REMEMBERED_MAX && !told.contains_key(&refusal);
        if is_news {
            told.insert(refusal, now);
        }
        is_news
    }
}

/// Whether a greeting that ended with this code would end so again.
pub(super) fn is_lasting(code: CloseCode) -> bool {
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
    fn a_refusal_is_news_once_and_a_flood_of_them_is_none() {
        let refusals = Refusals::default();
        let peer = |number: u16| {
            let [high, low] = number.to_be_bytes();
            IpAddr::from([10, 0, high, low])
        };
        assert!(refusals.is_news(peer(0), "too old"));
        assert!(!refusals.is_news(peer(0), "too old"));
        assert!(refusals.is_news(peer(0), "another cluster"));
        let news = (1..1000).filter(|last| refusals.is_news(peer(*last), "too old"));
        assert_eq!(news.count(), REMEMBERED_MAX - 2);
    }
}
