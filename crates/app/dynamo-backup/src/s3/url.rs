//! `s3://BUCKET/PATH`.

use std::fmt;

/// A folder in a bucket of S3.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Url {
    pub(crate) bucket: String,
    /// Empty, or ends with a slash.
    pub(crate) prefix: String,
}

impl S3Url {
    /// Returns `None` if the text has another scheme, or none.
    pub(crate) fn parse(text: &str) -> Option<Result<Self, &'static str>> {
        let (scheme, rest) = text.split_once("://")?;
        scheme.eq_ignore_ascii_case("s3").then(|| Self::of(rest))
    }

    fn of(rest: &str) -> Result<Self, &'static str> {
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let is_name = bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
            && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        if !is_name {
            return Err("write s3://BUCKET/PATH; the server belongs in AWS_ENDPOINT_URL, and the \
                        keys in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
        }
        if path.contains(['?', '#']) {
            return Err("the URL takes no options; set AWS_REGION or AWS_ENDPOINT_URL");
        }
        // Servers and HTTP libraries disagree about these. An empty part is often an unset variable.
        if path.split_terminator('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err("a part of the path is empty, `.` or `..`");
        }
        let prefix = path.split_terminator('/').flat_map(|part| [part, "/"]).collect();
        Ok(Self { bucket: bucket.to_owned(), prefix })
    }
}

impl fmt::Display for S3Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}", format!("{}/{}", self.bucket, self.prefix).trim_end_matches('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_bucket_and_a_folder_and_nothing_else() {
        for (text, prefix, shown) in [
            ("s3://b", "", "s3://b"),
            ("S3://b/", "", "s3://b"),
            ("s3://b/x/y z+ü", "x/y z+ü/", "s3://b/x/y z+ü"),
            ("s3://b/x/", "x/", "s3://b/x"),
        ] {
            let url = S3Url::parse(text).unwrap().unwrap();
            assert_eq!((&*url.bucket, &*url.prefix, &*url.to_string()), ("b", prefix, shown));
        }
        for rest in ["", "/x", "host:9000/b", "key:secret@b", "../x", "b//x", "b/x/..", "b/x?a=1"] {
            assert!(S3Url::parse(&format!("s3://{rest}")).unwrap().is_err(), "{rest}");
        }
        assert!(S3Url::parse("gs://b").is_none() && S3Url::parse("./s3://b").is_none());
    }
}
