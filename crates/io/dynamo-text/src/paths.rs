//! Refuses arguments that are valid paths, although their writer meant something else.

use std::path::PathBuf;

/// Accepts the path of a file or directory.
///
/// # Errors
/// The path is `-` or a URL. The file system would take `s3://backups` for a directory named `s3:`.
pub fn local_path(path: PathBuf) -> Result<PathBuf, &'static str> {
    if path.as_os_str() == "-" {
        return Err("stdin and stdout cannot be used here; name a local path, or write ./-");
    }
    local_path_or_stream(path)
}

/// Like [`local_path`], and accepts `-` for stdin or stdout.
///
/// # Errors
/// The path is a URL.
pub fn local_path_or_stream(path: PathBuf) -> Result<PathBuf, &'static str> {
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    // Libraries for paths turn the two slashes of a URL into one.
    let is_url = |(scheme, rest): (&str, &str)| {
        is_scheme(scheme) && rest.starts_with('/') || scheme.eq_ignore_ascii_case("s3")
    };
    if path.to_string_lossy().split_once(':').is_some_and(is_url) {
        return Err("URLs are not supported here; name a local path, and copy the files with \
                    another tool");
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_urls_and_the_hyphen_are_refused() {
        for refused in
            ["s3://backups/monday", "S3://b", "s3:/b", "s3:b", "git+ssh://host", "file:///tmp", "-"]
        {
            assert!(local_path(refused.into()).is_err(), "{refused}");
            assert_eq!(local_path_or_stream(refused.into()).is_ok(), refused == "-");
        }
        for accepted in ["./-", "./s3://b", "./s3:/b", "/mnt/s3://b", "2026-01-01T10:00", "-b"] {
            assert_eq!(local_path(accepted.into()), Ok(accepted.into()));
        }
    }
}
