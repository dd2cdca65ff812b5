//! Clusters so regular that their predictions can be worked out by hand.

use dynamo_advice::{Guarantee, TooFewSamples, advise};

use super::*;

const LOCAL: Choice =
    Choice { r: 2, w: 2, quorum: QuorumScope::Local, durability: Durability::Synced };

/// Three sites 40 ms apart, whose disks sync in 2 ms and write in 0.1 ms. Each get comes `age`
/// microseconds after a put in the next site.
fn three_sites(age: i32) -> Bucket {
    let member = |here: u64| {
        let (next, last) = ((here + 1) % 3, (here + 2) % 3);
        let nearby = NearbyPut { coordinator: NodeId(next), age };
        let trip = |node| (node, if node == here { 0 } else { 40_000 }, 2000);
        let samples = Samples {
            gets: vec![get([(here, 0), (next, 40_000), (last, 40_000)], Some(nearby)); 100],
            puts: vec![put(here, (0..3).map(trip)); 100],
            synced_stores: vec![2000],
            buffered_stores: vec![100],
            counts_by_zone: false,
        };
        (format!("site-{here}"), samples)
    };
    bucket(3, (0..3).map(member))
}

fn micros(bucket: &Bucket, choice: Choice) -> Option<u128> {
    of(&advise(bucket, sla(99.0, 300.0)).unwrap(), choice)
        .latency
        .map(|latency| latency.as_micros())
}

fn stale(bucket: &Bucket, choice: Choice) -> f64 {
    of(&advise(bucket, sla(99.0, 300.0)).unwrap(), choice).stale.unwrap()
}

#[test]
fn a_quorum_takes_as_long_as_its_slowest_member() {
    let sites = three_sites(500_000);
    let choices = [
        synced(1, 1),
        LOCAL,
        synced(2, 1),
        synced(2, 2),
        buffered(synced(1, 1)),
        buffered(synced(1, 2)),
    ];
    let expected = [2000, 2000, 40_000, 42_000, 100, 40_100].map(Some);
    assert_eq!(choices.map(|choice| micros(&sites, choice)), expected);
    assert_eq!(micros(&sites, buffered(synced(1, 3))), Some(42_000), "one replica syncs");
}

#[test]
fn buffered_samples_predict_synced_puts_without_their_late_syncs() {
    let mut sites = three_sites(500_000);
    for put in sites.members.iter_mut().flat_map(|member| &mut member.samples.puts) {
        put.durability = Durability::Buffered;
        put.copies.iter_mut().for_each(|copy| copy.took = Some(copy.round_trip + 100));
        put.copies.iter_mut().rfind(|copy| copy.round_trip > 0).unwrap().took = Some(52_000);
    }
    let choices = [synced(1, 1), synced(1, 3), buffered(synced(1, 2)), buffered(synced(1, 3))];
    assert_eq!(
        choices.map(|choice| micros(&sites, choice)),
        [2000, 42_000, 40_100, 42_000].map(Some)
    );
}

#[test]
fn a_get_is_stale_until_the_put_has_reached_its_replica() {
    // The put is acknowledged after 2 ms, and visible in the other sites after 22 ms.
    assert_eq!(stale(&three_sites(19_999), synced(1, 1)), 1.0);
    assert_eq!(stale(&three_sites(20_000), synced(1, 1)), 0.0);
    assert_eq!(stale(&three_sites(0), LOCAL), 1.0);
    assert_eq!(stale(&three_sites(0), synced(1, 2)), 0.0);
    let after_put =
        of(&advise(&three_sites(500_000), sla(99.0, 1.0)).unwrap(), synced(1, 1)).stale_after_put;
    assert_eq!(after_put, Some(2.0 / 3.0), "only the put's own site has it");
}

#[test]
fn a_rare_stall_of_a_link_makes_no_get_stale() {
    let mut sites = three_sites(20_000);
    for Member { samples, .. } in &mut sites.members {
        let copies = samples.puts.iter_mut().step_by(5).flat_map(|put| &mut put.copies);
        for copy in copies.filter(|copy| copy.round_trip > 0) {
            (copy.round_trip, copy.took) = (50_000, Some(52_000));
        }
    }
    assert_eq!((stale(&sites, synced(1, 1)), micros(&sites, synced(1, 2))), (0.0, Some(52_000)));
}

#[test]
fn answers_that_differ_cost_another_round_trip() {
    let mut sites = three_sites(500_000);
    let gets = sites.members.iter_mut().flat_map(|member| &mut member.samples.gets);
    gets.for_each(|get| get.reads[1].lags = true);
    assert_eq!(micros(&sites, synced(2, 1)), Some(80_000));
}

#[test]
fn a_write_adds_its_hop_its_get_its_queue_and_its_listener() {
    let mut sites = three_sites(500_000);
    for Member { samples, listener, .. } in &mut sites.members {
        *listener = 1;
        samples.gets.iter_mut().for_each(|get| get.is_for_write = true);
        for put in &mut samples.puts {
            (put.hop, put.queued, put.reads_first) = (300, 20, true);
        }
    }
    assert_eq!([synced(1, 1), synced(2, 2)].map(|c| micros(&sites, c)), [Some(2321), Some(82_321)]);
}

#[test]
fn a_silent_replica_fails_the_choices_that_need_it_and_delays_those_that_hedge() {
    let mut sites = three_sites(500_000);
    for get in &mut sites.members[0].samples.gets {
        (get.reads[1].took, get.hedge_delay) = (None, 50_000);
    }
    assert_eq!(
        [synced(2, 2), synced(3, 1)].map(|choice| micros(&sites, choice)),
        [Some(90_000), None]
    );
}

#[test]
fn the_advice_gives_up_as_little_as_the_sla_demands() {
    let advised = |sites: &Bucket, within_ms| {
        advise(sites, sla(99.0, within_ms)).unwrap().recommended().map(|best| best.choice)
    };
    let mut sites = three_sites(500_000);
    let expected = [
        Some(synced(2, 2)),
        Some(buffered(synced(2, 2))),
        Some(LOCAL),
        Some(buffered(LOCAL)),
        None,
    ];
    assert_eq!([300.0, 41.0, 10.0, 1.0, 0.01].map(|within| advised(&sites, within)), expected);
    // With a fourth node, puts to three go on while one is down.
    sites.members.push(Member {
        node: NodeId(3),
        samples: Samples::default(),
        ..sites.members[0].clone()
    });
    assert_eq!(advised(&sites, 300.0), Some(synced(2, 3)));
}

/// The recommended choice, and the guarantees that it gives up.
fn advised(bucket: &Bucket, sla: Sla) -> (Choice, Vec<Guarantee>) {
    let advice = advise(bucket, sla).unwrap();
    let best = advice.recommended().unwrap();
    (best.choice, advice.given_up(best))
}

#[test]
fn degraded_answers_make_up_for_no_quorum() {
    let sites = Bucket { serves_degraded: true, ..three_sites(500_000) };
    assert_eq!(advised(&sites, sla(99.0, 300.0)), (synced(2, 2), vec![]));
    let advice = advise(&sites, sla(99.0, 300.0)).unwrap();
    let given_up = |choice| advice.given_up(&of(&advice, choice));
    assert_eq!(given_up(synced(2, 3)), [Guarantee::FullQuorums]);
    assert!(given_up(synced(1, 3)).contains(&Guarantee::OwnWrites));
    assert!(given_up(buffered(synced(2, 3))).contains(&Guarantee::PowerFailure));
}

#[test]
fn a_bucket_keeps_its_guarantees_although_another_choice_ranks_higher() {
    let three_copies = Bucket { current: synced(1, 3), ..three_sites(500_000) };
    assert_eq!(advised(&three_copies, sla(99.0, 300.0)), (synced(2, 3), vec![]));
}

#[test]
fn the_advice_names_the_guarantees_that_the_sla_costs() {
    use Guarantee::{FullQuorums, OwnWrites, OwnWritesInSite, Service};
    // Half of the requests are gets, and only those with r = 1 stay in their site.
    let lost = vec![OwnWrites, OwnWritesInSite, Service, FullQuorums];
    assert_eq!(advised(&three_sites(500_000), sla(40.0, 10.0)), (synced(1, 3), lost));
}

#[test]
fn a_write_survives_what_its_copies_survive() {
    let mut sites = three_sites(0);
    let survives = |sites: &Bucket, choice| {
        let promises = of(&advise(sites, sla(99.0, 1.0)).unwrap(), choice).promises;
        (promises.nodes_lost, promises.survives_zone_loss, promises.survives_power_failure)
    };
    assert_eq!(survives(&sites, synced(2, 2)), (1, true, true));
    assert_eq!(survives(&sites, buffered(synced(2, 2))), (1, true, false));
    assert_eq!(survives(&sites, LOCAL), (0, false, true));
    sites.members[1].zone = sites.members[0].zone.clone();
    assert_eq!(survives(&sites, synced(2, 2)), (1, false, true));
    sites.members[0].samples.counts_by_zone = true;
    assert_eq!(survives(&sites, synced(2, 2)), (1, true, true));
    assert_eq!(micros(&sites, synced(1, 3)), None, "there are only two zones");
}

#[test]
fn nodes_that_are_near_each_other_and_alone_in_their_zones_get_no_local_quorum() {
    let mut sites = three_sites(0);
    sites.members[0].samples.gets[0].reads[1].took = Some(300);
    let offers_local = |sites: &Bucket| {
        advise(sites, sla(99.0, 1.0)).unwrap().predictions.iter().any(|p| p.choice == LOCAL)
    };
    assert!(!offers_local(&sites));
    sites.members[1].zone = sites.members[0].zone.clone();
    assert!(offers_local(&sites));
}

#[test]
fn a_higher_percentile_needs_more_samples() {
    let mut sites = three_sites(0);
    assert!(!advise(&sites, sla(99.9, 300.0)).unwrap().resolves_percentile);
    sites.members.iter_mut().for_each(|member| member.samples.puts.clear());
    assert!(advise(&sites, sla(99.0, 300.0)).unwrap().resolves_percentile);
    let too_few = TooFewSamples { samples: 300, needed: 400 };
    assert_eq!(advise(&sites, sla(99.9, 300.0)), Err(too_few));
}
