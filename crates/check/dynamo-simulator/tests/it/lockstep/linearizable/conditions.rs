//! Conditions, contexts and renewals in a cluster without faults.

use dynamo_messages::Precondition::{Absent, Present, Version};

use super::*;

const NO_VALUE: Reply = Reply::ConditionFailed { current: None };

fn put_after(seen: &Reply, value: &str) -> Request {
    let context = match seen.plain() {
        Reply::Object(object) => object.context.clone(),
        other => crate::steps::stored(other),
    };
    Request::Mutate(Mutation { contexts: vec![context], ..mutation("k", value) })
}

#[test]
fn a_write_takes_effect_only_if_its_condition_holds() -> Verdict {
    let (mut rig, [a, b, c, outsider]) = Rig::with(|options| options.founders = 4);
    assert_eq!(rig.send(a, only_if(Present, put("k", "none"))), NO_VALUE);
    let first = rig.write(b, create("k", "first"));
    assert_eq!(rig.send(c, create("k", "none")), lost_to(first));
    let second = rig.write(outsider, only_if(Version(first), put("k", "second")));
    for stale in [put("k", "none"), delete("k"), renew("k", MINUTE)] {
        assert_eq!(rig.send(outsider, only_if(Version(first), stale)), lost_to(second));
    }
    rig.shows(c, "k", Some("second"))?;
    let third = rig.write(a, only_if(Present, put("k", "third")));
    assert!(is_stored(&rig.send(b, only_if(Version(third), delete("k")))));
    assert_eq!(rig.send(c, only_if(Version(third), put("k", "none"))), NO_VALUE);
    let fourth = rig.write(c, create("k", "fourth"));
    assert!([first, second, third, fourth].is_sorted_by(|x, y| x.counter < y.counter));
    assert_eq!(rig.script.counters(a).conditions_failed, 6);
    Ok(())
}

#[test]
fn a_context_is_a_condition() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    let absent = rig.send(a, get("k"));
    let stored = rig.send(b, put_after(&absent, "first"));
    assert_eq!(rig.send(c, put_after(&absent, "none")), lost_to(version(&stored).unwrap()));
    let read = rig.send(c, get("k"));
    let second = rig.write(a, put_after(&stored, "second"));
    assert_eq!(rig.send(b, put_after(&read, "none")), lost_to(second));
    let read = rig.send(c, get("k"));
    rig.delete(a, "k");
    assert_eq!(rig.send(b, put_after(&read, "none")), NO_VALUE);
    rig.write(b, put_after(&absent, "third"));
    rig.shows(c, "k", Some("third"))
}

#[test]
fn commands_take_conditions_also_if_they_only_read() {
    let (mut rig, [a, b, c]) = Rig::new();
    let first = rig.write(a, only_if(Absent, increment("k")));
    let second = rig.write(b, only_if(Version(first), increment("k")));
    for stale in [increment("k"), update("k", Command::Get)] {
        assert_eq!(rig.send(c, only_if(Version(first), stale)), lost_to(second));
    }
    let read = rig.send(c, update("k", Command::Get));
    assert_eq!((outcome(&read), version(&read)), (Outcome::Value(Some("2".into())), Some(second)));
    assert_eq!(version(&rig.send(a, update("k", Command::Delete))), None);
    assert_eq!(outcome(&rig.send(b, only_if(Absent, increment("k")))), Outcome::Integer(1));
}

#[test]
fn a_renewal_lengthens_a_life_and_never_shortens_or_restores_it() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    let first = rig.write(a, expiring(5 * SECOND, create("k", "v")));
    let renewed = rig.write(b, only_if(Version(first), renew("k", 10 * SECOND)));
    assert!(renewed.counter > first.counter);
    assert_eq!(rig.write(c, renew("k", SECOND)), renewed);
    rig.script.wait(9 * SECOND);
    assert_eq!(rig.send(c, create("k", "w")), lost_to(renewed));
    rig.shows(c, "k", Some("v"))?;
    rig.script.wait(2 * SECOND);
    assert_eq!(rig.send(b, renew("k", MINUTE)), Reply::NotRenewed { values: 0 });
    assert!(rig.write(c, create("k", "w")).counter > renewed.counter);
    Ok(())
}
