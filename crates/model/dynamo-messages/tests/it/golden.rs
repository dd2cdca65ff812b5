//! Compares the bytes of every message with those in `testdata/`.

use dynamo_types::golden;

use crate::samples;

/// The seals of the released files, from format 1 on.
const SEALS: [&str; 6] = [
    "d5d47cd42ffb524f4dae090582a03a47",
    "737a58c2df28b323be3690234652024a",
    "fd7e0cc3e92c65abfc6841e800ca096e",
    "041a0b00e3f686d782cc0e80399e0860",
    "b05b81a46e418edf19c56aa540ef657f",
    "4bfb31425aa42f64a0b2deea91b9e4a9",
];

#[test]
fn every_message_has_the_bytes_that_were_released() {
    let formats = golden::check(env!("CARGO_MANIFEST_DIR"), &SEALS, &samples::frames());
    for (name, message) in samples::peer() {
        let needs = message.needs().format();
        assert_eq!(needs, formats[name], "the format of {name} in `PeerMessage::needs`");
    }
}
