//! Keeps from the native clients of older releases what they cannot decode.
//!
//! The names of linearizable buckets form two runs in the order of all names. If a page of sizes ends
//! within a run, an older client gets the last possible name before the run as its cursor. When that
//! cursor comes back, the next page begins after the run.

use dynamo_messages::feed::{FEED_QUORUMS_FROM, FEEDS_FROM};
use dynamo_messages::listing::LISTING_FROM;
use dynamo_messages::{EXTRAS_FROM, LINEARIZABLE_FROM, Reply, ReplyExtras, Request, TYPES_FROM};
use dynamo_types::limits::BUCKET_BYTES_MAX;
use dynamo_types::{Bucket, BucketKind, Format};

use crate::native::overloaded;

/// Turns a cursor of [`adapt_reply`] into the one that the state machine needs.
pub(crate) fn adapt_request(request: &mut Request, client: Format) {
    if let Request::BucketSizes { after: Some(after), .. } = request
        && client < LINEARIZABLE_FROM
    {
        let [before_run, end_of_run] = borders_of_run(after.is_typed());
        if *after == before_run {
            *after = end_of_run;
        }
    }
}

/// The reply as a client of this format can read it.
pub(crate) fn adapt_reply(mut reply: Reply, client: Format) -> Reply {
    if let Reply::Changes(page) = &mut reply {
        page.has_quorum &= client >= FEED_QUORUMS_FROM;
    }
    if client >= FEEDS_FROM {
        return reply;
    }
    let (mut reply, extras) = reply.into_parts();
    let mut extras = extras.with_retentions([]);
    if client >= LINEARIZABLE_FROM {
        return reply.with(extras);
    }
    let is_known = |bucket: &Bucket| match bucket.kind() {
        BucketKind::Plain => true,
        BucketKind::Typed => client >= TYPES_FROM,
        BucketKind::Linearizable | BucketKind::LinearizableTyped | BucketKind::Ledgers => false,
    };
    match &mut reply {
        // The client would take a page without keys for the end of the bucket.
        Reply::EmptyPage { .. } if client < LISTING_FROM => return overloaded(),
        Reply::Buckets(buckets) => {
            let known = buckets.iter().enumerate().filter(|(_, (bucket, ..))| is_known(bucket));
            extras = ReplyExtras::of_policies(known.map(|(index, _)| extras.policy(index)));
            buckets.retain(|(bucket, ..)| is_known(bucket));
        }
        Reply::BucketSizes { sizes, next } => {
            sizes.retain(|size| is_known(&size.bucket));
            if let Some(next) = next.as_mut().filter(|next| next.is_linearizable()) {
                [*next, _] = borders_of_run(next.is_typed());
            }
        }
        _ => {}
    }
    if client < EXTRAS_FROM { reply } else { reply.with(extras) }
}

/// The last possible name before a run of linearizable buckets, and the last one within it.
fn borders_of_run(is_typed: bool) -> [Bucket; 2] {
    // In ASCII, `:` follows `9`, and `z` is the last character that a name may hold.
    let prefixes = if is_typed { ["@9", "@:"] } else { ["9", ":"] };
    prefixes.map(|prefix| {
        Bucket::parse(format!("{prefix:z<BUCKET_BYTES_MAX$}")).expect("these names are valid")
    })
}

#[cfg(test)]
mod tests {
    use dynamo_messages::feed::FeedPage;
    use dynamo_messages::{BucketSize, Options};
    use dynamo_types::{BucketPolicy, BucketSettings, Profile, Replication};

    use super::*;

    fn bucket(name: &'static str) -> Bucket {
        Bucket::parse(name).unwrap()
    }

    #[test]
    fn an_older_client_pages_through_exactly_the_buckets_that_it_can_decode() {
        let all = ["9z", ":a", ":b", ":z", "@-", "@9", "@:a", "@:z", "@A", "a"].map(bucket);
        for page in 1..=all.len() {
            let (mut listed, mut cursor) = (Vec::new(), None);
            loop {
                let mut request =
                    Request::BucketSizes { after: cursor.clone(), options: Options::default() };
                adapt_request(&mut request, Format(3));
                let Request::BucketSizes { after, .. } = request else { unreachable!() };
                let left = all.iter().filter(|bucket| Some(*bucket) > after.as_ref()).cloned();
                let size = |bucket| BucketSize { bucket, keys: 1, bytes: 1, is_exact: true };
                let sizes: Vec<_> = left.take(page).map(size).collect();
                let next = sizes.get(page - 1).map(|last| last.bucket.clone());
                let reply = adapt_reply(Reply::BucketSizes { sizes, next }, Format(3));
                let Reply::BucketSizes { sizes, next } = reply else { unreachable!() };
                listed.extend(sizes.into_iter().map(|size| size.bucket));
                let Some(next) = next else { break };
                assert!(!next.is_linearizable() && Some(&next) > cursor.as_ref(), "{next}");
                cursor = Some(next);
            }
            assert_eq!(listed, ["9z", "@-", "@9", "@A", "a"].map(bucket), "pages of {page}");
        }
    }

    #[test]
    fn an_older_client_gets_a_feed_page_in_its_released_form() {
        let (released, mut page) = (FeedPage::default(), FeedPage::default());
        page.has_quorum = true;
        let reply = Reply::Changes(page);
        assert_eq!(adapt_reply(reply.clone(), Format(7)), reply);
        assert_eq!(adapt_reply(reply, Format(6)), Reply::Changes(released));
    }

    #[test]
    fn the_buckets_that_stay_in_a_list_keep_their_policies() {
        let settings = BucketSettings::of_profile(Profile::default(), Replication::new(3).unwrap());
        let list = |names: &[&'static str]| {
            let policies = names.iter().map(|name| BucketPolicy::default_for(&bucket(name)));
            Reply::Buckets(names.iter().map(|name| (bucket(name), settings, 1)).collect())
                .with(ReplyExtras::of_policies(policies))
        };
        let all = list(&[":a", "@:a", "@redis-0", "a"]);
        assert!(matches!(all, Reply::Extended { .. }));
        assert_eq!(adapt_reply(all.clone(), Format(4)), all);
        assert_eq!(adapt_reply(all.clone(), Format(3)), list(&["@redis-0", "a"]));
        assert_eq!(adapt_reply(all, Format(2)), list(&["a"]));
    }
}
