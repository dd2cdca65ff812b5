//! The server and the keys, from the variables that AWS's own tools read.
//!
//! Keys come from nowhere else. A search of files and metadata services could find the keys of
//! another account, and would turn a forgotten variable into a long wait.

use anyhow::{Context as _, bail, ensure};
use dynamo_tls::outside::REMEDY;
use rusty_s3::{Bucket, Credentials, UrlStyle};

use super::connection::Failure;

/// The region that servers without regions expect.
const DEFAULT_REGION: &str = "us-east-1";

pub(super) struct Account {
    pub(super) bucket: Bucket,
    pub(super) credentials: Credentials,
    /// The scheme, host and port, for messages.
    pub(super) server: String,
}

impl Account {
    pub(super) fn new(name: &str, read: impl Fn(&str) -> Option<String>) -> anyhow::Result<Self> {
        // A value that was copied from a file often ends with a line break.
        let variable = |name| read(name).map(|it| it.trim().to_owned()).filter(|it| !it.is_empty());
        let (Some(key), Some(secret)) =
            (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"))
        else {
            bail!("S3 needs keys; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
        };
        let credentials = match variable("AWS_SESSION_TOKEN") {
            Some(token) => Credentials::new_with_token(key, secret, token),
            None => Credentials::new(key, secret),
        };
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        ensure!(
            region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)),
            "AWS_REGION is not the name of a region, such as eu-central-1"
        );
        let (endpoint, style) =
            match variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL")) {
                Some(endpoint) => (endpoint, UrlStyle::Path),
                None => endpoint_of_aws(name, &region),
            };
        let bucket = endpoint.parse().ok();
        let bucket = bucket.and_then(|url| Bucket::new(url, style, name.to_owned(), region).ok());
        let bucket = bucket.context("AWS_ENDPOINT_URL is not a URL such as https://HOST:PORT")?;
        let server = bucket.base_url().origin().ascii_serialization();
        Ok(Self { bucket, credentials, server })
    }

    /// What has failed, why, and what to do next.
    pub(super) fn explain(&self, failure: &Failure) -> String {
        let (server, bucket) = (&self.server, self.bucket.name());
        let (code, region) = match failure {
            Failure::Refused { code, region, .. } => (code, region),
            Failure::Untrusted(_) => return format!("{server}: {failure}; {REMEDY}"),
            Failure::Broken(_) | Failure::NoTls => {
                return format!("{server}: {failure}; check the server and AWS_ENDPOINT_URL");
            }
        };
        if let Some(region) = region.as_ref().filter(|it| *it != self.bucket.region()) {
            return format!("the bucket {bucket} is in another region; set AWS_REGION to {region}");
        }
        let remedy = match &**code {
            "NoSuchBucket" => return format!("{server} has no bucket {bucket}; create it first"),
            "InvalidAccessKeyId" => "the key is unknown, so check AWS_ACCESS_KEY_ID".to_owned(),
            "SignatureDoesNotMatch" => {
                "the key is wrong, so check AWS_SECRET_ACCESS_KEY".to_owned()
            }
            "ExpiredToken" | "InvalidToken" | "InvalidTokenId" => {
                "renew AWS_SESSION_TOKEN and its keys".to_owned()
            }
            "AccessDenied" => {
                format!("check that the bucket {bucket} exists, and what AWS_ACCESS_KEY_ID may do")
            }
            "" => self.is_no_s3(),
            _ => return format!("{server}: {failure}"),
        };
        format!("{server}: {failure}; {remedy}")
    }

    pub(super) fn is_no_s3(&self) -> String {
        format!("{} does not answer like S3; check AWS_ENDPOINT_URL", self.server)
    }
}

fn endpoint_of_aws(bucket: &str, region: &str) -> (String, UrlStyle) {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    // The certificate of AWS covers only a name that is one label of DNS.
    let is_label = bucket.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    let style = if is_label { UrlStyle::VirtualHost } else { UrlStyle::Path };
    (format!("https://s3.{region}.{domain}"), style)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: &str = "AWS_ACCESS_KEY_ID=key\n AWS_SECRET_ACCESS_KEY=secret";

    fn account(bucket: &str, variables: &str) -> anyhow::Result<Account> {
        Account::new(bucket, |name| {
            let value = |pair: &str| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned());
            variables.split(' ').find_map(value)
        })
    }

    #[test]
    fn the_variables_choose_the_server() {
        for (bucket, variables, url) in [
            ("b", "", "https://b.s3.us-east-1.amazonaws.com/"),
            ("a.b", "AWS_REGION=eu-west-1", "https://s3.eu-west-1.amazonaws.com/a.b/"),
            ("b", "AWS_DEFAULT_REGION=cn-north-1", "https://b.s3.cn-north-1.amazonaws.com.cn/"),
            ("b", "AWS_ENDPOINT_URL=http://me:pw@s3.test:9000", "http://s3.test:9000/b/"),
        ] {
            let account = account(bucket, &format!("{KEYS} {variables}")).unwrap();
            assert_eq!(account.bucket.base_url().as_str(), url);
            assert_eq!(account.credentials.key(), "key");
            assert!(url.starts_with(&account.server));
        }
    }

    #[test]
    fn a_missing_or_malformed_variable_is_named() {
        for (variables, name) in [
            ("AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=".to_owned(), "AWS_SECRET_ACCESS_KEY"),
            (format!("{KEYS} AWS_ENDPOINT_URL=s3.test:9000"), "AWS_ENDPOINT_URL"),
            (format!("{KEYS} AWS_REGION=other.test/"), "AWS_REGION"),
        ] {
            assert!(account("b", &variables).err().unwrap().to_string().contains(name));
        }
    }
}
