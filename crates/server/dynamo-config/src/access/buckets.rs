//! The buckets to which a token is limited.

use std::collections::BTreeSet;

use dynamo_types::Bucket;

/// The patterns whose prefix is not itself a valid name.
const WHOLE_KINDS: [&str; 7] = ["@*", ":*", "@:*", "+*", "@+*", ":+*", "@:+*"];

/// Some buckets, or by default all of them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BucketScope {
    /// Names, and prefixes that end in `*`. Empty for all buckets.
    patterns: Vec<String>,
}

impl BucketScope {
    /// Each pattern is the name of a bucket, or the beginning of names followed by `*`.
    ///
    /// # Errors
    /// The list is empty, or no bucket can match one of its patterns.
    pub fn parse(patterns: &[&str]) -> Result<Self, String> {
        if patterns.is_empty() || patterns.contains(&"*") {
            return Err("name some buckets, or leave `buckets` out to allow all".to_owned());
        }
        for pattern in patterns.iter().filter(|pattern| !WHOLE_KINDS.contains(pattern)) {
            let name = pattern.strip_suffix('*').unwrap_or(pattern);
            Bucket::parse(name.to_owned())
                .map_err(|error| format!("{pattern:?} matches no bucket: {error}"))?;
        }
        Ok(Self { patterns: patterns.iter().map(|pattern| (*pattern).to_owned()).collect() })
    }

    /// Sorted, and each once.
    pub(super) fn patterns(&self) -> BTreeSet<&str> {
        self.patterns.iter().map(String::as_str).collect()
    }

    /// Whether some buckets lie outside the scope.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// Whether the bucket of this name lies within the scope.
    #[must_use]
    pub fn contains(&self, bucket: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => bucket.starts_with(prefix),
            None => bucket == pattern,
        };
        !self.is_limited() || self.patterns.iter().any(matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_matches_itself_and_only_a_star_matches_more() {
        let scope = BucketScope::parse(&["carts", "shop-*", "@redis-0"]).unwrap();
        for inside in ["carts", "shop-", "shop-eu", "@redis-0"] {
            assert!(scope.contains(inside), "{inside}");
        }
        for outside in ["cart", "carts2", "Carts", "@carts", "shop", "@shop-eu", "@redis-01", ""] {
            assert!(!scope.contains(outside), "{outside}");
        }
        assert!(BucketScope::parse(&["@*"]).unwrap().contains("@redis-7"));
    }

    #[test]
    fn the_colon_of_a_linearizable_bucket_is_part_of_its_name() {
        let buckets = ["locks", ":locks", "@redis-0", "@:redis-0"];
        for (pattern, expected) in [
            ("locks", [true, false, false, false]),
            (":locks", [false, true, false, false]),
            (":*", [false, true, false, false]),
            ("@redis-*", [false, false, true, false]),
            ("@:*", [false, false, false, true]),
            ("@*", [false, false, true, true]),
        ] {
            let scope = BucketScope::parse(&[pattern]).unwrap();
            assert_eq!(buckets.map(|bucket| scope.contains(bucket)), expected, "{pattern}");
        }
    }

    #[test]
    fn the_plus_of_a_grouped_bucket_is_part_of_its_name() {
        let buckets = ["orders", "+orders", "@+orders", ":+orders", "@:+orders"];
        for (pattern, expected) in [
            ("orders", "orders"),
            ("orders*", "orders"),
            ("+orders", "+orders"),
            (":orders*", ""),
            ("+*", "+orders"),
            ("@+*", "@+orders"),
            (":+*", ":+orders"),
            ("@:+*", "@:+orders"),
            ("@*", "@+orders @:+orders"),
        ] {
            let scope = BucketScope::parse(&[pattern]).unwrap();
            let inside = Vec::from_iter(buckets.into_iter().filter(|it| scope.contains(it)));
            assert_eq!(inside.join(" "), expected, "{pattern}");
        }
        for pattern in ["+", "++*", "+:*", "+@a", "a+*"] {
            assert!(BucketScope::parse(&[pattern]).is_err(), "{pattern}");
        }
    }

    #[test]
    fn a_list_that_cannot_be_meant_is_refused() {
        for patterns in [&[][..], &["*"], &[""], &["a*b"], &["a**"], &["a/b"], &["@"], &["a@b"]] {
            assert!(BucketScope::parse(patterns).is_err(), "{patterns:?}");
        }
    }
}
