//! Samples of the messages about typed values.

use bytes::Bytes;
use dynamo_messages::datatypes::{Command, CommandError, Kind, Outcome};
use dynamo_messages::*;
use dynamo_types::{Bucket, ObjectName, Position, RequestId};

use crate::samples::name;

fn typed() -> ObjectName {
    ObjectName { bucket: Bucket::redis(0), ..name() }
}

fn update() -> Update {
    let commands = vec![Command::set("milk"), Command::Increment { by: -3 }];
    let mut update = Update::new(typed(), commands, RequestId(0x0102));
    (update.retry, update.options.w) = (true, Some(3));
    update
}

fn updated() -> Reply {
    let outcomes = vec![Outcome::Flag(true), Outcome::Failed(CommandError::NotInteger)];
    let receipt = Receipt { copies: 2, synced: 2, nodes: 2, zones: 1, hints: 0 };
    Reply::Updated(Updated::new(outcomes, Some(receipt)))
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let (operation, extras) = (OperationId(0x0a0b), RequestExtras::default());
    let (remaining_ms, update, is_in_doubt) = (1500, update(), true);
    let entries = vec![(typed().bucket, Bytes::from_static(&[1]))];
    vec![
        (
            "forward_update",
            PeerMessage::ForwardUpdate { operation, remaining_ms, update, extras, is_in_doubt },
        ),
        (
            "forward_update_with_settings",
            PeerMessage::ForwardUpdateWithSettings {
                operation,
                remaining_ms,
                update: self::update(),
                extras,
                is_in_doubt,
                settings: Bytes::from_static(&[1, 2]),
            },
        ),
        ("forward_reply_updated", PeerMessage::ForwardReply { operation, reply: updated() }),
        ("buckets_typed", PeerMessage::Buckets { acknowledge: None, entries }),
    ]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let (bucket, after, prefix) = (typed().bucket, Some(Position(7 << 64)), "cust".into());
    let list = Request::ListFrom { bucket, after, prefix, limit: 10, options: Options::default() };
    vec![("request_update", Request::Update(update())), ("request_list_from", list)]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let keys = vec![ListedKey { key: name().key, kind: Some(Kind::Hash) }];
    vec![
        ("reply_updated", updated()),
        ("reply_listed", Reply::Listed { keys, next: Some(Position(9)) }),
    ]
}

#[test]
fn a_node_decodes_as_many_commands_as_the_check_allows() {
    for count in [COMMANDS_MAX, COMMANDS_MAX + 1] {
        let update = Update::new(typed(), vec![Command::Get; count], RequestId(1));
        assert_eq!(update.check().is_ok(), count == COMMANDS_MAX);
        let frame =
            encode_client(&ClientFrame::Request { id: 1, request: Request::Update(update) });
        assert_eq!(decode_client(frame).is_ok(), count == COMMANDS_MAX);
    }
    assert!(Update::new(name(), vec![Command::Get], RequestId(1)).check().is_err());
    assert!(Update::new(typed(), Vec::new(), RequestId(1)).check().is_err());
}
