//! Asks a real node for every route and every native request with every role, and compares the
//! answers with `docs/operate/permissions.md`.
//!
//! The routes come from the node's OpenAPI description and the requests from [`Operation::ALL`], so
//! a new one cannot be left out.

use std::net::SocketAddr;

use bytes::Bytes;
use dynamo_messages::datatypes::Command;
use dynamo_messages::feed::FeedRequest;
use dynamo_messages::index::{Index, QueryRequest, Search};
use dynamo_messages::range::{KeyRange, RangeRequest};
use dynamo_messages::{
    Commit, CommitOperation, Failure, Options, Reply, Request, Snapshot, Update,
};
use dynamo_service::permissions::Operation;
use dynamo_types::{Bucket, Expiry, ObjectName, RequestId};
use serde_json::Value;

use crate::cluster::{Cluster, token};
use crate::http_client::{get, page_as, request, request_as};
use crate::native_clients::{NativeClient, name, put, put_bucket};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/operate/permissions.md");

/// The requests name the bucket `b`, or `@b` where it must be typed.
const PRINCIPALS: [(&str, &str); 6] = [
    ("monitor", "permissions = ['monitor']"),
    ("read", "permissions = ['read']"),
    ("write", "permissions = ['write']"),
    ("admin", "permissions = ['admin']"),
    ("this", "permissions = ['read', 'write', 'admin']\nbuckets = ['b', '@b']"),
    ("other", "permissions = ['read', 'write', 'admin']\nbuckets = ['a', 'bb', '@bb']"),
];

#[tokio::test]
async fn the_manual_says_what_each_role_may_do_with_each_route_and_request() {
    let cluster = Cluster::create_alone("", &PRINCIPALS).run_all();
    let address = cluster.http(1);
    let tables = [http_table(address), page_table(address), native_table(&cluster).await];
    let written = std::fs::read_to_string(PAGE).unwrap();
    let found = with_rows(&written, tables);
    if std::env::var_os("UPDATE_MANUAL").is_some() {
        return std::fs::write(PAGE, found).unwrap();
    }
    let differing: Vec<_> = found.lines().filter(|line| !written.contains(line)).collect();
    assert!(
        found == written,
        "docs/operate/permissions.md differs from the node's answers: {differing:#?}\n\
         if they are right, run this test with UPDATE_MANUAL=1"
    );
}

fn http_table(address: SocketAddr) -> Vec<String> {
    let description = get(address, "/v1/openapi.json").json();
    let mut rows = Vec::new();
    for (path, operations) in description["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let pattern = operation["parameters"][0]["schema"]["pattern"].as_str();
            let is_typed = pattern.is_some_and(|it| it.starts_with("^@") && !it.starts_with("^@?"));
            let bucket = if is_typed { "@b" } else { "b" };
            let target = path.replace("{bucket}", bucket).replace("{key}", "k");
            // A query would fail while the index that this test creates is being built.
            let index = if path.starts_with("/v1/query/") { "absent" } else { "i" };
            let target = target.replace("{index}", index);
            assert!(!target.contains('{'), "this test has no value for a parameter of {path}");
            let method = method.to_uppercase();
            let cells = cells(address, (&method, &target), operation);
            let is_public = operation.get("security").is_none();
            assert_eq!(cells[0] != "401", is_public, "the description of {method} {path}");
            if method == "HEAD" {
                assert_eq!(cells, self::cells(address, ("GET", &target), operation), "{path}");
            } else {
                rows.push(row(&format!("`{method} {path}`"), cells));
            }
        }
    }
    rows
}

/// The answers to a route without a token, and with the token of each principal.
fn cells(address: SocketAddr, route: (&str, &str), operation: &Value) -> Vec<&'static str> {
    let example = operation["requestBody"]["content"]["application/json"].get("example");
    let body = example.map(Value::to_string).unwrap_or_default();
    let status = |token: &str| match route {
        (_, "/sign-in") => request_as("", address, route, &format!("token={token}")).status,
        _ => request_as(token, address, route, &body).status,
    };
    let without = request(address, route.0, route.1, &[], Some(body.as_bytes())).status;
    assert_eq!(status("an-unknown-token-0123"), without, "{route:?}");
    let statuses = [without].into_iter().chain(PRINCIPALS.map(|(name, _)| status(&token(name))));
    let cell = |status| match status {
        401 => "401",
        403 => "403",
        405 | 500 | 503 => panic!("{route:?} got {status}, which says nothing of permissions"),
        _ => "yes",
    };
    statuses.map(cell).collect()
}

fn page_table(address: SocketAddr) -> Vec<String> {
    let stored = request_as(&token("write"), address, ("PUT", "/v1/kv/b/page"), "value");
    assert_eq!(stored.status, 204);
    let parts = [
        ("the state of the cluster", "", "sees it"),
        ("the search for a node", "q=node-1", "The cluster as node-1 sees it"),
        ("the search for a key of the bucket", "q=b/page", "has 1 version"),
    ];
    let shows = |query, text| {
        PRINCIPALS.map(|(name, _)| {
            yes_or_no(page_as(&token(name), address, query).is_some_and(|p| p.contains(text)))
        })
    };
    parts.map(|(part, query, text)| row(part, shows(query, text))).into()
}

async fn native_table(cluster: &Cluster) -> Vec<String> {
    let mut clients = Vec::new();
    for role in ["read", "write", "admin"] {
        clients.push(NativeClient::of_role(cluster, role).await);
    }
    let (samples, mut rows) = (samples(), Vec::new());
    for operation in Operation::ALL {
        let sample = samples.iter().find(|sample| Operation::of(sample) == *operation);
        let sample = sample.unwrap_or_else(|| panic!("add a sample of {}", operation.name));
        let mut cells = Vec::new();
        for client in &mut clients {
            cells.push(yes_or_no(!matches!(
                client.ask(1, sample.clone()).await,
                Reply::Failed(Failure::Invalid { detail, .. }) if detail.contains("of role") || detail.contains("cannot send")
            )));
        }
        rows.push(row(operation.name, cells));
    }
    rows
}

/// A request of each kind that leaves the cluster as it is, or changes only data.
fn samples() -> Vec<Request> {
    let (options, bucket) = (Options::default(), || name("k").bucket);
    let typed = ObjectName { bucket: Bucket::redis(0), ..name("k") };
    let grouped = ObjectName { bucket: Bucket::parse(":+b").unwrap(), ..name("k") };
    let delete = CommitOperation::new(grouped.clone(), Some(dynamo_versioning::Content::Tombstone));
    let update = |command| Request::Update(Update::new(typed.clone(), vec![command], RequestId(1)));
    vec![
        Request::Get { name: name("k"), options },
        Request::List { bucket: bucket(), after: None, prefix: Bytes::new(), limit: 1, options },
        Request::ListFrom {
            bucket: bucket(),
            after: None,
            prefix: Bytes::new(),
            limit: 1,
            options,
        },
        Request::ListRange(RangeRequest::new(bucket(), KeyRange::default(), 1)),
        Request::ListObjects {
            bucket: bucket(),
            after: None,
            prefix: Bytes::new(),
            limit: 1,
            options,
        },
        Request::Changes(FeedRequest::new(bucket(), None)),
        Request::Explain { name: name("k"), timeout_ms: None },
        put("k"),
        Request::Renew { name: name("k"), expiry: Expiry::Never, options },
        update(Command::Script(Box::new(dynamo_protocol::datatypes::Script::new("return 1")))),
        update(Command::Read),
        update(Command::Delete),
        Request::Snapshot(Snapshot::new(vec![grouped.clone()])),
        Request::Commit(Commit::new(vec![delete], RequestId(2))),
        Request::GetBucket { bucket: bucket() },
        Request::ListBuckets,
        Request::BucketSizes { after: None, options },
        put_bucket(),
        Request::DeleteKeys { bucket: bucket(), after: None, options },
        Request::RemoveBucket { bucket: bucket() },
        Request::Query(QueryRequest::new(bucket(), Search::new("i".into(), Bytes::new()), 1)),
        Request::ListIndexes { bucket: None },
        Request::PutIndex(Index::new(bucket(), "i".into(), vec!["city".into()])),
        Request::DropIndex { bucket: bucket(), name: "i".into() },
        Request::Overview,
        Request::Measurements { bucket: bucket() },
        Request::Activity,
        Request::Time,
        Request::Cluster,
        Request::Ring,
        Request::Transfers,
        Request::PlanChange { changes: Vec::new() },
        Request::CommitChange { changes: Vec::new(), plan: 0 },
        Request::CancelMoves,
        Request::Revocations,
        Request::Revoke { key: [7; 32], holder: "shop.client.dynamo".into() },
        Request::ForceMoves { given_up: Vec::new(), commit: false },
    ]
}

fn yes_or_no(is_allowed: bool) -> &'static str {
    if is_allowed { "yes" } else { "no" }
}

fn row(head: &str, cells: impl IntoIterator<Item = &'static str>) -> String {
    format!("| {head} | {} |\n", cells.into_iter().collect::<Vec<_>>().join(" | "))
}

/// The page, with the rows of its tables replaced.
fn with_rows(page: &str, tables: [Vec<String>; 3]) -> String {
    let (mut tables, mut text, mut is_in_rows) = (tables.into_iter(), String::new(), false);
    for line in page.split_inclusive('\n') {
        is_in_rows &= line.starts_with('|');
        if !is_in_rows {
            text += line;
        }
        if line.starts_with("|---") {
            text.extend(tables.next().expect("the page has three tables"));
            is_in_rows = true;
        }
    }
    assert_eq!(tables.len(), 0, "the page lacks a table");
    text
}
