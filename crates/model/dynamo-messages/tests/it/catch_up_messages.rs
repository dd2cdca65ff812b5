//! The messages of a session's catch-up phase.

use dynamo_merkle::{NodePath, Sum};
use dynamo_messages::PeerMessage;
use dynamo_messages::repair::{CatchUpStep, SessionId};
use dynamo_types::{ActorId, Position};
use dynamo_versioning::Dot;

pub(crate) fn samples() -> Vec<(&'static str, PeerMessage)> {
    let leaves = [3, 200].map(|index| NodePath::new(2, index).unwrap());
    let dots = [5, 6, 9].map(|counter| Dot::new(ActorId(7), counter)).into_iter().collect();
    let sums = vec![(leaves[0], Sum(1)), (leaves[0], Sum(2)), (leaves[1], Sum(u128::MAX))];
    let from = Some(Position(9));
    let steps = [
        ("catch_up_pull", true, CatchUpStep::Pull { dots }),
        ("catch_up_fill", true, CatchUpStep::Fill { leaves: leaves.to_vec(), records: 300, from }),
        ("catch_up_pushed", false, CatchUpStep::Pushed),
        ("catch_up_compare", true, CatchUpStep::Compare { leaves: leaves.to_vec() }),
        ("catch_up_sums", false, CatchUpStep::Sums { sums }),
    ];
    let session = SessionId(0x0102_0304_0506_0708);
    let message =
        |(name, by_initiator, step)| (name, PeerMessage::CatchUp { session, by_initiator, step });
    steps.map(message).into()
}
