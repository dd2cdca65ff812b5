//! Messages about wall clocks: samples and a strategy.

use dynamo_messages::PeerMessage;
use dynamo_types::{Instant, WallTime};
use proptest::prelude::*;

pub(crate) fn samples() -> Vec<(&'static str, PeerMessage)> {
    let asked_at = Instant(0x0102_0304_0506_0708);
    let wall = WallTime(1_700_000_000_000_000);
    vec![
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
