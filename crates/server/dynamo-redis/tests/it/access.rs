//! Tokens, their permissions and their buckets.

use dynamo_config::access::Permission::{Admin, Read, Write};
use dynamo_config::access::{BucketScope, Credential, Permission};

use crate::stage::start_serving;

pub(crate) fn token(name: &str, permissions: &[Permission]) -> Credential {
    let permissions = permissions.iter().copied().collect();
    Credential::new(name.to_owned(), format!("{name}-secret").as_bytes(), permissions)
}

#[tokio::test]
async fn a_client_needs_a_token_whose_principal_is_the_user_that_it_names() {
    let stage = start_serving(|_| {});
    stage.connect().await.check("AUTH x|", "-ERR AUTH <password> called without").await;
    stage.tokens.replace(vec![token("app", &[Read]), token("other", &[Read])]).unwrap();
    let mut client = stage.connect().await;
    for (request, expected) in [
        ("PING|", "-NOAUTH Authentication required.|"),
        ("HELLO 3|", "-NOAUTH HELLO must be called"),
        ("AUTH wrong|", "-WRONGPASS"),
        ("HELLO 3 AUTH other app-secret|", "-WRONGPASS"),
        ("GET k|", "-NOAUTH"),
        ("AUTH app-secret|AUTH app app-secret|AUTH default app-secret|", "+OK|+OK|+OK|"),
        ("GET k|RESET|GET k|", "$-1|+RESET|-NOAUTH"),
        ("*11|", "-ERR Protocol error: unauthenticated multibulk length|"),
    ] {
        client.check(request, expected).await;
    }
}

#[tokio::test]
async fn a_token_reaches_only_its_databases_even_inside_a_transaction() {
    let stage = start_serving(|_| {});
    let scope = BucketScope::parse(&["@redis-0"]).unwrap();
    stage.tokens.replace(vec![token("app", &[Read, Write, Admin]).limited_to(scope)]).unwrap();
    let mut client = stage.connect().await;
    client.check("AUTH app-secret|SET k 1|FLUSHALL|", "+OK|+OK|-NOPERM").await;
    client.check("MULTI|SELECT 1|SET k 1|EXEC|", "+OK|+QUEUED|+QUEUED|*2|+OK|-NOPERM").await;
    for request in ["GET k|", "SCAN 0|", "FLUSHDB|", "EVAL x 1 k|"] {
        client.check(request, "-NOPERM").await;
    }
}

#[tokio::test]
async fn a_reload_reaches_the_next_command_of_an_open_connection() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.check("SET k 1|", "+OK|").await;
    stage.tokens.replace(vec![token("app", &[Read, Write])]).unwrap();
    client.check("GET k|", "-NOAUTH").await;
    client.check("AUTH app-secret|SET k 2|FLUSHDB|", "+OK|+OK|-NOPERM").await;
    stage.tokens.replace(vec![token("app", &[Read])]).unwrap();
    client.check("GET k|GETDEL k|", "$1|2|-NOPERM").await;
    stage.tokens.replace(vec![token("new", &[Read])]).unwrap();
    client.check("AUTH new-secret|GET k|", "+OK|$1|2|").await;
    // Most clients send a rotated token only on a new connection.
    stage.tokens.replace(vec![token("newer", &[Read])]).unwrap();
    client.check("GET k|", "-NOAUTH").await;
    // An anonymous connection would time out anyway, but not one that has signed in again.
    client.send("AUTH newer-secret|").await;
    assert_ne!(client.drain().await, "+OK\r\n".len());
}

#[tokio::test]
async fn a_removed_node_closes_a_connection_once_it_has_refused_a_command() {
    let (stage, mut node) = crate::stage::start(|_| {});
    let mut client = stage.connect().await;
    stage.standing.note_removal();
    // The handshake of node-redis has a command that this server lacks.
    client.check("CLIENT MAINT_NOTIFICATIONS ON|", "-ERR unknown").await;
    client.check("PING|", "+PONG|").await;
    client.send("GET k|").await;
    node.next().await.fail(dynamo_messages::Failure::Overloaded { retry_after_ms: 1 });
    client.expect("-TRYAGAIN overloaded (this node was removed").await;
    assert_eq!(client.drain().await, 0);
}
