//! Reports how this node admits clients, in a form that members can compare and that reveals no token.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dynamo_config::access::AccessTable;
use dynamo_config::identity_files::{AuthorityDigests, ClusterSecret};
use dynamo_config::settings::HttpSettings;
use dynamo_overview::access::Access;

/// The principals that one member lists, and the characters of each name: at most 7 KiB of its figures.
/// A larger table is still compared as a whole.
const PRINCIPALS_MAX: usize = 32;
const NAME_CHARACTERS_MAX: usize = 32;

/// The tokens and TLS settings in force. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct SharedAccess(Arc<Mutex<Option<InForce>>>);

#[derive(Debug)]
struct InForce {
    secret: ClusterSecret,
    tokens: AccessTable,
    serves_https: bool,
    authorities: AuthorityDigests,
}

impl SharedAccess {
    /// Begins the reports, unless `http.compare_access` is off. They follow later changes of `tokens`.
    pub fn begin(
        &self,
        http: &HttpSettings,
        secret: ClusterSecret,
        tokens: AccessTable,
        authorities: AuthorityDigests,
    ) {
        let in_force = InForce { secret, tokens, serves_https: http.tls.is_on(), authorities };
        *self.lock() = http.compare_access.then_some(in_force);
    }

    /// Notes the CAs that the node trusts after a reload.
    pub fn set_authorities(&self, authorities: AuthorityDigests) {
        if let Some(in_force) = self.lock().as_mut() {
            in_force.authorities = authorities;
        }
    }

    pub(super) fn figures(&self) -> Option<Access> {
        let guard = self.lock();
        let InForce { secret, tokens, serves_https, authorities } = guard.as_ref()?;
        let mut principals = tokens.fingerprints(secret);
        for name in principals.values_mut() {
            *name = name.chars().take(NAME_CHARACTERS_MAX).collect();
        }
        let all: String = principals.keys().map(String::as_str).collect();
        let authorities: Vec<u8> = authorities.iter().flatten().copied().collect();
        Some(Access {
            secret: secret.fingerprint(&[]),
            tokens: (!all.is_empty()).then(|| secret.fingerprint(all.as_bytes())),
            principals: (principals.len() <= PRINCIPALS_MAX).then_some(principals),
            serves_https: *serves_https,
            authorities: secret.fingerprint(&authorities),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Option<InForce>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
