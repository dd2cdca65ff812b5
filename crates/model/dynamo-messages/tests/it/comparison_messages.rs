//! Samples of the messages that compare values.

use dynamo_messages::comparison::Fingerprint;
use dynamo_messages::{OperationId, PeerMessage};
use dynamo_types::Position;

pub(crate) fn samples() -> Vec<(&'static str, PeerMessage)> {
    let (operation, first, last) = (OperationId(0x0102), Position(0x0304), Position(0x0506));
    let fingerprints = vec![Fingerprint::new(7, 8), Fingerprint::new(9, 10)];
    vec![
        ("compare_values", PeerMessage::CompareValues { operation, first, last, sum: 11 }),
        ("values_compared", PeerMessage::ValuesCompared { operation, fingerprints }),
    ]
}
