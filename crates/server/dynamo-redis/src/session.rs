//! What a connection remembers between commands, and what its client may do.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use dynamo_config::access::{Credential, Permission};
use dynamo_service::audit::{Entry, Occasion};
use dynamo_service::connections::Slot;
use dynamo_service::input::AskError;
use dynamo_service::problem::ProblemKind;
use dynamo_service::tenants::Tenant;
use dynamo_types::Bucket;

use crate::budget::Budget;
use crate::commands::{Deferred, Watch};
use crate::error::Error;
use crate::reply::Version;
use crate::seeds::Seeds;
use crate::shared::Shared;
use crate::transaction::Transaction;

/// The user that clients name if they have only a password.
const DEFAULT_USER: &[u8] = b"default";
const AUTHENTICATION_REQUIRED: &str = "Authentication required.";

/// The state of one client.
pub(crate) struct Session {
    pub(crate) shared: Arc<Shared>,
    pub(crate) id: u64,
    pub(crate) peer: SocketAddr,
    pub(crate) version: Version,
    pub(crate) database: Bucket,
    pub(crate) name: Option<Bytes>,
    pub(crate) transaction: Option<Transaction>,
    /// Whether `EXEC` is planning the commands of a transaction.
    pub(crate) is_executing: bool,
    pub(crate) watch: Option<Watch>,
    pub(crate) deferred: Option<Deferred>,
    pub(crate) seeds: Seeds,
    pub(crate) budget: Budget,
    pub(crate) has_quit: bool,
    /// `None` if the node has tokens, and the client has shown none that is still valid.
    credential: Option<Arc<Credential>>,
    has_shown_token: bool,
}

impl Session {
    pub(crate) fn new(shared: Arc<Shared>, id: u64, peer: SocketAddr) -> Self {
        Self {
            credential: shared.tokens.identify(None),
            seeds: shared.store.seeds(),
            shared,
            id,
            peer,
            version: Version::Resp2,
            database: Bucket::redis(0),
            name: None,
            transaction: None,
            is_executing: false,
            watch: None,
            deferred: None,
            budget: Budget::of_connection(),
            has_quit: false,
            has_shown_token: false,
        }
    }

    /// Forgets everything, the token included.
    pub(crate) fn reset(&mut self) {
        // Commands in progress still spend the old budget, so the connection must go on renewing it.
        let budget = self.budget.clone();
        *self = Self { budget, ..Self::new(Arc::clone(&self.shared), self.id, self.peer) };
    }

    /// Takes the session for another thread. The stand-in runs no command: it only tells the connection
    /// whether the client has a token, and how to encode replies.
    pub(crate) fn lend(&mut self) -> Self {
        let fresh = Self::new(Arc::clone(&self.shared), self.id, self.peer);
        let stand_in = Self { version: self.version, credential: self.credential.clone(), ..fresh };
        std::mem::replace(self, stand_in)
    }

    /// The bucket of the selected database.
    pub(crate) fn bucket(&self) -> &Bucket {
        &self.database
    }

    /// The memory of the open transaction.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |transaction| transaction.bytes)
    }

    /// The client's credential, without auditing a refusal if it has none.
    pub(crate) fn identity(&self) -> Option<Arc<Credential>> {
        self.credential.clone()
    }

    /// The client's tenant, which also becomes that of its connection's slot.
    pub(crate) fn identify_in(&self, slot: &Slot) -> Tenant {
        slot.identify(self.credential.as_ref(), || self.shared.store.clock.monotonic())
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        self.credential.is_none()
    }

    /// The error of all further commands, if the token was withdrawn or the node was removed.
    pub(crate) fn reason_to_reconnect(&self) -> Option<Error> {
        if self.has_shown_token && self.is_anonymous() {
            let (text, kind) = (AUTHENTICATION_REQUIRED.into(), ProblemKind::Unauthorized);
            return Some(Error { code: "NOAUTH", text, kind });
        }
        self.shared.node.is_removed().then(|| Error::of_ask(AskError::Removed, false))
    }

    /// Applies what a reload has changed about the client's token.
    pub(crate) fn refresh(&mut self) {
        self.credential = self.credential.take().and_then(|old| self.shared.tokens.refresh(&old));
    }

    /// Takes a token. A user, if the client names one, must be the token's principal. After a
    /// refusal the client keeps its earlier token, as in Redis.
    pub(crate) fn authenticate(&mut self, user: Option<&[u8]>, token: &[u8]) -> Result<(), Error> {
        let is_open = self.shared.tokens.is_open();
        if is_open && user.is_none() {
            return Err(Error::mistake(
                "AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            ));
        }
        let is_named = |credential: &Arc<Credential>| {
            user.is_none_or(|user| user == DEFAULT_USER || user == credential.principal.as_bytes())
        };
        let Some(credential) = self.shared.tokens.identify(Some(token)).filter(is_named) else {
            let text = "invalid username-password pair or user is disabled.";
            return Err(self.refuse("auth", None, "WRONGPASS", text.to_owned()));
        };
        if !is_open {
            self.shared.door.audit(&Entry {
                occasion: Occasion::SignIn,
                principal: Some(&credential.principal),
                address: self.peer,
                operation: "auth",
                details: None,
                problem: None,
            });
        }
        (self.credential, self.has_shown_token) = (Some(credential), !is_open);
        Ok(())
    }

    /// The client's credential, which every command but the handshake needs.
    pub(crate) fn credential(&self, command: &str) -> Result<&Credential, Error> {
        let refusal = || self.refuse(command, None, "NOAUTH", AUTHENTICATION_REQUIRED.to_owned());
        self.credential.as_deref().ok_or_else(refusal)
    }

    /// Whether the client has a permission for the selected database. Unlike a refusal, this logs nothing.
    pub(crate) fn may(&self, needed: Permission) -> bool {
        let bucket = Some(self.bucket().as_str());
        self.credential.as_ref().is_some_and(|credential| credential.check(needed, bucket).is_ok())
    }

    /// Checks that the client has a permission for a database.
    pub(crate) fn authorize(
        &self,
        command: &str,
        needed: Permission,
        bucket: &Bucket,
    ) -> Result<(), Error> {
        let credential = self.credential(command)?;
        credential.check(needed, Some(bucket.as_str())).map_err(|reason| {
            let principal = &credential.principal;
            let text = format!(
                "this user has no permissions to run the '{command}' command in {bucket}: \
                 `{principal}` {reason}"
            );
            self.refuse(command, Some(principal), "NOPERM", text)
        })
    }

    /// Checks a permission that applies to the whole node.
    pub(crate) fn authorize_on_node(
        &self,
        command: &str,
        needed: Permission,
    ) -> Result<&Credential, Error> {
        let credential = self.credential(command)?;
        credential.check(needed, None).map(|()| credential).map_err(|reason| {
            let principal = &credential.principal;
            let text = format!("this user has no permissions to run the '{command}' command: `{principal}` {reason}");
            self.refuse(command, Some(principal), "NOPERM", text)
        })
    }

    /// Logs a refusal, and makes its error.
    fn refuse(
        &self,
        command: &str,
        principal: Option<&str>,
        code: &'static str,
        text: String,
    ) -> Error {
        let kind = principal.map_or(ProblemKind::Unauthorized, |_| ProblemKind::Forbidden);
        self.shared.door.audit(&Entry {
            occasion: Occasion::Refusal,
            principal,
            address: self.peer,
            operation: command,
            details: None,
            problem: Some(kind),
        });
        Error { code, text: text.into(), kind }
    }
}
