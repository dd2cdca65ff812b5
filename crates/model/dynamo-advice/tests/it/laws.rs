//! What holds for any samples.

use std::time::Duration;

use dynamo_advice::advise;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// Each distinct sample is repeated, so that there are enough.
const DISTINCT: usize = 8;
const SAMPLES: usize = 200;

/// Up to five replicas on up to six members in up to three zones, with any delays. `has_races` lets
/// gets follow puts closely.
fn any_bucket(has_races: bool) -> impl Strategy<Value = Bucket> {
    let request =
        (0..6u64, vec((0..50_000u32, 0..5000u32), 5), 0..30_000i32, 1..100u32, prop::bool::ANY);
    (1..=5u8, 0..2u64, 1..=3u64, vec(request, DISTINCT)).prop_map(
        move |(n, spare, zones, requests)| {
            let nodes = u64::from(n) + spare;
            let mut samples = vec![Samples::default(); nodes as usize];
            for (first, times, age, weight, asks_all) in requests.iter().cycle().take(SAMPLES / 2) {
                let (here, weight, asks_all) = (first % nodes, *weight, *asks_all);
                let replicas = || (here..here + u64::from(n)).map(|node| node % nodes).zip(times);
                let coordinator = NodeId((here + u64::from(weight) % u64::from(n)) % nodes);
                let nearby = has_races.then_some(NearbyPut { coordinator, age: *age });
                let sampled = get(replicas().map(|(node, (trip, _))| (node, *trip)), nearby);
                let of_node = &mut samples[here as usize];
                of_node.gets.push(GetSample { weight, asks_all, hedge_delay: 20_000, ..sampled });
                let copies = replicas().map(|(node, (trip, store))| (node, *trip, *store));
                of_node.puts.push(PutSample { weight, ..put(here, copies) });
                of_node.synced_stores.push(times[0].1);
                of_node.buffered_stores.push(times[1].1);
            }
            bucket(n, (0..).map(|node: u64| (node % zones).to_string()).zip(samples))
        },
    )
}

fn pairs(advice: &Advice) -> impl Iterator<Item = (&Prediction, &Prediction)> {
    let all = || advice.predictions.iter().filter(|p| p.choice.quorum == QuorumScope::Any);
    all().flat_map(move |a| all().map(move |b| (a, b)))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn quorums_that_overlap_are_never_stale(bucket in any_bucket(true)) {
        for Prediction { choice, promises, stale, stale_after_put, .. } in
            advise(&bucket, sla(99.0, 50.0)).unwrap().predictions
        {
            let most = if promises.quorums_overlap { 0.0 } else { 1.0 };
            for share in [stale, stale_after_put].into_iter().flatten() {
                prop_assert!((0.0..=most).contains(&share), "{choice:?}: {share}");
            }
        }
    }

    #[test]
    fn more_copies_make_no_get_staler(bucket in any_bucket(true)) {
        let advice = advise(&bucket, sla(99.0, 50.0)).unwrap();
        for (a, b) in pairs(&advice).filter(|(a, b)| Choice { w: b.choice.w, ..a.choice } == b.choice) {
            prop_assert!(a.choice.w < b.choice.w || a.stale <= b.stale, "{a:?} {b:?}");
        }
    }

    #[test]
    fn waiting_for_less_is_never_slower(bucket in any_bucket(false), percentile in 1.0..99.5) {
        let advice = advise(&bucket, sla(percentile, 50.0)).unwrap();
        for (a, b) in pairs(&advice) {
            let (x, y) = (a.choice, b.choice);
            // A larger r asks more replicas at once, so it may be quicker than a hedge.
            let waits_less = x.r == y.r && x.w <= y.w && x.durability <= y.durability;
            // A buffered put may need the one copy that waits for a late sync.
            let late = Duration::from_millis(if x.durability == Durability::Buffered { 5 } else { 0 });
            prop_assert!(!waits_less || a.latency.unwrap() <= b.latency.unwrap() + late, "{a:?} {b:?}");
        }
    }

    #[test]
    fn a_stricter_sla_gets_no_safer_advice(bucket in any_bucket(true), within_ms in 1.0..80.0) {
        let lax = advise(&bucket, sla(90.0, within_ms * 1.5)).unwrap();
        let strict = advise(&bucket, sla(99.0, within_ms)).unwrap();
        for (lax, strict) in lax.predictions.iter().zip(&strict.predictions) {
            prop_assert_eq!(lax.choice, strict.choice);
            prop_assert!(lax.latency <= strict.latency && (lax.meets_sla || !strict.meets_sla));
        }
        if let Some(best) = strict.recommended() {
            prop_assert!(best.latency.unwrap() <= sla(99.0, within_ms).within());
        }
    }

    #[test]
    fn advice_gives_up_no_guarantee_that_the_sla_lets_it_keep(
        mut bucket in any_bucket(true),
        (r, w, serves_degraded) in (0..5u8, 0..5u8, prop::bool::ANY),
        within_ms in 20.0..120.0,
    ) {
        let n = bucket.replication.get();
        (bucket.current, bucket.serves_degraded) = (synced(r % n + 1, w % n + 1), serves_degraded);
        let advice = advise(&bucket, sla(90.0, within_ms)).unwrap();
        for other in advice.predictions.iter().filter(|other| other.meets_sla) {
            let best = advice.recommended().unwrap();
            let (lost, others) = (advice.given_up(best), advice.given_up(other));
            let loses_less = others.len() < lost.len() && others.iter().all(|one| lost.contains(one));
            prop_assert!(!loses_less, "{best:?} {other:?}");
            prop_assert!(other.choice != bucket.current || lost.is_empty(), "{best:?}");
        }
    }

    #[test]
    fn the_current_choice_is_predicted_exactly_once(mut bucket in any_bucket(false), r in 0..5u8, w in 0..5u8) {
        let n = bucket.replication.get();
        bucket.current = Choice { quorum: QuorumScope::Local, ..synced(r % n + 1, w % n + 1) };
        let advice = advise(&bucket, sla(99.0, 50.0)).unwrap();
        prop_assert_eq!(advice.predictions.iter().filter(|p| p.choice == bucket.current).count(), 1);
    }
}
