//! The figures of `INFO`.

use dynamo_config::access::BucketScope;
use dynamo_config::access::Permission::{Read, Write};
use dynamo_messages::{BucketSize, Failure, Reply, Request};
use dynamo_types::Bucket;
use tokio::io::AsyncReadExt as _;

use crate::access::token;
use crate::stage::{Client, soon, start, start_serving};

async fn text(client: &mut Client) -> String {
    let length: usize = client.lines(1).await.trim_matches(['$', '|']).parse().unwrap();
    let mut bytes = vec![0; length + 2];
    soon(client.0.read_exact(&mut bytes)).await.unwrap();
    String::from_utf8(bytes).unwrap().trim_end().replace("\r\n", "|")
}

async fn ask(client: &mut Client, request: &str) -> String {
    client.send(request).await;
    text(client).await
}

fn page(sizes: &[(&'static str, u64)], next: Option<&'static str>) -> Reply {
    let bucket = |name| Bucket::parse(name).unwrap();
    let size = |&(name, keys)| BucketSize { bucket: bucket(name), keys, bytes: 1, is_exact: true };
    Reply::BucketSizes { sizes: sizes.iter().map(size).collect(), next: next.map(bucket) }
}

#[tokio::test]
async fn the_counters_follow_the_commands() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.check("SET a 1|MGET a b c|", "+OK|*3|$1|1|$-1|$-1|").await;
    let info = ask(&mut client, "INFO stats commandstats|").await;
    for field in [
        "total_connections_received:1|total_commands_processed:3|",
        "total_net_input_bytes:46|total_net_output_bytes:26|",
        "keyspace_hits:1|keyspace_misses:2|",
        "cmdstat_mget:calls=1,usec=",
    ] {
        assert!(info.contains(field), "{field} is not in {info}");
    }
}

#[tokio::test]
async fn one_census_serves_all_clients_and_each_sees_only_its_databases() {
    let (stage, mut node) = start(|_| {});
    let scope = BucketScope::parse(&["@redis-1"]).unwrap();
    let one = token("one", &[Read]).limited_to(scope);
    stage.tokens.replace(vec![token("all", &[Read]), one, token("none", &[Write])]).unwrap();
    let mut client = stage.connect().await;
    client.check("AUTH all-secret|INFO keyspace|", "+OK|").await;
    node.next().await.reply(page(&[("@:redis-0", 3), ("@other", 4)], Some("@other")));
    let second = node.next().await;
    assert!(matches!(&second.request, Request::BucketSizes { after: Some(_), .. }));
    second.reply(page(&[("@redis-0", 5), ("@redis-1", 6)], Some("carts")));
    // On a busy machine, this first reply may not have waited for the census.
    text(&mut client).await;
    let line = |number, keys| format!("|db{number}:keys={keys},expires=nan,avg_ttl=nan");
    for (name, expected) in [
        ("all", format!("# Keyspace{}{}{}", line(0, 5), line(1, 6), line(100, 3))),
        ("one", format!("# Keyspace{}", line(1, 6))),
        ("none", String::new()),
    ] {
        client.check(&format!("AUTH {name}-secret|"), "+OK|").await;
        assert_eq!(ask(&mut client, "INFO keyspace|").await, expected);
    }
}

#[tokio::test]
async fn without_a_census_only_the_key_counts_are_missing() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    for _ in 0..2 {
        let info = ask(&mut client, "INFO|").await;
        assert!(info.contains("|loading:0|") && !info.contains("Keyspace"), "{info}");
    }
    let [census] = node.arrived().await.try_into().ok().unwrap();
    census.fail(Failure::NotEnoughReplicas { reached: 0, needed: 1 });
    assert_eq!(ask(&mut client, "INFO keyspace|").await, "");
    assert!(node.arrived().await.is_empty(), "the next census is not due yet");

    client.check("SELECT 100|MULTI|SET a 1|INFO|EXEC|", "+OK|+OK|+QUEUED|+QUEUED|").await;
    let write = node.next().await;
    node.serve(write);
    client.expect("*2|+OK|$").await;
}
