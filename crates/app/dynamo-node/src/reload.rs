//! Reloads tokens, certificate and log filter at SIGHUP: all of them, or none.

use std::sync::Arc;

use anyhow::{Result, ensure};
use dynamo_config::identity_files::{self, ClusterSecret, NodeIdentity};
use dynamo_config::settings::Settings;
use dynamo_http::HttpState;
use dynamo_transport::Endpoint;
use tokio::signal::unix::Signal;

use crate::logging;

/// Reads the settings from the same sources as at the start.
pub(crate) type LoadSettings = Arc<dyn Fn() -> Result<Settings> + Send + Sync>;

/// Applies reloaded settings to the running endpoint and HTTP server.
pub(crate) struct Reloader {
    pub(crate) load: LoadSettings,
    pub(crate) at_start: Settings,
    pub(crate) ca_fingerprint: [u8; 32],
    pub(crate) secret: ClusterSecret,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) http: Arc<HttpState>,
}

impl Reloader {
    /// Reloads at every signal, until the future is dropped.
    pub(crate) async fn run(self, mut hangups: Signal) {
        while hangups.recv().await.is_some() {
            match self.reload().await {
                Ok(()) => tracing::info!("reloaded tokens, certificate and log filter"),
                Err(error) => tracing::error!(
                    error = format!("{error:#}"),
                    "cannot reload; the node keeps its configuration"
                ),
            }
        }
    }

    async fn reload(&self) -> Result<()> {
        let (settings, NodeIdentity { identity, trust, secret, .. }) = self.read().await?;
        ensure!(
            identity.peer() == self.endpoint.identity() && secret.0 == self.secret.0,
            "the key or the cluster secret in {} has changed; restore it",
            self.at_start.identity.display()
        );
        identity_files::verify(&self.at_start.identity, &identity, &trust)?;
        // The tokens come first: after the checks above, only they can still be refused.
        self.http.replace_credentials(settings.http.credentials.clone())?;
        self.endpoint.renew(&identity, &trust)?;
        self.endpoint.close_retired_clients();
        logging::replace_filter(&settings);
        if fixed_part(settings) != fixed_part(self.at_start.clone()) {
            tracing::warn!("other settings have changed too; restart the node to apply them");
        }
        Ok(())
    }

    /// Reads on another thread, so that a slow disk delays no request.
    async fn read(&self) -> Result<(Settings, NodeIdentity)> {
        let (load, fingerprint) = (Arc::clone(&self.load), self.ca_fingerprint);
        let directory = self.at_start.identity.clone();
        let read = move || Ok((load()?, identity_files::read(&directory, &fingerprint)?));
        tokio::task::spawn_blocking(read).await?
    }
}

/// The settings that only a restart applies.
fn fixed_part(mut settings: Settings) -> Settings {
    settings.http.credentials.clear();
    settings.log_filter.clear();
    settings.private_files.clear();
    settings
}
