//! Reloads tokens, certificates and log filter at SIGHUP: all of them, or none.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Result, ensure};
use dynamo_config::access::AccessTable;
use dynamo_config::expiry::Expiries;
use dynamo_config::identity_files::{self, ClusterSecret, NodeIdentity};
use dynamo_config::settings::{Settings, TlsSettings};
use dynamo_config::tls_files;
use dynamo_service::clock::Clock;
use dynamo_service::{SharedExpiries, audit};
use dynamo_tls::{Acceptor, Certificate};
use dynamo_transport::Endpoint;
use tokio::signal::unix::Signal;

use crate::logging;

/// Reads the settings from the same sources as at the start.
pub(crate) type LoadSettings = Arc<dyn Fn() -> Result<Settings> + Send + Sync>;

/// Applies reloaded settings to the running endpoint and listeners.
pub(crate) struct Reloader {
    pub(crate) load: LoadSettings,
    pub(crate) at_start: Settings,
    pub(crate) ca_fingerprint: [u8; 32],
    pub(crate) secret: ClusterSecret,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) tokens: AccessTable,
    pub(crate) expiries: SharedExpiries,
    pub(crate) tls: Option<Acceptor>,
    pub(crate) http_address: SocketAddr,
}

impl Reloader {
    /// Reloads at every signal, until the future is dropped.
    pub(crate) async fn run(self, mut hangups: Signal) {
        while hangups.recv().await.is_some() {
            let reloaded = self.reload().await;
            audit::record_reload(reloaded.as_deref().ok());
            match reloaded {
                Ok(_) => tracing::info!("reloaded tokens, certificate and log filter"),
                Err(error) => tracing::error!(
                    error = format!("{error:#}"),
                    "cannot reload; the node keeps its configuration"
                ),
            }
        }
    }

    /// Returns the changes of the tokens.
    async fn reload(&self) -> Result<Vec<String>> {
        let (settings, NodeIdentity { identity, trust, secret, expiries, .. }, https) =
            self.read().await?;
        ensure!(
            identity.peer() == self.endpoint.identity() && secret.0 == self.secret.0,
            "the key or the cluster secret in {} has changed; restore it",
            self.at_start.identity.display()
        );
        identity_files::verify(&self.at_start.identity, &identity, &trust)?;
        if let Some(https) = &https {
            tls_files::verify(&settings.http.tls, https, Clock::start().now().wall)?;
        }
        let token_changes = self.tokens.changes(&settings.http.credentials);
        // The tokens come first: after the checks above, only they can still be refused.
        self.tokens.replace(settings.http.credentials.clone())?;
        self.endpoint.renew(&identity, &trust)?;
        self.endpoint.close_retired_clients();
        if let Some((tls, https)) = self.tls.as_ref().zip(https) {
            tls.replace(https);
        }
        let https = self.tls.as_ref().map(|tls| tls.certificate().expires_at());
        let expiries = Expiries { https, ..expiries };
        self.expiries.set(expiries);
        logging::replace_filter(&settings);
        expiries.warn(Clock::start().now().wall);
        if self.tls.is_none() {
            warn_of_tokens_in_clear(&settings, self.http_address);
        }
        let switches_tls = settings.http.tls.is_on() != self.tls.is_some();
        if switches_tls || fixed_part(settings) != fixed_part(self.at_start.clone()) {
            tracing::warn!("other settings have changed too; restart the node to apply them");
        }
        Ok(token_changes)
    }

    /// Reads on another thread, so that a slow disk delays no request.
    async fn read(&self) -> Result<(Settings, NodeIdentity, Option<Certificate>)> {
        let (load, fingerprint) = (Arc::clone(&self.load), self.ca_fingerprint);
        let directory = self.at_start.identity.clone();
        let read = move || {
            let settings = load()?;
            let https = tls_files::read(&settings.http.tls)?;
            Ok((settings, identity_files::read(&directory, &fingerprint)?, https))
        };
        tokio::task::spawn_blocking(read).await?
    }
}

/// Warns if others on the network can read the tokens that clients send to a listener.
pub(crate) fn warn_of_tokens_in_clear(settings: &Settings, http_address: SocketAddr) {
    if settings.http.credentials.is_empty() || settings.http.tls.is_on() {
        return;
    }
    let addresses = [http_address].into_iter().chain(settings.redis.address);
    for address in addresses.filter(|address| !address.ip().is_loopback()) {
        tracing::warn!(
            "tokens travel in clear to {address}, which is not loopback; turn on HTTPS with \
             `http.tls.certificate` and `http.tls.key`"
        );
    }
}

/// The settings that only a restart applies.
fn fixed_part(mut settings: Settings) -> Settings {
    settings.http.credentials.clear();
    settings.http.tls = TlsSettings::default();
    settings.log_filter.clear();
    settings.private_files.clear();
    settings
}
