//! An object that is larger than the queue of a lane.
//!
//! Puts keep an object below that size. Replicas that are cut off from each other cannot know what
//! the others take, and merges are never refused.

use core::time::Duration;

use dynamo_messages::{Options, Reply};
use dynamo_simulator::script::Script;
use dynamo_types::limits::VALUE_BYTES_CEILING;

use crate::steps::SETTLED;

const KEY: &str = "cart";
/// Longer than several rounds of anti-entropy take.
const REPAIRED: Duration = Duration::from_secs(60);

/// Each of three replicas takes a value of the largest size while it is alone. Afterwards every node
/// returns all three values, also those that hold none and get 48 MiB over one lane. A delete
/// removes them all.
#[test]
fn history_30_an_object_larger_than_a_lane_is_read_and_deleted_everywhere() -> Result<(), String> {
    let mut script = Script::with_limited_lanes(5);
    let hosts = script.replicas_first(KEY);
    let replicas = &hosts[..3];
    replicas.iter().for_each(|host| script.isolate(*host, true));
    script.wait(SETTLED);
    for (host, letter) in replicas.iter().zip(["a", "b", "c"]) {
        let one_copy = Options { w: Some(1), ..Options::default() };
        let value = letter.repeat(VALUE_BYTES_CEILING);
        let reply = script.mutate(*host, KEY, Some(&value), &[], one_copy);
        assert!(matches!(reply, Reply::Stored { .. }), "{host} needs no other node");
    }
    replicas.iter().for_each(|host| script.isolate(*host, false));
    script.wait(REPAIRED);
    for host in &hosts {
        let found = sizes(&script.get(*host, KEY, None))?;
        if found != [VALUE_BYTES_CEILING; 3] {
            return Err(format!("{host} returns values of {found:?} bytes"));
        }
    }
    let outsider = hosts[4];
    let reply = script.mutate(outsider, KEY, None, &[], Options::default());
    if !matches!(reply, Reply::Stored { .. }) {
        return Err(format!("{outsider} does not delete it: {reply:?}"));
    }
    for host in &hosts {
        let left = sizes(&script.get(*host, KEY, None))?;
        if !left.is_empty() {
            return Err(format!("{host} still returns values of {left:?} bytes"));
        }
    }
    Ok(())
}

/// The lengths of the values in the answer to a get.
fn sizes(reply: &Reply) -> Result<Vec<usize>, String> {
    match reply {
        Reply::Object(object) => Ok(object.siblings.iter().map(|s| s.value.len()).collect()),
        failed => Err(format!("the get fails: {failed:?}")),
    }
}
