//! The attempts at commands for typed values, and what their errors claim.

use dynamo_client::{Bucket, Client, Command, CommandError, Key, Outcome, TypedKey, UpdateError};
use dynamo_messages::{Reply, Request, Updated};

use crate::fake_cluster::{Behaviour, FakeCluster, connected, in_turn, until};

fn counter(client: &Client) -> TypedKey {
    client.typed(&Bucket::plain_or_typed("@stats").unwrap(), &Key::new("visits").unwrap())
}

fn answer(outcome: Outcome) -> Behaviour {
    Behaviour::Answer(Reply::Updated(Updated::new(vec![outcome], None)))
}

#[tokio::test]
async fn an_increment_is_repeated_as_a_retry_under_its_request_id() {
    let turns = vec![Behaviour::Silence, answer(Outcome::Integer(7))];
    let (cluster, client) = connected(3, in_turn(turns)).await;
    assert_eq!(counter(&client).increment(1).await, Ok(7));
    let asked = Vec::from_iter(cluster.asked().into_iter().map(|(_, it)| it.into_parts().0));
    let [Request::Update(first), Request::Update(second)] = &asked[..] else {
        panic!("{:?}", cluster.asked());
    };
    assert_eq!((first.request, first.retry, second.retry), (second.request, false, true));
}

#[tokio::test]
async fn an_increment_in_doubt_at_a_busy_node_is_looked_up_while_another_replica_is_paused() {
    let turns = [Behaviour::Silence, Behaviour::Silence].into_iter();
    let turns = turns.chain([7, 7].map(|it| answer(Outcome::Integer(it))));
    let cluster = FakeCluster::start(3, in_turn(turns.collect()));
    cluster.replicate_everywhere();
    let client = cluster.client().await;
    let increment = tokio::spawn(counter(&client).increment(1).send());
    until("the increment has arrived", || !cluster.asked().is_empty()).await;
    let busy = cluster.asked()[0].0;
    cluster.set_paused(client.connected_nodes().into_iter().find(|node| *node != busy));
    assert_eq!(increment.await.unwrap(), Ok(7));
}

#[tokio::test]
async fn a_refused_command_is_not_applied_unless_an_earlier_attempt_may_have_been() {
    let error = CommandError::WrongKind;
    let refusal = || answer(Outcome::Failed(error));
    let (_cluster, client) =
        connected(3, in_turn(vec![refusal(), Behaviour::Silence, refusal()])).await;
    assert_eq!(counter(&client).increment(1).await, Err(UpdateError::Command { index: 0, error }));
    assert!(!counter(&client).increment(1).await.unwrap_err().is_not_applied());
}

#[tokio::test]
async fn commands_that_a_node_could_not_decode_are_not_sent() {
    let (cluster, client) = connected(2, in_turn(Vec::new())).await;
    let refused = counter(&client).run(vec![Command::Delete; 257]).await.unwrap_err();
    assert!(refused.is_not_applied() && refused.to_string().contains("not 257"), "{refused}");
    assert!(cluster.asked().is_empty());
}
