//! Objects with an expiry of their own, on real nodes.

use crate::cluster::{Cluster, until};
use crate::hints::PATIENT;
use crate::http_client::{get, request};

#[test]
fn a_new_cluster_takes_an_expiry_at_once_and_a_get_shows_it() {
    let cluster = Cluster::start(3);
    let address = cluster.http(1);
    let put = |target: &str, value: &[u8]| {
        request(address, "PUT", &format!("{target}&{PATIENT}"), &[], Some(value)).status
    };
    // A large put waits for its turn, and must keep its expiry meanwhile.
    let moment = "2999-01-31T12:00:00.000001Z";
    assert_eq!(put(&format!("/v1/kv/b/large?expires_at={moment}"), &[7; 500_000]), 204);
    assert_eq!(get(address, "/v1/kv/b/large").header("dynamo-expires-at"), Some(moment));
    assert_eq!(put("/v1/kv/b/plain?w=3", b"v"), 204);
    assert_eq!(get(address, "/v1/kv/b/plain").header("dynamo-expires-at"), None);
    assert_eq!(put("/v1/kv/b/brief?expiry_ms=1", b"v"), 204);
    until("the value has expired", || get(address, "/v1/kv/b/brief").status == 404);
    let delete = request(address, "DELETE", "/v1/kv/b/plain?expiry_ms=1", &[], None);
    assert_eq!((delete.status, get(address, "/v1/kv/b/plain").status), (400, 200));
}
