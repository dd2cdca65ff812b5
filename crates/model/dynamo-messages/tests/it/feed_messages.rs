//! Samples of the messages about feeds of changed keys.

use bytes::Bytes;
use dynamo_messages::feed::*;
use dynamo_messages::{OperationId, PeerMessage, Reply, ReplyExtras, Request, RequestExtras};
use dynamo_types::{Bucket, Key, Retention, WallTime};

use crate::samples::{name, settings};

fn retention() -> Option<Retention> {
    Some(Retention::of_milliseconds(86_400_000).unwrap())
}

fn request() -> FeedRequest {
    let mut request = FeedRequest::new(name().bucket, Some("AQx".into()));
    (request.filter.prefix, request.filter.key) = (Bytes::from_static(b"cust"), Some(name().key));
    (request.limit, request.wait_ms, request.options.timeout_ms) = (50, 30_000, Some(1500));
    request
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let (operation, position) = (OperationId(0x0a0b), LogPosition::new(0x0102, 0x0304));
    let ask = |start| {
        let mut question = LogQuestion::new(&request(), 0x0506, 0x0708, 1600);
        (question.start, question.asks_verified) = (start, start == LogStart::At(position));
        PeerMessage::AskLog { operation, question }
    };
    // Each flag has its own pattern over the samples, so that swapped flags are noticed.
    let read = |flags: [bool; 5]| {
        let mut page = LogPage::default();
        page.entries = vec![LogEntry::new(0x0303, WallTime(1_700_000_000_000_000), name().key)];
        (page.reached, page.tolerated) = (position, 2);
        [page.more, page.is_lost, page.is_trimmed, page.is_verified, page.is_closed] = flags;
        page.awaits_publication = page.is_closed || page.is_verified;
        PeerMessage::LogRead { operation, page: Some(page) }
    };
    let ends = vec![(name().bucket, position)];
    vec![
        ("ask_log", ask(LogStart::At(position))),
        ("ask_log_from_now", ask(LogStart::Now)),
        ("ask_log_of_new_member", ask(LogStart::New)),
        ("ask_log_from_unknown", ask(LogStart::Unknown)),
        ("log_read", read([true, false, false, true, false])),
        ("log_read_trimmed", read([true, true, true, false, false])),
        ("log_read_closed", read([false, true, false, false, true])),
        ("log_read_silent", PeerMessage::LogRead { operation, page: None }),
        ("ask_log_ends", PeerMessage::AskLogEnds),
        ("log_ends", PeerMessage::LogEnds { ends, is_closed: true }),
        ("watch_logs", PeerMessage::WatchLogs { buckets: vec![name().bucket] }),
    ]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let put_bucket = |retention| {
        let mut extras = RequestExtras::default();
        extras.feed = Some(FeedSetting::new(retention));
        Request::PutBucket { bucket: name().bucket, settings: settings() }.with(extras)
    };
    vec![
        ("request_changes", Request::Changes(request())),
        ("request_changes_from_now", Request::Changes(FeedRequest::new(name().bucket, None))),
        ("request_put_bucket_with_feed", put_bucket(retention())),
        ("request_put_bucket_without_feed", put_bucket(None)),
    ]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let mut page = FeedPage::default();
    page.keys = vec![name().key, Key::new("alice").unwrap()];
    (page.cursor, page.more, page.missing) = ("AQy".into(), true, 2);
    let mut with_quorum = page.clone();
    with_quorum.has_quorum = true;
    let refused = |reason| Reply::ChangesRefused { reason, detail: "why".into() };
    let buckets =
        vec![(Bucket::new("bills").unwrap(), settings(), 3), (name().bucket, settings(), 4)];
    let retentions = ReplyExtras::default().with_retentions([None, retention()]);
    vec![
        ("reply_changes", Reply::Changes(page)),
        ("reply_changes_with_quorum", Reply::Changes(with_quorum)),
        ("reply_changes_invalid_cursor", refused(FeedRefusal::InvalidCursor)),
        ("reply_changes_off", refused(FeedRefusal::Off)),
        ("reply_changes_lost", refused(FeedRefusal::Lost)),
        ("reply_buckets_with_feed", Reply::Buckets(buckets).with(retentions)),
    ]
}
