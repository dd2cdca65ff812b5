//! Keeps from the native clients of older releases what they cannot decode.
//!
//! The names of grouped and of linearizable buckets form runs in the order of all names. If a page of
//! sizes ends within a run that its client cannot decode, the client gets the last possible name before
//! the run as its cursor. When that cursor comes back, the next page begins after the run.
//!
//! A backup would omit the hidden buckets without noticing. From release 0.1.3, `dynamo backup` is the
//! only command that lists buckets as bulk work, so such a list is refused. Release 0.1.2 marks no bulk
//! work, and its backup sends the same requests as `bucket list --all`, so it causes a health finding.

use dynamo_messages::feed::{FEED_QUORUMS_FROM, FEEDS_FROM};
use dynamo_messages::listing::LISTING_FROM;
use dynamo_messages::{
    EXTRAS_FROM, Failure, GROUPS_FROM, Invalid, LINEARIZABLE_FROM, Reply, ReplyExtras, Request,
    TYPES_FROM,
};
use dynamo_types::limits::BUCKET_BYTES_MAX;
use dynamo_types::{Bucket, BucketKind, Format};

use crate::native::overloaded;

/// A run of hidden names, as the prefixes of its cursor and of its last name. See [`last_name`].
///
/// In ASCII, `+` precedes all characters of a name, and `:` and `@` lie between the digits and the
/// letters. No name precedes the first run, so its cursor is the last of all names, which needs no next page.
type Run = [&'static str; 2];
const GROUPED_RUNS: &[Run] = &[["z", "+"], ["9", ":+"], [":", "@+"], ["@9", "@:+"]];
const LINEARIZABLE_RUNS: &[Run] = &[["9", ":"], ["@9", "@:"]];
const GROUPED_OR_LINEARIZABLE_RUNS: &[Run] = &[["z", "+"], ["9", "@+"], ["@9", "@:"]];

/// Turns a cursor of [`adapt_reply`] into the one that the state machine needs.
///
/// `skips_groups` must be false for a cluster that would refuse a grouped name as a cursor, and for
/// bulk work, which must meet every grouped bucket in order to be refused.
#[inline]
pub(crate) fn adapt_request(
    request: &mut Request,
    client: Format,
    skips_groups: impl FnOnce() -> bool,
) {
    if let Request::BucketSizes { after: Some(after), .. } = request
        && let runs = hidden_runs(client, skips_groups())
        && let Some([_, end]) = runs.iter().find(|[cursor, _]| last_name(cursor) == *after)
    {
        *after = last_name(end);
    }
}

/// The reply as a client of this format can read it.
pub(crate) fn adapt_reply(mut reply: Reply, client: Format, is_bulk: bool) -> Reply {
    if let Reply::Changes(page) = &mut reply {
        page.has_quorum &= client >= FEED_QUORUMS_FROM;
    }
    if client >= GROUPS_FROM {
        return reply;
    }
    if is_bulk && let Some(bucket) = find_listed(&reply, Bucket::is_grouped) {
        return backup_refusal(bucket);
    }
    if client >= FEEDS_FROM
        && !matches!(reply.plain(), Reply::Buckets(_) | Reply::BucketSizes { .. })
    {
        return reply;
    }
    let (mut reply, mut extras) = reply.into_parts();
    match &mut reply {
        // The client would take a page without keys for the end of the bucket.
        Reply::EmptyPage { .. } if client < LISTING_FROM => return overloaded(),
        Reply::Buckets(buckets) => {
            let known = (0..buckets.len()).filter(|index| is_known(&buckets[*index].0, client));
            extras = ReplyExtras::of_policies(known.clone().map(|index| extras.policy(index)))
                .with_retentions(known.map(|index| extras.retention(index)));
            buckets.retain(|(bucket, ..)| is_known(bucket, client));
        }
        Reply::BucketSizes { sizes, next } => {
            sizes.retain(|size| is_known(&size.bucket, client));
            *next = next.take().and_then(|last| cursor_after(last, client));
        }
        _ => {}
    }
    if client < FEEDS_FROM {
        extras = extras.with_retentions([]);
    }
    if client < EXTRAS_FROM { reply } else { reply.with(extras) }
}

/// Whether this may be the reply to a backup of release 0.1.2, which would then omit a bucket with values.
#[inline]
pub(crate) fn may_mislead_backup(reply: &Reply, client: Format) -> bool {
    client < LINEARIZABLE_FROM
        && matches!(reply.plain(), Reply::BucketSizes { .. })
        && find_listed(reply, |bucket| !is_known(bucket, client)).is_some()
}

fn is_known(bucket: &Bucket, client: Format) -> bool {
    let knows_kind = match bucket.kind() {
        BucketKind::Plain => true,
        BucketKind::Typed => client >= TYPES_FROM,
        BucketKind::Linearizable | BucketKind::LinearizableTyped | BucketKind::Ledgers => {
            client >= LINEARIZABLE_FROM
        }
    };
    knows_kind && (client >= GROUPS_FROM || !bucket.is_grouped())
}

/// The first name in a list of buckets that passes the test. The cursor of a page counts too.
fn find_listed(reply: &Reply, test: impl Fn(&Bucket) -> bool) -> Option<&Bucket> {
    match reply.plain() {
        Reply::Buckets(buckets) => buckets.iter().map(|(bucket, ..)| bucket).find(|it| test(it)),
        Reply::BucketSizes { sizes, next } => {
            sizes.iter().map(|size| &size.bucket).chain(next).find(|it| test(it))
        }
        _ => None,
    }
}

/// Released commands print the detail, and do not retry an invalid request.
fn backup_refusal(bucket: &Bucket) -> Reply {
    let detail = format!(
        "this client is too old to see grouped buckets such as {bucket}, so a backup would omit them; \
         upgrade `dynamo` to 0.1.6 or later, or select the other buckets with --bucket"
    );
    Reply::Failed(Failure::Invalid { reason: Invalid::Unsupported, detail })
}

fn hidden_runs(client: Format, with_groups: bool) -> &'static [Run] {
    match (client < LINEARIZABLE_FROM, with_groups && client < GROUPS_FROM) {
        (false, false) => &[],
        (false, true) => GROUPED_RUNS,
        (true, false) => LINEARIZABLE_RUNS,
        (true, true) => GROUPED_OR_LINEARIZABLE_RUNS,
    }
}

/// What the client gets as the cursor of a page that ends with the bucket `last`.
fn cursor_after(last: Bucket, client: Format) -> Option<Bucket> {
    if is_known(&last, client) {
        return (last != last_name("z")).then_some(last);
    }
    let run = hidden_runs(client, true).iter().find(|[_, end]| last <= last_name(end));
    run.map(|[cursor, _]| last_name(cursor))
}

/// The last possible name with this prefix: `z` is the last character that a name may hold.
fn last_name(prefix: &str) -> Bucket {
    Bucket::parse(format!("{prefix:z<BUCKET_BYTES_MAX$}")).expect("these names are valid")
}

#[cfg(test)]
mod tests {
    use dynamo_messages::feed::FeedPage;
    use dynamo_messages::{BucketSize, Options};
    use dynamo_types::{BucketPolicy, BucketSettings, Profile, Replication, Retention};

    use super::*;

    fn bucket(name: &str) -> Bucket {
        Bucket::parse(name.to_owned()).unwrap()
    }

    fn sorted(names: &str) -> Vec<Bucket> {
        let mut all = Vec::from_iter(names.split(' ').map(bucket));
        // These buckets have the names of the cursors.
        all.extend(["9", ":", "@9", "z"].map(last_name));
        all.sort();
        all
    }

    /// Lists all sizes in pages of this length. The error is the reply that ends the listing instead.
    fn list_sizes(
        all: &[Bucket],
        page: usize,
        client: Format,
        is_bulk: bool,
    ) -> Result<Vec<Bucket>, Box<Reply>> {
        let has_groups = all.iter().any(Bucket::is_grouped);
        let (mut listed, mut after) = (Vec::new(), None);
        for _ in 0..=all.len() {
            let mut request = Request::BucketSizes { after, options: Options::default() };
            adapt_request(&mut request, client, || has_groups && !is_bulk);
            assert!(has_groups || !request.bucket().is_some_and(Bucket::is_grouped));
            let left = all.iter().filter(|bucket| Some(*bucket) > request.bucket()).cloned();
            let size = |bucket| BucketSize { bucket, keys: 1, bytes: 1, is_exact: true };
            let sizes: Vec<_> = left.take(page).map(size).collect();
            let next = sizes.get(page - 1).map(|last| last.bucket.clone());
            let reply = adapt_reply(Reply::BucketSizes { sizes, next }, client, is_bulk);
            let Reply::BucketSizes { sizes, next } = reply else { return Err(reply.into()) };
            listed.extend(sizes.into_iter().map(|size| size.bucket));
            let Some(next) = next else { return Ok(listed) };
            assert!(is_known(&next, client), "{next}");
            after = Some(next);
        }
        panic!("the listing in pages of {page} does not end");
    }

    #[test]
    fn an_older_client_pages_through_exactly_the_buckets_that_it_can_decode() {
        let ungrouped = "- 9z :- :a :z @- @9 @:- @:a @:z @A a";
        let grouped = "+- +a +z :+a :+z @+a @+z @:+a @:+z";
        for all in [sorted(ungrouped), sorted(&format!("{ungrouped} {grouped}"))] {
            for (client, hidden) in [(3, &['+', ':'][..]), (4, &['+']), (6, &['+']), (7, &[])] {
                let mut known = all.clone();
                known.retain(|bucket| !bucket.as_str().contains(hidden));
                for page in 1..=all.len() {
                    let listed = list_sizes(&all, page, Format(client), false);
                    assert_eq!(listed, Ok(known.clone()), "format {client}, pages of {page}");
                }
            }
        }
    }

    #[test]
    fn an_older_backup_is_refused_on_whichever_page_a_grouped_bucket_lies() {
        let ungrouped = sorted("a :a @a");
        assert_eq!(list_sizes(&ungrouped, 2, Format(6), true), Ok(ungrouped));
        for name in ["+a", ":+a", "@+a", "@:+a"] {
            let all = sorted(&format!("a :a @a {name}"));
            for page in 1..=all.len() {
                let refusal = Err(backup_refusal(&bucket(name)).into());
                assert_eq!(list_sizes(&all, page, Format(4), true), refusal);
                assert_eq!(list_sizes(&all, page, Format(7), true), Ok(all.clone()));
            }
        }
        let only_settings = list(&["+a", "a"]);
        assert_eq!(adapt_reply(only_settings, Format(6), true), backup_refusal(&bucket("+a")));
    }

    #[test]
    fn only_a_client_that_cannot_mark_its_backup_may_be_misled() {
        let page = |name| Reply::BucketSizes { sizes: Vec::new(), next: Some(bucket(name)) };
        let misled = |client| ["a", "+a", ":a"].map(|it| may_mislead_backup(&page(it), client));
        assert_eq!([3, 4].map(Format).map(misled), [[false, true, true], [false; 3]]);
    }

    #[test]
    fn an_older_client_gets_a_feed_page_in_its_released_form() {
        let (released, mut page) = (FeedPage::default(), FeedPage::default());
        page.has_quorum = true;
        let reply = Reply::Changes(page);
        assert_eq!(adapt_reply(reply.clone(), Format(7), false), reply);
        assert_eq!(adapt_reply(reply, Format(6), false), Reply::Changes(released));
    }

    fn list(names: &[&str]) -> Reply {
        let settings = BucketSettings::of_profile(Profile::default(), Replication::new(3).unwrap());
        let policies = names.iter().map(|name| BucketPolicy::default_for(&bucket(name)));
        Reply::Buckets(names.iter().map(|name| (bucket(name), settings, 1)).collect())
            .with(ReplyExtras::of_policies(policies))
    }

    #[test]
    fn the_buckets_that_stay_in_a_list_keep_their_policies_and_retentions() {
        let with_feeds = |names: &[&str]| {
            let retention = |name: &&str| Retention::of_milliseconds(1000 * name.len() as u64).ok();
            let (reply, extras) = list(names).into_parts();
            reply.with(extras.with_retentions(names.iter().map(retention)))
        };
        let all = with_feeds(&["+abc", ":+a", ":a", "@+a", "@:a", "@redis-0", "a"]);
        let seen_by = |client| adapt_reply(all.clone(), Format(client), false);
        assert_eq!(seen_by(7), all);
        assert_eq!(seen_by(6), with_feeds(&[":a", "@:a", "@redis-0", "a"]));
        assert!(matches!(seen_by(4), Reply::Extended { .. }));
        assert_eq!(seen_by(4), list(&[":a", "@:a", "@redis-0", "a"]));
        assert_eq!(seen_by(3), list(&["@redis-0", "a"]));
        assert_eq!(seen_by(2), list(&["a"]));
    }
}
