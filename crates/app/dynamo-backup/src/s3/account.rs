//! The server and the keys, from the variables that AWS's own tools read.
//!
//! Keys come from nowhere else. A search of files and metadata services could find the keys of
//! another account, and would turn a forgotten variable into a long wait.

use anyhow::{Context as _, bail, ensure};
use dynamo_tls::outside::REMEDY;
use rusty_s3::{Bucket, UrlStyle};

use super::connection::Failure;
use super::keys::Keys;

/// The region that servers without regions expect.
const DEFAULT_REGION: &str = "us-east-1";

/// The environment of the process, or of a test.
pub(crate) struct Variables<'a>(pub(crate) &'a dyn Fn(&str) -> Option<String>);

impl Variables<'_> {
    pub(super) fn get(&self, name: &str) -> Option<String> {
        // A value that was copied from a file often ends with a line break.
        self.0(name).map(|it| it.trim().to_owned()).filter(|it| !it.is_empty())
    }

    /// The URL in the variable of one service, or else in that of all.
    pub(super) fn endpoint(&self, name: &str) -> Option<String> {
        self.get(name).or_else(|| self.get("AWS_ENDPOINT_URL"))
    }
}

pub(super) struct Account {
    pub(super) bucket: Bucket,
    pub(super) keys: Keys,
    /// The headers that ask the server to encrypt an object.
    pub(super) encryption: Vec<(&'static str, String)>,
    /// The scheme, host and port, for messages.
    pub(super) server: String,
}

impl Account {
    pub(super) fn new(name: &str, variables: &Variables<'_>) -> anyhow::Result<Self> {
        let region = variables.get("AWS_REGION").or_else(|| variables.get("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        ensure!(
            region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)),
            "AWS_REGION is not the name of a region, such as eu-central-1"
        );
        let keys = Keys::new(variables, endpoint_of_aws("sts", &region))?;
        let endpoint = variables.endpoint("AWS_ENDPOINT_URL_S3");
        let style = match variables.get("AWS_S3_ADDRESSING_STYLE").as_deref() {
            // The certificate of AWS covers only a name that is one label of DNS.
            None | Some("auto") if endpoint.is_none() && is_label(name) => UrlStyle::VirtualHost,
            None | Some("auto" | "path") => UrlStyle::Path,
            Some("virtual") => UrlStyle::VirtualHost,
            Some(_) => bail!("AWS_S3_ADDRESSING_STYLE must be `virtual`, `path` or `auto`"),
        };
        let bucket = endpoint.unwrap_or_else(|| endpoint_of_aws("s3", &region)).parse().ok();
        let bucket = bucket.and_then(|url| Bucket::new(url, style, name.to_owned(), region).ok());
        let bucket = bucket.context(
            "AWS_ENDPOINT_URL is not a URL such as https://HOST:PORT; in the `virtual` style, HOST \
             must be a name",
        )?;
        let server = bucket.base_url().origin().ascii_serialization();
        Ok(Self { bucket, keys, encryption: encryption(variables)?, server })
    }

    /// What has failed, why, and what to do next.
    pub(super) fn explain(&self, failure: &Failure) -> String {
        let (server, bucket) = (&self.server, self.bucket.name());
        let (code, region) = match failure {
            Failure::Refused { code, region, .. } => (code, region),
            Failure::Unusable(reason) => return reason.clone(),
            Failure::NoRole(cause) if matches!(**cause, Failure::Untrusted(_)) => {
                return format!("{failure}; {REMEDY}");
            }
            Failure::NoRole(_) => {
                return format!(
                    "{failure}; check AWS_ROLE_ARN, AWS_WEB_IDENTITY_TOKEN_FILE and \
                     AWS_ENDPOINT_URL_STS"
                );
            }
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
                format!(
                    "check that the bucket {bucket} exists, and what the role or AWS_ACCESS_KEY_ID may do"
                )
            }
            "InvalidObjectState" => "bring the object back from the archive first".to_owned(),
            "" => self.is_no_s3(),
            _ => return format!("{server}: {failure}"),
        };
        format!("{server}: {failure}; {remedy}")
    }

    pub(super) fn is_no_s3(&self) -> String {
        format!("{} does not answer like S3; check AWS_ENDPOINT_URL", self.server)
    }
}

fn endpoint_of_aws(service: &str, region: &str) -> String {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    format!("https://{service}.{region}.{domain}")
}

fn is_label(bucket: &str) -> bool {
    bucket.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

fn encryption(variables: &Variables<'_>) -> anyhow::Result<Vec<(&'static str, String)>> {
    let key = variables.get("AWS_SSE_KMS_KEY_ID");
    let method = variables.get("AWS_SERVER_SIDE_ENCRYPTION");
    let method = method.or_else(|| key.is_some().then(|| "aws:kms".to_owned()));
    match method.as_deref() {
        None | Some("aws:kms" | "aws:kms:dsse") => {}
        Some("AES256") => ensure!(key.is_none(), "AES256 takes no AWS_SSE_KMS_KEY_ID; use aws:kms"),
        Some(_) => bail!("AWS_SERVER_SIDE_ENCRYPTION must be AES256, aws:kms or aws:kms:dsse"),
    }
    let method = method.map(|it| ("x-amz-server-side-encryption", it));
    let key = key.map(|it| ("x-amz-server-side-encryption-aws-kms-key-id", it));
    Ok(method.into_iter().chain(key).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::test_server::variable_in;

    const KEYS: &str = "AWS_ACCESS_KEY_ID=key\n AWS_SECRET_ACCESS_KEY=secret";

    fn account(bucket: &str, variables: &str) -> anyhow::Result<Account> {
        Account::new(bucket, &Variables(&|name| variable_in(variables, name)))
    }

    #[test]
    fn the_variables_choose_the_server() {
        for (bucket, variables, url) in [
            ("b", "", "https://b.s3.us-east-1.amazonaws.com/"),
            ("a.b", "AWS_REGION=eu-west-1", "https://s3.eu-west-1.amazonaws.com/a.b/"),
            ("b", "AWS_DEFAULT_REGION=cn-north-1", "https://b.s3.cn-north-1.amazonaws.com.cn/"),
            ("b", "AWS_ENDPOINT_URL=http://me:pw@s3.test:9000", "http://s3.test:9000/b/"),
            ("b", "AWS_S3_ADDRESSING_STYLE=path", "https://s3.us-east-1.amazonaws.com/b/"),
            (
                "b",
                "AWS_S3_ADDRESSING_STYLE=virtual AWS_ENDPOINT_URL=http://s3.test",
                "http://b.s3.test/",
            ),
        ] {
            let account = account(bucket, &format!("{KEYS} {variables}")).unwrap();
            assert_eq!(account.bucket.base_url().as_str(), url);
            assert!(matches!(account.keys, Keys::Fixed(keys) if keys.key() == "key"));
            assert!(url.starts_with(&account.server));
        }
    }

    #[test]
    fn a_missing_or_malformed_variable_is_named() {
        for (variables, name) in [
            ("AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=".to_owned(), "AWS_SECRET_ACCESS_KEY"),
            (format!("{KEYS} AWS_ENDPOINT_URL=s3.test:9000"), "AWS_ENDPOINT_URL"),
            (format!("{KEYS} AWS_REGION=other.test/"), "AWS_REGION"),
            (format!("{KEYS} AWS_S3_ADDRESSING_STYLE=host"), "AWS_S3_ADDRESSING_STYLE"),
            (format!("{KEYS} AWS_SERVER_SIDE_ENCRYPTION=yes"), "AWS_SERVER_SIDE_ENCRYPTION"),
            (format!("{KEYS} AWS_SERVER_SIDE_ENCRYPTION=AES256 AWS_SSE_KMS_KEY_ID=k"), "KEY_ID"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE=t AWS_ENDPOINT_URL_STS=sts".to_owned(), "URL_STS"),
        ] {
            assert!(account("b", &variables).err().unwrap().to_string().contains(name));
        }
    }
}
