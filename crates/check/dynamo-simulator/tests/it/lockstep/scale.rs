//! What each kind of work costs as the cluster grows. `docs/operate/performance.md` has the figures.
//!
//! `SCALE=100,1024` sets the members and partitions. With 250 members, a run exceeds the simulator's limit on events.

#![expect(clippy::print_stdout, reason = "`--nocapture` shows the figures")]

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

use dynamo_messages::encoding::encode_peer;
use dynamo_messages::feed::FeedRequest;
use dynamo_messages::range::{KeyRange, Order, RangeRequest};
use dynamo_messages::{Envelope, Reply, Request};
use dynamo_simulator::script::{self, Script};
use dynamo_types::PartitionCount;
use dynamo_versioning::Hlc;

use super::feeds::keep_changes_of;
use super::{DAY, MINUTE, SECOND, bucket, node};
use crate::steps::{committed, keys};

/// The time over which periodic work is averaged. The rarest question to all members has this period.
const SECONDS: u32 = 20;
const KEYS: usize = 100;

/// What the nodes have asked of their shells. A batch counts as its parts, and SWIM's datagrams do not count.
#[derive(Debug, Clone, Copy, Default)]
struct Cost {
    messages: f64,
    bytes: f64,
    /// Loads, scanned rows and stores.
    disk: f64,
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.disk += other.disk;
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { messages, bytes, disk } = self;
        write!(f, "{messages:10.2} messages {bytes:12.0} bytes {disk:10.2} disk operations")
    }
}

/// A cost, by the kind of message.
#[derive(Default)]
struct Bill(BTreeMap<String, Cost>);

impl Bill {
    /// Takes over what the script has seen, divided by `among`.
    fn add(&mut self, script: &mut Script, among: f64) {
        let seen = script.seen();
        for (_, _, message) in seen.sent.drain(..) {
            let kind = kind_of(&message);
            let bytes = encode_peer(&Envelope { hlc: Hlc(0), message }).len() as f64;
            *self.0.entry(kind).or_default() +=
                Cost { messages: 1.0 / among, bytes: bytes / among, disk: 0.0 };
        }
        let reads =
            seen.loads_in_background.drain(..).count() + std::mem::take(&mut seen.rows_scanned);
        let disk = (reads + seen.stores.drain(..).count()) as f64;
        self.0.entry("disk".into()).or_default().disk += disk / among;
    }

    fn total(&self) -> Cost {
        let mut total = Cost::default();
        self.0.values().for_each(|cost| total += *cost);
        total
    }
}

/// The name of a variant. The formatter stops behind it, because messages can be large.
fn kind_of(message: &impl fmt::Debug) -> String {
    struct FirstWord(String);
    impl fmt::Write for FirstWord {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.push_str(text);
            Err(fmt::Error)
        }
    }
    let mut word = FirstWord(String::new());
    fmt::write(&mut word, format_args!("{message:?}")).unwrap_err();
    word.0
}

/// Runs some steps, and divides their cost by `among`.
fn measure(
    script: &mut Script,
    (title, among): (&str, f64),
    mut step: impl FnMut(&mut Script) -> bool,
) -> Bill {
    Bill::default().add(script, 1.0);
    let mut bill = Bill::default();
    let mut goes_on = true;
    while goes_on {
        goes_on = step(script);
        bill.add(script, among);
    }
    println!("{title:<44}{}", bill.total());
    let kinds = bill.0.iter().filter(|(_, cost)| cost.messages > 0.0);
    kinds.for_each(|(kind, cost)| println!("    {kind:<40}{cost}"));
    bill
}

/// The cost of each second and member.
fn per_second(script: &mut Script, title: &str, members: f64) -> Bill {
    let mut seconds = 1..SECONDS;
    measure(script, (title, members * f64::from(SECONDS)), |script| {
        script.wait(SECOND);
        seconds.next().is_some()
    })
}

/// The cost of a request, without the passing of time.
fn per_key(script: &mut Script, title: &str, request: impl Fn(&mut Script, &str)) -> Bill {
    measure(script, (title, KEYS as f64), |script| {
        keys("k", KEYS).iter().for_each(|key| request(script, key));
        false
    })
}

struct Costs {
    idle: Bill,
    put: Bill,
    get: Bill,
    range: Bill,
    /// Includes the cost of the idle cluster.
    long_poll: Bill,
    join: Bill,
}

fn costs(members: u8, partitions: u32) -> Costs {
    println!("{members} members, {partitions} partitions");
    let nodes = f64::from(members);
    let mut script = Script::lockstep_with(members + 1, 3, |options| {
        options.founders = members;
        options.partitions = PartitionCount::new(partitions).unwrap();
        options.settling_period = 10 * MINUTE;
    });
    let script = &mut script;
    let (first, spare) = (node(1), node(members + 1));
    script.wait(3 * SECOND);
    let put = per_key(script, "put", |script, key| drop(script.write(first, key, "v", &[])));
    let get = per_key(script, "get", |script, key| drop(script.read(first, key)));
    script.wait(3 * SECOND);
    let idle = per_second(script, "idle, per node and second", nodes);

    let ten_keys =
        Request::ListRange(RangeRequest::new(bucket(), KeyRange::new(Order::Ascending), 10));
    let has_ten = |reply| matches!(reply, Reply::Range(page) if page.keys.len() == 10);
    let range = measure(script, ("range of ten keys", 1.0), |script| {
        assert!(has_ten(script.request(first, ten_keys.clone())));
        false
    });

    keep_changes_of(script, bucket(), Some(DAY));
    script.wait(3 * SECOND);
    let Reply::Changes(page) =
        script.request(first, Request::Changes(FeedRequest::new(bucket(), None)))
    else {
        panic!("no cursor");
    };
    let mut poll = FeedRequest::new(bucket(), Some(page.cursor));
    poll.wait_ms = SECONDS * 1000;
    let asked = script.ask(first, Request::Changes(poll));
    let long_poll = per_second(script, "idle with a long poll, per node and second", nodes);
    script.wait(SECOND);
    assert!(matches!(script.answer(asked), Some(Reply::Changes(page)) if page.keys.is_empty()));

    let mut change = Some([script::join(spare)]);
    let deadline = script.elapsed() + 5 * MINUTE;
    let join = measure(script, ("join, per node", nodes), |script| {
        if let Some(change) = change.take() {
            committed(&script.change(first, &change));
        }
        script.wait(SECOND);
        assert!(script.elapsed() < deadline, "the join does not end");
        script.unrest(&script.hosts()).is_some()
    });
    Costs { idle, put, get, range, long_poll, join }
}

#[test]
fn no_cost_grows_faster_than_the_manual_says() {
    let scale = std::env::var("SCALE").unwrap_or_else(|_| "30,128".into());
    let (members, partitions) = scale.split_once(',').expect("SCALE is MEMBERS,PARTITIONS");
    let members = members.parse().unwrap();
    let Costs { idle, put, get, range, long_poll, join } =
        costs(members, partitions.parse().unwrap());
    let members = f64::from(members);
    assert!(put.total().messages <= 6.01 && put.total().disk <= 6.01);
    assert!(get.total().messages <= 6.01 && get.total().disk <= 3.01);
    assert!(idle.total().messages <= 8.0 + 0.8 * members);
    assert!(range.total().messages <= 2.0 * members);
    assert!(long_poll.total().messages - idle.total().messages <= 2.0);
    assert!(join.0["WantedLayout"].messages <= 10.0, "all nodes send it to all others");
}
