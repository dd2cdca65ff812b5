//! Bounds under pressure.

use bytes::Bytes;
use dynamo_transport::{CloseCode, DisconnectReason, Event, Lane, Limits, Role, SendError};

use crate::world::{Peer, World, limits, until};

fn small() -> Limits {
    Limits {
        lane_queue_bytes_max: 256 * 1024,
        event_bytes_max: 256 * 1024,
        lane_window_bytes: 256 * 1024,
        ..limits()
    }
}

/// Two linked nodes with small bounds.
async fn pair(world: &World) -> (Peer, dynamo_transport::LinkSender, Peer) {
    let ((a, link), (b, _)) = world.linked_nodes_with(&small()).await;
    (a, link.sender, b)
}

/// Sends numbered frames until the queue has been full for a while: the peer has stopped reading.
async fn fill(sender: &dynamo_transport::LinkSender, lane: Lane) -> u32 {
    let mut sent = 0_u32;
    let mut written_before = usize::MAX;
    loop {
        let payload = [&sent.to_le_bytes()[..], &[0; 4092]].concat();
        match sender.send(lane, payload.into()) {
            Ok(()) => sent += 1,
            Err(SendError::QueueFull) => {
                // The queue is full. It counts as full for good if no packet was sent since the
                // last look.
                let packets = sender.statistics().sent_packets as usize;
                if packets == written_before {
                    return sent;
                }
                written_before = packets;
                let mut interval = tokio::time::interval(std::time::Duration::from_millis(50));
                for _ in 0..3 {
                    interval.tick().await;
                }
            }
            Err(other) => panic!("{other}"),
        }
    }
}

#[tokio::test]
async fn a_stalled_consumer_stops_the_sender_within_bounds_and_everything_arrives_when_it_wakes() {
    let world = World::new();
    let (a, sender, mut b) = pair(&world).await;
    let sent = fill(&sender, Lane::Bulk).await;
    // Bytes can only be in the queue, in the two windows and in the events.
    let bytes_max = 4 * 256 * 1024 + 256 * 1024;
    assert!(sent as usize * 4106 <= bytes_max, "{sent} frames were taken");
    assert!(a.endpoint.counters().queue_full > 0);

    let frames = b.frames(sent as usize).await;
    for (number, (_, frame)) in (0_u32..).zip(&frames) {
        assert_eq!(frame[..4], number.to_le_bytes());
    }
    until("room again", || sender.queued_bytes(Lane::Bulk) == 0).await;
    sender.send(Lane::Bulk, Bytes::from_static(b"again")).unwrap();
    b.frames(1).await;
}

#[tokio::test]
async fn datagrams_are_dropped_and_counted_when_the_consumer_stalls() {
    let world = World::new();
    let (_a, sender, b) = pair(&world).await;
    fill(&sender, Lane::Bulk).await;
    // The reader waits with a batch of frames that does not fit into the event budget. Datagrams
    // fill what is left of the budget and are then dropped.
    until("a drop", || {
        sender.send_datagram(vec![0; 1000].into()).unwrap();
        b.endpoint.counters().datagrams_dropped > 0
    })
    .await;
}

#[tokio::test]
async fn a_full_lane_leaves_the_others_free() {
    let world = World::new();
    // The consumer is so slow that the bulk lane is always full. Foreground frames must still pass.
    let (_a, sender, mut b) = pair(&world).await;
    let mut answered = 0;
    let mut asked = 0;
    while answered < 20 {
        while sender.send(Lane::Bulk, vec![0; 16 * 1024].into()).is_ok() {}
        if asked == answered {
            sender.send(Lane::Foreground(0), Bytes::from_static(b"urgent")).unwrap();
            asked += 1;
        }
        match b.event().await {
            Event::Frames { lane: Lane::Foreground(0), .. } => answered += 1,
            Event::Frames { .. } => {}
            other => panic!("not frames: {other:?}"),
        }
    }
}

#[tokio::test]
async fn short_frames_overtake_a_long_one_and_a_flood_of_them_does_not_starve_it() {
    let world = World::new();
    let (_a, sender, mut b) = pair(&world).await;
    sender.send(Lane::Foreground(1), vec![1; 2 << 20].into()).unwrap();
    let mut short_bytes = 0;
    loop {
        while sender.send(Lane::Foreground(0), vec![0; 4096].into()).is_ok() {}
        match b.event().await {
            Event::Frames { lane: Lane::Foreground(1), .. } => break,
            Event::Frames { frames, .. } => short_bytes += 4096 * frames.len(),
            other => panic!("not frames: {other:?}"),
        }
        assert!(short_bytes < 64 << 20, "the long frame does not advance");
    }
    assert!(short_bytes > 0, "the short frames have waited for the long one");
}

#[tokio::test]
async fn a_paced_lane_frees_room_before_its_whole_batch_is_written() {
    let world = World::new();
    let roomy = Limits { lane_queue_bytes_max: 16 << 20, ..small() };
    let ((_a, link), (mut b, _)) = world.linked_nodes_with(&roomy).await;
    let lane = Lane::Foreground(1);
    // The writer cannot run before this task waits, so it takes all frames as one batch.
    for _ in 0..16 {
        link.sender.send(lane, vec![0; 1 << 20].into()).unwrap();
    }
    b.frames(6).await;
    until("room for the delivered frames", || link.sender.queued_bytes(lane) < 12 << 20).await;
    assert!(link.sender.queued_bytes(lane) > 0, "the stalled consumer holds back the rest");
    b.frames(10).await;
    until("an empty queue", || link.sender.queued_bytes(lane) == 0).await;
}

/// A node that bounds the windows of its clients, and has room for one long frame.
fn narrow_node(world: &World) -> Peer {
    let node = world.peer(Role::Node, "n", |config| config.limits.event_bytes_max = 256 * 1024);
    node.endpoint.bound_client_windows(0);
    node
}

#[tokio::test]
async fn a_client_of_a_stalled_node_sends_only_its_narrow_window_also_after_a_long_frame() {
    let world = World::new();
    let mut node = narrow_node(&world);
    let client = world.peer(Role::Client, "c", |config| {
        config.limits = Limits { lane_queue_bytes_max: 16 * 1024, ..limits() };
    });
    let sender = client.endpoint.dial(node.address, None).await.unwrap().sender;
    node.connected().await;
    sender.send(Lane::Bulk, vec![0; 3 << 20].into()).unwrap();
    assert_eq!(node.frames(1).await[0].1.len(), 3 << 20);

    let sent = fill(&sender, Lane::Bulk).await as usize;
    // The events, one batch of the reader, the window and the client's queue. A lane's own window has 2 MiB.
    assert!(sent * 4106 <= (256 + 32 + 32 + 16 + 8) * 1024, "{sent} frames were taken");
    node.frames(sent).await;
}

#[tokio::test]
async fn long_and_short_frames_of_many_clients_pass_narrow_windows() {
    let world = World::new();
    let mut node = narrow_node(&world);
    let mut clients = Vec::new();
    for _ in 0..8 {
        let client = world.client("c");
        let sender = client.endpoint.dial(node.address, None).await.unwrap().sender;
        node.connected().await;
        clients.push((client, sender));
    }
    for (_, sender) in clients.iter().cycle().take(24) {
        sender.send(Lane::Foreground(1), vec![1; 200_000].into()).unwrap();
        sender.send(Lane::Foreground(0), vec![0; 60_000].into()).unwrap();
    }
    let bytes: usize = node.frames(48).await.iter().map(|(_, frame)| frame.len()).sum();
    assert_eq!(bytes, 24 * 260_000);
}

#[tokio::test]
async fn stalled_clients_send_no_more_than_the_pool_of_windows_together() {
    const POOL_BYTES: usize = 2 << 20;
    let world = World::new();
    let mut node = world.peer(Role::Node, "n", |config| config.limits.event_bytes_max = 256 * 1024);
    node.endpoint.bound_client_windows(POOL_BYTES);
    let mut clients = Vec::new();
    for _ in 0..4 {
        let client = world.peer(Role::Client, "c", |config| config.limits = small());
        let sender = client.endpoint.dial(node.address, None).await.unwrap().sender;
        node.connected().await;
        // The client earns a loan first.
        for _ in 0..20 {
            (0..50).for_each(|_| sender.send(Lane::Bulk, vec![0; 4096].into()).unwrap());
            node.frames(50).await;
        }
        clients.push((client, sender));
    }
    let mut sent = 0;
    for (_, sender) in &clients {
        sent += fill(sender, Lane::Bulk).await as usize;
    }
    // The events; and for each client its queue, its window, its loan and one batch of its reader.
    let bytes_max = (256 << 10) + 4 * ((256 << 10) + 2 * ((32 << 10) + POOL_BYTES / 16));
    assert!(sent * 4106 <= bytes_max, "{sent} frames were taken");
    node.frames(sent).await;
}

#[tokio::test]
async fn the_link_of_a_client_that_does_not_read_is_closed() {
    let world = World::new();
    let flush_timeout = std::time::Duration::from_millis(10);
    let mut node =
        world.peer(Role::Node, "n", |config| config.limits.flush_timeout = flush_timeout);
    node.endpoint.bound_client_windows(0);
    let client = world.peer(Role::Client, "c", |config| config.limits = small());
    client.endpoint.dial(node.address, None).await.unwrap();
    let sender = node.connected().await.sender;
    (0..1000).for_each(|_| sender.send(Lane::Bulk, vec![0; 4096].into()).unwrap());
    assert_eq!(node.disconnected().await.1, DisconnectReason::Local(CloseCode::LaneBroken));
}
