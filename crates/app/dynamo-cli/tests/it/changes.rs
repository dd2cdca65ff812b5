//! `cluster plan|commit|cancel|force` and `transfers`.

use dynamo_messages::ClusterChange;

use crate::fake_store::{FakeStore, assert_says, text};

fn json(output: &[u8]) -> serde_json::Value {
    serde_json::from_slice(output).unwrap()
}

/// The lines of an output, with one space between words.
fn lines(output: &[u8]) -> Vec<String> {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    text(output).lines().map(words).collect()
}

fn join(node: &str) -> ClusterChange {
    ClusterChange::Join { node: node.into() }
}

#[test]
fn a_plan_is_shown_and_nothing_is_done() {
    let store = FakeStore::start(2);
    let plan = store.must(&["cluster", "plan", "--join", "node-3", "--weight", "node-1=2"]);
    let id = format!("feed{:028x}", 2);
    assert_eq!(
        lines(&plan.stdout),
        [
            format!("plan {id}"),
            "partitions changed 3 of 8".into(),
            "copies moved 3 of 8, at least 2 in any fair layout".into(),
            "data about 3.00 MiB, about 1m 15s under load".into(),
            "zone-safe 7 of 8 partitions, 8 before".into(),
            "out of reach 0 partitions".into(),
            "name id before after received sent".into(),
            "node-1 0000000000000001 4 2 0 3".into(),
            format!(
                "nothing is done yet; do it with: dynamo cluster commit --join node-3 \
                 --weight node-1=2 --plan {id}"
            ),
        ]
    );
    assert_eq!(store.changes(), []);

    let plan = store.json(&["cluster", "plan", "--join", "node-3", "--json"]);
    assert_eq!(plan["plan"], format!("feed{:028x}", 1));
    assert_eq!((&plan["committed"], &plan["links"][0]["copies"]), (&false.into(), &3.into()));
    assert_eq!(plan["nodes"][0]["node"], "0000000000000001");
}

#[test]
fn a_commit_asks_first_and_anything_but_a_yes_is_a_no() {
    let store = FakeStore::start(2);
    let commit = ["cluster", "commit", "--join", "node-3"];
    for answer in ["", "n\n", "\n", "perhaps\n"] {
        let refused = store.dynamo_with_input(&commit, answer.as_bytes());
        assert_eq!(refused.status.code(), Some(1), "{answer:?}");
        assert!(
            text(&refused.stderr).ends_with("nothing was changed\n"),
            "{}",
            text(&refused.stderr)
        );
    }
    assert_eq!(store.changes(), []);
    let done = store.dynamo_with_input(&commit, b"yes\n");
    assert!(done.status.success(), "{}", text(&done.stderr));
    let last = lines(&done.stdout).pop().unwrap();
    assert!(last.starts_with("committed: 3 of 8 partitions change, 3 copies move"), "{last}");
    assert_eq!(store.changes(), [join("node-3")]);
}

#[test]
fn an_unchanged_plan_is_committed_by_its_id_without_asking() {
    let store = FakeStore::start(2);
    let plan = store.json(&["cluster", "plan", "--join", "node-3", "--json"]);
    let id = plan["plan"].as_str().unwrap().to_owned();
    let commit = ["cluster", "commit", "--join", "node-3", "--plan", &id];
    store.must(&commit);
    // The cluster has changed since the plan.
    let refused = store.dynamo(&commit);
    assert_eq!(refused.status.code(), Some(1));
    let said = text(&refused.stderr);
    assert!(
        said.contains("has changed since plan feed") && said.contains("nothing was changed"),
        "{said}"
    );
    assert!(said.contains("`dynamo cluster plan --join node-3`"), "{said}");
    assert_eq!(store.changes(), [join("node-3")]);
}

#[test]
fn an_outdated_plan_is_made_again_a_few_times_but_only_if_nobody_has_seen_it() {
    let store = FakeStore::start(2);
    let id = format!("feed{:028x}", 1);
    let commit = |flags: &[&str], outdated_plans| {
        store.outdate_plans(outdated_plans);
        let words = [&["cluster", "commit", "--join", "node-3"], flags].concat();
        store.dynamo_with_input(&words, if flags.is_empty() { b"yes\n" } else { b"" })
    };
    for (flags, outdated_plans) in [(&[][..], 1), (&["--yes", "--plan", &id], 1), (&["--yes"], 4)] {
        assert_says(&commit(flags, outdated_plans), 1, "planned for another cluster");
    }
    assert_eq!(store.changes(), []);
    assert!(commit(&["--yes"], 3).status.success());
    assert_eq!(store.changes(), [join("node-3")]);
}

#[test]
fn a_commit_whose_outcome_is_unknown_says_where_to_look_and_is_made_once() {
    let store = FakeStore::start(3);
    store.forget_outcomes();
    let unknown = store.dynamo(&["cluster", "commit", "--join", "node-4", "--yes"]);
    assert_eq!(unknown.status.code(), Some(1));
    let said = text(&unknown.stderr);
    assert!(said.contains("outcome unknown") && said.contains("`dynamo transfers`"), "{said}");
    assert_eq!(store.changes(), [join("node-4")]);
}

#[test]
fn a_node_that_is_replaced_leaves_if_it_can_and_is_removed_if_it_is_down() {
    let store = FakeStore::start(3);
    let replace = ["cluster", "commit", "--replace", "node-2=node-4", "--yes", "--json"];
    assert_eq!(json(&store.dynamo(&replace).stdout)["committed"], true);
    assert_eq!(store.changes(), [ClusterChange::Leave { node: "node-2".into() }, join("node-4")]);

    store.see(2, false, "suspect");
    let refused = store.dynamo(&replace);
    let said = text(&refused.stderr);
    assert!(said.contains("--leave node-2 or --remove node-2"), "{said}");

    store.see(2, false, "down");
    let shown = store.dynamo(&["cluster", "plan", "--replace", "node-2=node-4"]);
    let warning = "no node that is up has a copy of 1 partitions";
    assert!(text(&shown.stdout).contains(warning), "{}", text(&shown.stdout));
    store.must(&replace);
    assert_eq!(
        store.changes()[2..],
        [ClusterChange::Remove { node: "node-2".into() }, join("node-4")]
    );

    let unknown = store.dynamo(&["cluster", "plan", "--replace", "node-9=node-4"]);
    assert!(
        text(&unknown.stderr).contains("there is no member node-9"),
        "{}",
        text(&unknown.stderr)
    );
}

#[test]
fn a_name_that_a_removed_node_had_means_the_present_member() {
    let store = FakeStore::start(3);
    store.rename(1, "node-2");
    store.set_states(&["removed"]);
    store.see(1, false, "down");
    store.must(&["cluster", "commit", "--replace", "node-2=node-4", "--yes"]);
    assert_eq!(store.changes(), [ClusterChange::Leave { node: "node-2".into() }, join("node-4")]);
}

#[test]
fn partitions_can_be_forced_without_giving_up_a_node() {
    let store = FakeStore::start(3);
    let forced = store.dynamo_with_input(&["cluster", "force"], b"y\n");
    assert_says(&forced, 0, "without giving up a node?");
    assert!(text(&forced.stdout).contains("committed: "), "{forced:?}");
    assert_eq!(store.changes(), []);
}

#[test]
fn a_plan_id_without_its_changes_says_what_is_missing() {
    let store = FakeStore::start(2);
    let commit = store.dynamo(&["cluster", "commit", "--plan", &format!("feed{:028x}", 1)]);
    assert_says(&commit, 1, "this command names no changes");
}

#[test]
fn on_a_terminal_removing_a_reachable_node_needs_its_name() {
    let store = FakeStore::start(3);
    let typing = |answers: &str, line: &str| {
        let terminal = nix::pty::openpty(None, None).unwrap();
        nix::unistd::write(&terminal.master, format!("{answers}\n\n\n").as_bytes()).unwrap();
        store.command(&["cluster"]).args(line.split(' ')).stdin(terminal.slave).output().unwrap()
    };
    let planned = format!("commit --remove 0000000000000002 --plan feed{:028x}", 1);
    for line in ["commit --remove node-2", &planned, "force --given-up node-2"] {
        assert_says(&typing("y\ny", line), 1, "the answer is not node-2");
    }
    assert_eq!(store.changes(), []);
    assert_says(&typing("y\nnode-2", "commit --remove node-2"), 0, "type its name");
    assert_says(&typing("", "commit --remove node-2 --yes"), 0, "");
    store.see(3, false, "down");
    assert_says(&typing("y", "commit --remove node-3"), 0, "");
    assert_eq!(store.changes().len(), 3);
}

#[test]
fn transfers_are_cancelled_and_forced() {
    let store = FakeStore::start(3);
    store.begin_moves(5);
    let cancelled = store.dynamo(&["cluster", "cancel"]);
    assert!(
        text(&cancelled.stdout).starts_with("5 transfers cancelled"),
        "{}",
        text(&cancelled.stdout)
    );
    assert_eq!(json(&store.dynamo(&["cluster", "cancel", "--json"]).stdout)["moves"], 0);

    let force = ["cluster", "force", "--given-up", "node-2", "node-3"];
    let asked = store.dynamo_with_input(&force, b"no\n");
    assert_eq!(asked.status.code(), Some(1));
    let said = text(&asked.stdout);
    assert!(said.contains("acknowledged by node-2, node-3 alone is lost"), "{said}");
    assert_eq!(store.changes(), []);
    assert!(store.dynamo_with_input(&force, b"y\n").status.success());
    assert_eq!(store.changes().len(), 2);
}

#[test]
fn the_orphaned_data_of_a_named_node_is_shown_and_awaited() {
    let store = FakeStore::start(2);
    store.begin_moves(2);
    for node in ["node-2", "0000000000000002"] {
        store.begin_moves(2);
        let shown = store.dynamo(&["transfers", "--node", node]);
        let first = lines(&shown.stdout).remove(0);
        assert!(
            first.ends_with("; left over at node-2: 3, still to be taken by node-1 (2)"),
            "{first}"
        );
    }
    let watched = store.dynamo(&["transfers", "--node", "node-2", "--watch"]);
    assert_eq!(text(&watched.stdout), "nothing moves\n");
    assert!(text(&watched.stderr).contains("left over at node-2: 3"), "{}", text(&watched.stderr));

    let unknown = store.dynamo(&["transfers", "--node", "node-7"]);
    assert!(!unknown.status.success());
    assert!(text(&unknown.stderr).contains("there is no member node-7"));
}

#[test]
fn transfers_are_shown_until_all_are_done() {
    let store = FakeStore::start(2);
    store.begin_moves(2);
    let shown = store.dynamo(&["transfers"]);
    assert_eq!(
        lines(&shown.stdout),
        [
            "6 of 8 partitions settled; on their way: 2 fenced; still leaving: node-1",
            "partition stage from to waits for records",
            "0 fenced node-1 node-2 node-2<>node-1 12",
            "1 fenced node-1 node-2 node-2<>node-1 12",
        ]
    );
    let watched = store.must(&["transfers", "--watch"]);
    assert_eq!(text(&watched.stdout), "nothing moves\n");
    assert!(
        text(&watched.stderr).contains("7 of 8 partitions settled"),
        "{}",
        text(&watched.stderr)
    );

    store.begin_moves(1);
    let watched = store.dynamo(&["transfers", "--watch", "--json"]);
    let steps: Vec<_> = text(&watched.stdout).lines().map(|line| json(line.as_bytes())).collect();
    assert_eq!(steps.len(), 2);
    assert_eq!(steps[0]["transfers"][0]["waiting"][0]["with"], "0000000000000001");
    assert_eq!((&steps[1]["settled"], &steps[1]["partitions"]), (&8.into(), &8.into()));
    assert_eq!(steps[1]["left_over"]["untaken"][0]["node"], "0000000000000001");
}

#[test]
fn a_node_that_has_missed_a_change_does_not_end_the_watch() {
    let store = FakeStore::start(3);
    store.begin_moves(4);
    store.hide_moves_from(2);
    assert_says(&store.dynamo(&["transfers", "--node", "node-2", "--watch"]), 0, "other members");
    assert_eq!(store.json(&["transfers", "--node", "node-1", "--json"])["settled"], 8);
}

#[test]
fn a_commit_without_a_prompt_still_reports_lost_partitions() {
    let commit = ["cluster", "commit", "--remove", "node-2", "--yes"];
    assert_says(&FakeStore::start(3).dynamo(&commit), 0, "their data is given up");
}

#[test]
fn the_suggested_commit_quotes_names_for_a_shell() {
    let plan = FakeStore::start(1).dynamo(&["cluster", "plan", "--join", "rack 2"]);
    assert!(text(&plan.stdout).contains("--join 'rack 2' --plan"), "{}", text(&plan.stdout));
}

#[test]
fn lowering_n_warns_of_lost_fault_tolerance_even_with_json() {
    let store = FakeStore::start(3);
    store.change_n_at_next_get(3);
    store.dynamo(&["get", "b", "k"]);
    let run = |line: &str| store.dynamo(&Vec::from_iter(line.split(' ')));
    assert_says(&run("cluster plan --replication 2"), 0, "0 unavailable replicas instead of 1");
    for command in ["plan", "commit --yes", "force --yes"] {
        let lowered = run(&format!("cluster {command} --replication 1 --json"));
        assert_says(&lowered, 0, "losing any disk loses data");
    }
    assert_eq!(text(&run("cluster plan --replication 3").stderr), "");
}
