//! The deadline that a client may give a request, in the cluster time (protocol rule 5).
//!
//! A timeout counts from the arrival of a request, so it cannot stop a request that was delayed in
//! the network or in the socket of a paused node. A deadline can.

use std::time::Duration;

use dynamo_membership::ClockOffset;
use dynamo_messages::Request;
use dynamo_types::WallTime;

/// Converts a reading of this node's wall clock to the cluster time. Until the node has read a
/// majority of the clocks, it has no offset, and its own clock is the best estimate.
///
/// The monotonic clock would not do, because it may stand still while a machine is suspended.
#[must_use]
pub fn cluster_time(wall: WallTime, offset: Option<ClockOffset>) -> WallTime {
    WallTime(wall.0.saturating_add_signed(offset.map_or(0, |offset| offset.0.saturating_neg())))
}

/// The time until the deadline, or `None` if it is less than the shortest timeout, a millisecond.
#[must_use]
pub fn time_left(deadline: WallTime, now: WallTime) -> Option<Duration> {
    let left_ms = deadline.0.saturating_sub(now.0) / 1000;
    (left_ms > 0).then(|| Duration::from_millis(left_ms))
}

/// Makes a request end within `left`, if it takes a timeout.
pub fn shorten(request: &mut Request, left: Duration, default_timeout: Duration) {
    let milliseconds = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    let (mut left_ms, default_ms) = (milliseconds(left), milliseconds(default_timeout));
    let timeout_ms = match request {
        Request::Extended { request, .. } => return shorten(request, left, default_timeout),
        Request::Explain { timeout_ms, .. } => Some(timeout_ms),
        Request::Changes(feed) => {
            // The timeout follows the wait. The wait keeps at least half of the time, because a
            // consumer would otherwise poll without any pause.
            let reading_ms = feed.options.timeout_ms.unwrap_or(default_ms).min(left_ms.div_ceil(2));
            feed.wait_ms = feed.wait_ms.min(left_ms - reading_ms);
            left_ms -= feed.wait_ms;
            Some(&mut feed.options.timeout_ms)
        }
        other => other.options_mut().map(|options| &mut options.timeout_ms),
    };
    if let Some(timeout_ms) = timeout_ms
        && left_ms < timeout_ms.unwrap_or(default_ms)
    {
        *timeout_ms = Some(left_ms);
    }
}

#[cfg(test)]
mod tests {
    use dynamo_messages::Options;
    use dynamo_messages::feed::FeedRequest;
    use dynamo_types::{Bucket, Key, ObjectName};

    use super::*;

    fn shortened(mut request: Request, left_ms: u64) -> Request {
        shorten(&mut request, Duration::from_millis(left_ms), Duration::from_secs(2));
        request
    }

    #[test]
    fn the_offset_corrects_a_wrong_clock() {
        for (offset, expected) in [(None, 5_000), (Some(3_000), 2_000), (Some(-3_000), 8_000)] {
            assert_eq!(cluster_time(WallTime(5_000), offset.map(ClockOffset)), WallTime(expected));
        }
    }

    #[test]
    fn only_whole_milliseconds_are_left() {
        let left =
            [3_001, 4_000, 4_001, 6_000].map(|now| time_left(WallTime(5_000), WallTime(now)));
        let one = Some(Duration::from_millis(1));
        assert_eq!(left, [one, one, None, None]);
    }

    #[test]
    fn a_timeout_only_shrinks() {
        let name = ObjectName { bucket: Bucket::new("b").unwrap(), key: Key::new("k").unwrap() };
        let explain = |timeout_ms| Request::Explain { name: name.clone(), timeout_ms };
        let get = |timeout_ms| Request::Get {
            name: name.clone(),
            options: Options { timeout_ms, ..Options::default() },
        };
        for (given, left_ms, expected) in [
            (None, 700, Some(700)),
            (None, u64::MAX, None),
            (Some(500), 700, Some(500)),
            (Some(9_000), 3_000, Some(3_000)),
        ] {
            assert_eq!(shortened(get(given), left_ms), get(expected));
            assert_eq!(shortened(explain(given), left_ms), explain(expected));
        }
    }

    #[test]
    fn the_wait_and_the_timeout_of_a_feed_share_the_time() {
        let feed = |wait_ms, timeout_ms| {
            let mut feed = FeedRequest::new(Bucket::new("b").unwrap(), None);
            (feed.wait_ms, feed.options.timeout_ms) = (wait_ms, timeout_ms);
            Request::Changes(feed)
        };
        assert_eq!(shortened(feed(30_000, None), 32_000), feed(30_000, None));
        assert_eq!(shortened(feed(30_000, None), 10_000), feed(8_000, None));
        assert_eq!(shortened(feed(30_000, None), 1_000), feed(500, Some(500)));
        assert_eq!(shortened(feed(30_000, None), 1), feed(0, Some(1)));
        assert_eq!(shortened(feed(0, None), 1_000), feed(0, Some(1_000)));
    }
}
