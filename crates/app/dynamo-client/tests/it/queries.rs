//! The gets with which a query checks its candidates.

use dynamo_client::{FindError, Invalid};
use dynamo_messages::index::Candidates;
use dynamo_messages::{Failure, ObjectReply, Reply, Request, SiblingReply};
use dynamo_terms::{Definition, terms};
use dynamo_types::{ActorId, WallTime};
use dynamo_versioning::Dot;

use crate::fake_cluster::{Behaviour, connected, failed, object};

const VALUE: &str = r#"{"tags": [1, 2, 3]}"#;

#[tokio::test]
async fn an_object_is_read_once_for_all_its_terms_and_a_page_ends_before_an_unreadable_one() {
    let terms = terms([&Definition::new(["tags[]"]).unwrap()], VALUE.as_bytes()).remove(0).unwrap();
    let keys = ["readable", "readable", "oversized"];
    let rows = terms.iter().zip(keys).map(|(term, key)| [term, key.as_bytes()].concat().into());
    let rows = Vec::from_iter(rows);
    let (cluster, client) = connected(1, move |_, request| match request.plain() {
        Request::Query(query) => {
            let rows = rows[if query.search.after.is_some() { 2 } else { 0 }..].to_vec();
            Behaviour::Answer(Reply::Candidates(Candidates::new(
                vec!["tags[]".into()],
                0,
                rows,
                None,
            )))
        }
        Request::Get { name, .. } if name.key.to_string() == "readable" => {
            let (value, content_type) = (VALUE.into(), "application/json".into());
            let sibling = SiblingReply {
                value,
                content_type,
                dot: Dot::new(ActorId(1), 1),
                written_at: WallTime(0),
                expires_at: None,
            };
            Behaviour::Answer(Reply::Object(ObjectReply {
                siblings: vec![sibling],
                context: "c".into(),
            }))
        }
        _ => {
            failed(Failure::Invalid { reason: Invalid::ValueTooLarge, detail: "too large".into() })
        }
    })
    .await;
    let mut find = client.find(&object(0).0, "i");
    assert_eq!(find.next_page().await.unwrap().unwrap().len(), 2);
    assert_eq!(cluster.asked().iter().filter(|(_, it)| it.object().is_some()).count(), 2);
    let detail = "key `oversized`: too large".to_owned();
    assert_eq!(
        find.next_page().await,
        Err(FindError::Invalid { reason: Invalid::ValueTooLarge, detail })
    );
}
