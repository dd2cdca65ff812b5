//! A put that its client sent once gets two versions, because its entry node tries a second
//! coordinator (docs/use/guarantees.md, "Retries").

use core::time::Duration;

use dynamo_messages::{Mutation, Options, Reply, Request};
use dynamo_simulator::script::Script;

use crate::steps::{shown, stored, strict};

#[test]
fn the_version_of_a_mute_coordinator_shows_after_the_other_version_was_deleted() {
    let mut script = Script::lockstep(5, 3);
    let (replicas, others) = script.replicas_of("k");
    let (mute, healthy, entry) = (replicas[0], replicas[1], others[0]);
    // The context names the replica that answered first, which then coordinates the put.
    let context = script.read(mute, "k").context;
    let links = script.hosts().into_iter().filter(|to| *to != mute).map(|to| (mute, to));
    script.faults().silent_links.extend(links);
    let put = Mutation { options: strict(), ..script.mutation("k", Some("v"), &[&context]) };
    let asked = script.ask(entry, Request::Mutate(put));
    let minted_by_mute: Vec<_> = script.record(mute, "k").dots().collect();
    script.wait(Duration::from_secs(1));
    let context = stored(script.answer(asked).expect("the second coordinator has answered"));
    let acknowledged: Vec<_> = script.record(healthy, "k").dots().collect();
    assert_ne!(minted_by_mute, acknowledged);

    script.isolate(mute, true);
    stored(&script.mutate(healthy, "k", None, &[&context], strict()));
    script.wait(Duration::from_secs(5));
    assert_eq!(shown(&script.get_with(entry, "k", strict())), Some(Vec::new()));

    script.faults().silent_links.clear();
    script.isolate(mute, false);
    script.wait(Duration::from_millis(80));
    let reply = script.get_with(entry, "k", Options { r: Some(3), ..strict() });
    let Reply::Object(object) = &reply else { panic!("{reply:?}") };
    assert_eq!(shown(&reply), Some(vec!["v".to_owned()]));
    assert_eq!(minted_by_mute, [object.siblings[0].dot], "the deleted version stays deleted");
}
