//! Messages with readings of wall clocks: samples and a strategy.

use dynamo_messages::samples::RecentPut;
use dynamo_messages::{OperationId, PeerMessage};
use dynamo_types::{ActorId, Instant, Position, WallTime};
use dynamo_versioning::Dot;
use proptest::prelude::*;

pub(crate) fn samples() -> Vec<(&'static str, PeerMessage)> {
    let asked_at = Instant(0x0102_0304_0506_0708);
    let wall = WallTime(1_700_000_000_000_000);
    let (operation, position) = (OperationId(0x0102), Some(Position(0x0304)));
    let dot = Dot { actor: ActorId(5), counter: 6 };
    let puts = vec![RecentPut { dot, sent_at: WallTime(7), acknowledged_at: Some(WallTime(8)) }];
    vec![
        ("ask_recent_puts", PeerMessage::AskRecentPuts { operation, position }),
        ("recent_puts", PeerMessage::RecentPuts { operation, wall, puts }),
        ("ask_clock", PeerMessage::AskClock { asked_at, wall }),
        ("clock", PeerMessage::Clock { asked_at, wall }),
    ]
}

pub(crate) fn clock_message() -> impl Strategy<Value = PeerMessage> {
    any::<(bool, u64, u64)>().prop_map(|(asks, asked_at, wall)| {
        let (asked_at, wall) = (Instant(asked_at), WallTime(wall));
        if asks {
            PeerMessage::AskClock { asked_at, wall }
        } else {
            PeerMessage::Clock { asked_at, wall }
        }
    })
}
