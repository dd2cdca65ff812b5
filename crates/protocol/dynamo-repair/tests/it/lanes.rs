//! Sessions that send large records to the same peer at the same time.

use bytes::Bytes;
use dynamo_versioning::Content;

use crate::world::{Mood, World};

const MIB: u64 = 1 << 20;

#[test]
fn all_sessions_with_a_peer_share_the_room_on_its_lane() {
    let mood = Mood {
        members: 2,
        partitions: 4,
        keys: 12,
        steps: 0,
        lost: 0,
        doubled: 0,
        refused: 0,
        breaks: false,
    };
    let mut world = World::new(8, mood);
    for key in 0..mood.keys {
        let bytes = vec![7; 12 << 20].into();
        world.write(key, 0, Content::Value { bytes, content_type: Bytes::new() });
    }
    world.settle().unwrap();
    let most = world.most_under_way;
    assert!(most > 16 * MIB, "{most} bytes: several sessions had something to send");
    assert!(most < 35 * MIB, "{most} bytes do not fit into the lane");
}
