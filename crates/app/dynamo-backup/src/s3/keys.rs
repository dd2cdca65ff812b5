//! The keys that sign requests: fixed ones, or those of a role, for which a token file is exchanged.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, bail};
use dynamo_bulk::{clock, reporter};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rusty_s3::Credentials;

use super::Variables;
use super::connection::{Connection, Failure, Request, element};

/// The shortest session that AWS grants. It is assumed if the answer has no readable expiration.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Renewing this often keeps credentials valid even if our clock disagrees with their expiration.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(10 * 60);
/// Also the pause after a failed renewal, so that an unresponsive STS does not delay every request.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// Credentials count as expired this much earlier, to allow for clock skew and the request's duration.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);
/// The answer holds a session token of a few KiB.
const ANSWER_BYTES_MAX: u64 = 64 << 10;

pub(super) enum Keys {
    Fixed(Credentials),
    Role(Role),
}

/// A role that a web identity may assume, such as the service account of a pod.
pub(super) struct Role {
    /// The URL of the security token service.
    service: String,
    token_file: PathBuf,
    /// Without it, MinIO takes the policy from the token.
    arn: Option<String>,
    session: String,
    assumed: Mutex<Option<Assumed>>,
}

/// The most recent credentials of a role.
struct Assumed {
    keys: Credentials,
    renew_at: Instant,
    expires_at: Instant,
}

impl Keys {
    /// Fixed keys go first, as in AWS's tools. `service` is the security token service of AWS in the region.
    pub(super) fn new(variables: &Variables<'_>, service: String) -> anyhow::Result<Self> {
        let fixed = variables.get("AWS_ACCESS_KEY_ID").zip(variables.get("AWS_SECRET_ACCESS_KEY"));
        if let Some((key, secret)) = fixed {
            return Ok(Self::Fixed(match variables.get("AWS_SESSION_TOKEN") {
                Some(token) => Credentials::new_with_token(key, secret, token),
                None => Credentials::new(key, secret),
            }));
        }
        let Some(token_file) = variables.get("AWS_WEB_IDENTITY_TOKEN_FILE") else {
            bail!(
                "S3 needs keys; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
                 AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN"
            )
        };
        let service = variables.endpoint("AWS_ENDPOINT_URL_STS").unwrap_or(service);
        let url = service.parse::<hyper::Uri>().ok();
        url.filter(|url| matches!(url.scheme_str(), Some("http" | "https")))
            .context("AWS_ENDPOINT_URL_STS is not a URL such as https://HOST:PORT")?;
        Ok(Self::Role(Role {
            service,
            token_file: token_file.into(),
            arn: variables.get("AWS_ROLE_ARN"),
            session: variables.get("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "dynamo".to_owned()),
            assumed: Mutex::default(),
        }))
    }

    pub(super) async fn current(&self, connection: &Connection) -> Result<Credentials, Failure> {
        match self {
            Self::Fixed(keys) => Ok(keys.clone()),
            Self::Role(role) => {
                let keys = role.keys_at(clock::now(), connection).await;
                keys.map_err(|failure| Failure::NoRole(Box::new(failure)))
            }
        }
    }
}

impl Role {
    pub(super) async fn keys_at(
        &self,
        now: Instant,
        connection: &Connection,
    ) -> Result<Credentials, Failure> {
        let assumed = || self.assumed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(fresh) = assumed().as_ref().filter(|it| now < it.renew_at) {
            return Ok(fresh.keys.clone());
        }
        match self.assume(connection).await {
            Ok((keys, lifetime)) => {
                let renew_at =
                    now + (lifetime / 2).clamp(RENEWAL_INTERVAL_MIN, RENEWAL_INTERVAL_MAX);
                let expires_at = now + lifetime.saturating_sub(EXPIRY_MARGIN);
                *assumed() = Some(Assumed { keys: keys.clone(), renew_at, expires_at });
                Ok(keys)
            }
            Err(failure) => {
                let mut assumed = assumed();
                let Some(valid) = assumed.as_mut().filter(|it| now < it.expires_at) else {
                    return Err(failure);
                };
                reporter::note(&format!(
                    "warning: cannot renew the role's credentials: {failure}; using the current ones \
                     until they expire"
                ));
                valid.renew_at = valid.expires_at.min(now + RENEWAL_INTERVAL_MIN);
                Ok(valid.keys.clone())
            }
        }
    }

    /// Returns new credentials and their lifetime.
    async fn assume(&self, connection: &Connection) -> Result<(Credentials, Duration), Failure> {
        // The platform replaces the token before it expires, so each exchange reads the file again.
        let token = dynamo_text::read(&self.token_file).map_err(|error| {
            Failure::Unusable(format!("cannot read {}: {error}", self.token_file.display()))
        })?;
        let fields = [("RoleSessionName", &*self.session), ("WebIdentityToken", token.trim())];
        let fields = fields.into_iter().chain(self.arn.as_deref().map(|arn| ("RoleArn", arn)));
        let form = fields.fold(
            "Action=AssumeRoleWithWebIdentity&Version=2011-06-15".to_owned(),
            |form, (name, it)| {
                format!("{form}&{name}={}", utf8_percent_encode(it, NON_ALPHANUMERIC))
            },
        );
        let request = Request {
            method: "POST",
            url: self.service.clone(),
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: form.into(),
            bytes_max: ANSWER_BYTES_MAX,
        };
        let answer = connection.send(request).await?.bytes;
        let answer = String::from_utf8_lossy(&answer);
        match ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|it| element(&answer, it)) {
            [Some(key), Some(secret), Some(token)] => {
                let lifetime = lifetime_in(&answer).unwrap_or(DEFAULT_LIFETIME);
                Ok((Credentials::new_with_token(key, secret, token), lifetime))
            }
            _ => Err(Failure::Unusable("the answer holds no keys".to_owned())),
        }
    }
}

fn lifetime_in(answer: &str) -> Option<Duration> {
    let expiration = humantime::parse_rfc3339(element(answer, "Expiration")?).ok()?;
    let now = UNIX_EPOCH + Duration::from_micros(clock::wall().0);
    Some(expiration.duration_since(now).unwrap_or_default())
}
