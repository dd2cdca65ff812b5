//! Reloads tokens, certificates, log filter and repair rates, at SIGHUP or when their files change.
//!
//! There are three parts: the tokens with the other settings, the node's identity, and the certificate
//! for HTTPS. Each part is applied whole or not at all, and none waits for another. So an expired
//! certificate cannot keep a leaked token valid.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use dynamo_config::access::{AccessTable, Credential};
use dynamo_config::expiry::{Expiries, Expiry};
use dynamo_config::host::Host;
use dynamo_config::identity_files::{self, ClusterSecret, NodeIdentity, names};
use dynamo_config::settings::{Settings, TlsSettings};
use dynamo_config::{config_file, tls_files};
use dynamo_runtime::SharedAccess;
use dynamo_service::clock::Clock;
use dynamo_service::input::NodeHandle;
use dynamo_service::{SharedExpiries, audit};
use dynamo_tls::Acceptor;
use dynamo_transport::Endpoint;
use tokio::signal::unix::Signal;

use crate::logging;
use crate::watch::Watch;

/// The time between two looks at the files. A change takes effect at the second look after it.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Looks until refused certificates are tried again. They may be valid by then, if a clock was behind.
const LOOKS_UNTIL_RETRY: u32 = 60;

/// Reads the settings from the same sources as at the start.
pub(crate) type LoadSettings = Arc<dyn Fn() -> Result<Settings> + Send + Sync>;

/// Applies reloaded settings to the running endpoint and listeners.
pub(crate) struct Reloader {
    pub(crate) load: LoadSettings,
    pub(crate) at_start: Settings,
    pub(crate) host: Host,
    pub(crate) node: NodeHandle,
    pub(crate) files: Files,
    pub(crate) ca_fingerprint: [u8; 32],
    pub(crate) secret: ClusterSecret,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) tokens: AccessTable,
    pub(crate) expiries: SharedExpiries,
    pub(crate) access: SharedAccess,
    pub(crate) tls: Option<Acceptor>,
    pub(crate) http_address: SocketAddr,
}

/// The files whose changes cause a reload. The configuration file is not among them, because an
/// operator may save it half edited.
pub(crate) struct Files {
    tokens: Watch,
    /// The credentials in force, and the files of those that have one.
    credentials: Vec<Credential>,
    token_files: BTreeMap<usize, PathBuf>,
    certificates: Watch,
    https: TlsSettings,
    looks_until_retry: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// Only then is the configuration read.
    Signal,
    TokenFiles,
    CertificateFiles,
}

impl Files {
    /// Call it before the certificates are read, so that no later change is missed.
    pub(crate) fn of(settings: &Settings) -> Self {
        Self {
            tokens: Watch::new(settings.token_files.values().cloned().collect()),
            credentials: settings.http.credentials.clone(),
            token_files: settings.token_files.clone(),
            certificates: Watch::new(certificate_paths(settings, &settings.http.tls)),
            https: settings.http.tls.clone(),
            looks_until_retry: None,
        }
    }

    fn look(&mut self) -> Option<Cause> {
        if self.tokens.has_changed() {
            return Some(Cause::TokenFiles);
        }
        let is_retry_due = self.looks_until_retry == Some(0);
        self.looks_until_retry = self.looks_until_retry.and_then(|looks| looks.checked_sub(1));
        (self.certificates.has_changed() || is_retry_due).then_some(Cause::CertificateFiles)
    }
}

impl Reloader {
    /// Reloads at every signal and change, until the future is dropped.
    pub(crate) async fn run(mut self, mut hangups: Signal) {
        loop {
            let is_signalled = tokio::select! {
                Some(()) = hangups.recv() => true,
                () = tokio::time::sleep(LOOK_INTERVAL) => false,
            };
            // On another thread, so that a slow disk delays no request.
            let step = tokio::task::spawn_blocking(move || {
                if let Some(cause) =
                    is_signalled.then_some(Cause::Signal).or_else(|| self.files.look())
                {
                    self.reload(cause);
                }
                self
            });
            self = match step.await {
                Ok(reloader) => reloader,
                Err(error) => return tracing::error!(%error, "reloading has stopped"),
            };
        }
    }

    fn reload(&mut self, cause: Cause) {
        let before = self.files.credentials.clone();
        let (is_whole, source, parts) = match cause {
            Cause::Signal => {
                let has_settings =
                    report("the tokens, log filter and repair rates", self.reload_settings());
                let is_whole = self.reload_certificates() && has_settings;
                (is_whole, "signal", "tokens, certificate, log filter and repair rates")
            }
            Cause::TokenFiles => (self.reload_token_files(), "file", "the token files"),
            Cause::CertificateFiles => (self.reload_certificates(), "file", "the certificates"),
        };
        let token_changes = AccessTable::new(before).changes(&self.files.credentials);
        audit::record_reload(source, &token_changes, is_whole);
        if is_whole {
            tracing::info!("reloaded {parts}");
        }
    }

    /// Reads each file by itself, so that an unusable one keeps only its own token in force.
    fn reload_token_files(&mut self) -> bool {
        let Files { credentials, token_files, .. } = &mut self.files;
        let mut is_whole = true;
        for (index, path) in &*token_files {
            let read = config_file::read_token(path).map(|token| {
                credentials[*index] = credentials[*index].clone().with_token(token.as_bytes());
            });
            is_whole &= report("a token file", read.map_err(|reason| anyhow!(reason)));
        }
        report("the tokens", self.tokens.replace(credentials.clone()).map_err(Into::into))
            && is_whole
    }

    fn reload_certificates(&mut self) -> bool {
        self.files.certificates = Watch::new(certificate_paths(&self.at_start, &self.files.https));
        let has_identity = report("the node's certificate", self.reload_identity());
        let is_whole = report("the HTTPS certificate", self.reload_https()) && has_identity;
        self.files.looks_until_retry = (!is_whole).then_some(LOOKS_UNTIL_RETRY);
        if let Some(expiries) = self.expiries.get() {
            expiries.warn(Clock::start().now().wall);
        }
        is_whole
    }

    fn reload_settings(&mut self) -> Result<()> {
        // Before the files are read, so that no later change is missed. If the settings are refused,
        // the earlier watch stays, and a change that it has not handled yet still takes effect.
        let watch = Watch::new(self.files.tokens.paths().to_vec());
        let settings = (self.load)()?;
        if settings.http.tls.is_on() && self.tls.is_some() {
            self.files.https = settings.http.tls.clone();
        }
        self.tokens.replace(settings.http.credentials.clone())?;
        let paths: Vec<PathBuf> = settings.token_files.values().cloned().collect();
        self.files.tokens = if paths == watch.paths() { watch } else { Watch::new(paths) };
        self.files.credentials.clone_from(&settings.http.credentials);
        self.files.token_files.clone_from(&settings.token_files);
        logging::replace_filter(&settings);
        self.node.set_repair_rates(settings.repair_rates_on(&self.host));
        if self.tls.is_none() {
            warn_of_tokens_in_clear(&settings, self.http_address);
        }
        let switches_tls = settings.http.tls.is_on() != self.tls.is_some();
        if switches_tls || fixed_part(settings) != fixed_part(self.at_start.clone()) {
            tracing::warn!("other settings have changed too; restart the node to apply them");
        }
        Ok(())
    }

    fn reload_identity(&self) -> Result<()> {
        let directory = &self.at_start.identity;
        let NodeIdentity { identity, trust, authorities, secret, expiries, .. } =
            identity_files::read(directory, &self.ca_fingerprint)?;
        ensure!(
            identity.peer() == self.endpoint.identity() && secret.0 == self.secret.0,
            "the key or the cluster secret in {} has changed; restore it",
            directory.display()
        );
        identity_files::verify(directory, &identity, &trust)?;
        self.endpoint.renew(&identity, &trust)?;
        self.endpoint.close_retired_clients();
        self.access.set_authorities(authorities);
        self.expiries
            .set(Expiries { https: self.expiries.get().and_then(|it| it.https), ..expiries });
        Ok(())
    }

    fn reload_https(&self) -> Result<()> {
        let Some((tls, chain)) = self.tls.as_ref().zip(tls_files::read(&self.files.https)?) else {
            return Ok(());
        };
        tls_files::verify(&self.files.https, &chain, Clock::start().now().wall)?;
        if let Some(expiries) = self.expiries.get() {
            self.expiries.set(Expiries { https: Some(Expiry::of_chain(&chain)), ..expiries });
        }
        tls.replace(chain);
        Ok(())
    }
}

/// Logs a failure, and returns whether the part was reloaded.
fn report(part: &str, reloaded: Result<()>) -> bool {
    let Err(error) = reloaded else { return true };
    tracing::error!(
        error = format!("{error:#}"),
        "cannot reload {part}; the node keeps what it has"
    );
    false
}

fn certificate_paths(at_start: &Settings, https: &TlsSettings) -> Vec<PathBuf> {
    let identity = [names::CERTIFICATE, names::KEY, names::AUTHORITY, names::RETIRED_AUTHORITIES];
    let identity = identity.map(|name| at_start.identity.join(name));
    identity.into_iter().chain([https.certificate.clone(), https.key.clone()]).collect()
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
    settings.token_files.clear();
    settings.without_repair_rates()
}
