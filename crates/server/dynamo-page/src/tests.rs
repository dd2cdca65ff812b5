//! The page for made-up clusters. `cargo xtask browser` tests it on real nodes.

use dynamo_messages::{Explanation, ReplicaState, ReplicaView, SiblingView};
use dynamo_overview::Overview;
use dynamo_overview::facts::Facts;
use dynamo_overview::fills::{CopySizes, Size};
use dynamo_overview::testing::{cluster, kill};
use dynamo_types::{ActorId, Bucket, Key, NodeId, ObjectName, PartitionId, RequestId, WallTime};
use dynamo_versioning::Dot;

use crate::key::FoundKey;
use crate::layout::{self, Search};

fn page(facts: Facts, text: &str, search: &Search) -> String {
    let buckets = crate::Buckets::Found { sizes: Vec::new(), more: false };
    layout::cluster(&Overview::of(facts), &buckets, text, search, layout::Reader::default())
        .document(None)
}

/// A key whose replicas hold these versions, and are stale or not.
fn key(key: &'static str, held: [(&[u64], bool); 3]) -> Search {
    let version = |counter: &u64| SiblingView {
        dot: Dot { actor: ActorId(1), counter: *counter },
        tombstone: false,
        value_bytes: 5,
        written_at: WallTime(*counter),
        expires_at: None,
        request: RequestId(1),
    };
    let replicas = held.iter().zip(1..).map(|((counters, behind), node)| ReplicaView {
        node: NodeId(node),
        state: ReplicaState::Present,
        digest: None,
        behind: *behind,
        siblings: counters.iter().map(version).collect(),
        context_intervals: 1,
    });
    Search::Key(FoundKey {
        name: ObjectName { bucket: Bucket::new("carts").unwrap(), key: Key::new(key).unwrap() },
        explanation: Explanation {
            partition: PartitionId(0),
            replicas: replicas.collect(),
            hints: Vec::new(),
            verified_ms_ago: None,
        },
        typed: Vec::new(),
    })
}

#[test]
fn names_and_keys_stay_text() {
    const TEXT: &str = "x'\"><i>";
    for nodes in [3, 30] {
        let found = key(TEXT, [(&[1], false); 3]);
        for search in [Search::Nothing, Search::Nodes, Search::Failed(TEXT.into()), found] {
            let mut facts = cluster(nodes, 64);
            kill(&mut facts, 2);
            for member in &mut facts.members[..3] {
                [member.name, member.zone, member.http_address] = [TEXT; 3].map(String::from);
            }
            let page = page(facts, TEXT, &search);
            assert!(page.contains("x&#39;&quot;&gt;&lt;i&gt;") && !page.contains("<i>"), "{page}");
        }
    }
}

#[test]
fn of_300_nodes_only_those_in_trouble_have_an_open_row() {
    for (has_zones, circle) in [(true, "a zone"), (false, "one copy of all keys")] {
        let mut facts = cluster(300, 4_096);
        kill(&mut facts, 217);
        if !has_zones {
            kill(&mut facts, 218);
            facts.members.iter_mut().for_each(|member| member.zone = member.name.clone());
        }
        let page = page(facts, "", &Search::Nothing);
        let (open, closed) = page.split_once("<details>").unwrap();
        assert_eq!(open.matches("scope=row><a").count(), if has_zones { 1 } else { 2 });
        assert_eq!(open.matches("scope=row>zone-").count(), if has_zones { 3 } else { 0 });
        assert_eq!(open.matches("tabindex=-1").count(), 300);
        assert_eq!(closed.matches("scope=row").count(), 300);
        assert!(page.contains(&format!("Each circle is {circle}. Each mark shows the worst of 2")));
    }
}

#[test]
fn keys_keep_their_quotes_and_commands_in_messages_are_code() {
    let link = crate::html::key_link("b", &Key::new("O'Brien \"a\\n\n").unwrap());
    assert!(link.0.ends_with(r">O&#39;Brien &quot;a\n\n</a>"), "{}", link.0);
    let failed = page(cluster(3, 8), "", &Search::Failed("try `<a>` or `".into()));
    assert!(failed.contains("try <code>&lt;a&gt;</code> or `<"), "{failed}");
    let mut facts = cluster(3, 8);
    facts.members[0].figures.as_mut().unwrap().hits_sibling_limit = true;
    let finding = page(facts, "", &Search::Nothing);
    assert!(finding.contains("<code>dynamo top</code>") && !finding.contains('`'), "{finding}");
}

#[test]
fn a_refill_shows_its_progress() {
    assert!(!page(cluster(3, 8), "", &Search::Nothing).contains("Progress"));
    let mut facts = cluster(3, 8);
    let [complete, incomplete] =
        [1_000_000, 0].map(|records| Size { copies: 4, records, bytes: 0 });
    facts.members[2].figures.as_mut().unwrap().sizes = Some(CopySizes { complete, incomplete });
    let page = page(facts, "", &Search::Nothing);
    assert!(page.contains("<li>node-3 has 50 % of its data; no data is arriving</li>"), "{page}");
}

#[test]
fn the_marks_of_a_circle_are_the_partitions_of_its_node() {
    let page = page(cluster(4, 8), "", &Search::Nothing);
    let arcs = page.split("stroke-dasharray='").skip(1).filter_map(|rest| rest.split('\'').next());
    assert_eq!(arcs.collect::<Vec<_>>(), ["1 1 3 1 2", "2 1 3 1 1", "3 1 3 1", "0 1 3 1 3"]);
}

#[test]
fn a_version_is_called_replaced_only_if_a_current_replica_proves_it() {
    let shown = |held| page(cluster(3, 8), "", &key("bob", held));
    let counts = |page: &str| ["lacks it", "still has it"].map(|words| page.matches(words).count());
    let one_stale = shown([(&[2, 3], false), (&[1], true), (&[2, 3], false)]);
    assert!(one_stale.contains("carts/bob has 2 versions. <span class=alarm>node-2 is behind."));
    assert_eq!(counts(&one_stale), [2, 1]);
    let all_stale = shown([(&[2], true), (&[1], true), (&[3], true)]);
    assert!(all_stale.contains("has up to 3 versions"));
    assert_eq!(counts(&all_stale), [6, 0]);
}
