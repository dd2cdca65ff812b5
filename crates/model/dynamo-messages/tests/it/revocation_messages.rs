//! Samples of the messages about revoked certificates.

use dynamo_messages::*;
use dynamo_types::WallTime;

fn revocation() -> Revocation {
    let key = std::array::from_fn(|index| u8::try_from(index).unwrap());
    Revocation { key, revoked_at: WallTime(0x0304), holder: "shop.client.dynamo".into() }
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let (operation, entries) = (OperationId(0x0102), vec![revocation()]);
    vec![
        ("revocations_fingerprint", PeerMessage::RevocationsFingerprint { fingerprint: 0x0506 }),
        ("revocations", PeerMessage::Revocations { acknowledge: Some(operation), entries }),
        ("revocations_stored", PeerMessage::RevocationsStored { operation }),
    ]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let Revocation { key, holder, .. } = revocation();
    vec![
        ("request_revoke", Request::Revoke { key, holder }),
        ("request_revocations", Request::Revocations),
    ]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let unconfirmed = vec!["node-3".into()];
    vec![
        ("reply_revoked", Reply::Revoked { revocation: revocation(), unconfirmed }),
        ("reply_revocations", Reply::Revocations(vec![revocation()])),
    ]
}
