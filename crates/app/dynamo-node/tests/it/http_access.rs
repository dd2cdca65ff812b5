//! How tokens are sent and replaced. `permissions.rs` has what each of them allows.

use std::collections::BTreeSet;

use dynamo_messages::{ListPage, Reply};
use dynamo_node::access::{Credential, Permission};

use crate::fake_node::{FakeNode, settings};
use crate::http_client::{get, request};

const READER: &str = "reader-0123456789";
const WRITER: &str = "writer-0123456789";
const ADMIN: &str = "admin-0123456789";

fn protected() -> FakeNode {
    let mut settings = settings();
    settings.http.credentials = [
        (READER, BTreeSet::from([Permission::Read])),
        (WRITER, BTreeSet::from([Permission::Read, Permission::Write])),
        (ADMIN, BTreeSet::from([Permission::Read, Permission::Write, Permission::Admin])),
    ]
    .map(|(token, permissions)| Credential::new(token.into(), token.as_bytes(), permissions))
    .into();
    FakeNode::start_with(&settings, Vec::new(), |_| {
        Some(Reply::Page(ListPage { keys: Vec::new(), more: false }))
    })
}

#[test]
fn health_is_open_to_everybody() {
    let node = protected();
    assert_eq!(get(node.address, "/healthz").status, 200);
    assert_eq!(get(node.address, "/readyz").status, 200);
}

#[test]
fn other_schemes_and_half_headers_are_no_credential() {
    let node = protected();
    for value in [READER, "Basic cmVhZGVy", "Bearer", "Bearer ", &format!("Basic {READER}")] {
        let headers = [("authorization", value)];
        let response = request(node.address, "GET", "/v1/cluster", &headers, None);
        assert_eq!(response.problem(), "unauthorized", "{value}");
        assert_eq!(response.header("www-authenticate"), Some("Bearer"));
    }
}

#[test]
fn new_tokens_apply_at_once_and_the_last_token_cannot_be_removed() {
    let node = protected();
    let status = |token: &str| {
        // With tokens, a node answers to any host name.
        let headers = [("authorization", &*format!("Bearer {token}")), ("host", "any.test")];
        request(node.address, "GET", "/v1/kv/b", &headers, None).status
    };
    assert_eq!((status(READER), status("new")), (200, 401));
    let new = Credential::new("shop".into(), b"new", [Permission::Read].into());
    node.state.replace_credentials(vec![new]).unwrap();
    node.state.replace_credentials(Vec::new()).unwrap_err();
    assert_eq!((status(READER), status("new")), (401, 200));
}
