//! The expiries of the certificates in use, which a reload changes.

use std::sync::{Arc, Mutex, PoisonError};

use dynamo_config::expiry::Expiries;

/// All clones see the same expiries.
#[derive(Debug, Clone, Default)]
pub struct SharedExpiries(Arc<Mutex<Option<Expiries>>>);

impl SharedExpiries {
    /// Notes the certificates that the node has begun to use.
    pub fn set(&self, expiries: Expiries) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(expiries);
    }

    /// `None` before the first [`set`](Self::set).
    pub fn get(&self) -> Option<Expiries> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
