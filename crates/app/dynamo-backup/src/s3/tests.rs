//! What the command sends to servers and proxies, and what it makes of their refusals.

use super::keys::Keys;
use super::test_server::{Asked, TestServer, refusal, variable_in};
use super::*;

const NEW: Bytes = Bytes::from_static(b"new");

fn s3(variables: &str) -> S3 {
    S3::new("b", &Variables(&|name| variable_in(variables, name)), Duration::from_secs(60)).unwrap()
}

fn put_over(s3: &S3, etag: &str) -> Option<String> {
    s3.put("k", &NEW, &Replaces::Version(format!("\"{etag}\""))).unwrap()
}

fn conditions(server: &TestServer) -> Vec<Option<String>> {
    let puts = server.asked().into_iter().filter(|it| it.line.starts_with("PUT"));
    puts.map(|mut it| it.headers.remove("if-match")).collect()
}

/// Holds the object `old`, and refuses a put with any condition but this one.
fn taking_only(condition: &'static str) -> TestServer {
    TestServer::start(move |asked| match asked.headers.get("if-match") {
        Some(given) if given != condition => refusal(412, "PreconditionFailed"),
        _ => (200, "old".to_owned()),
    })
}

#[test]
fn a_server_that_refuses_a_quoted_tag_gets_a_bare_one_and_still_stops_a_second_writer() {
    let server = taking_only("tag");
    let s3 = s3(&server.variables());
    assert!(put_over(&s3, "tag").is_some() && put_over(&s3, "tag").is_some());
    assert_eq!(put_over(&s3, "earlier"), None);
    assert_eq!(conditions(&server), ["\"tag\"", "tag", "tag", "earlier"].map(|it| Some(it.into())));
}

#[test]
fn a_server_that_refuses_every_tag_gets_no_condition() {
    let server = taking_only("none");
    assert!(put_over(&s3(&server.variables()), "tag").is_some());
    assert_eq!(conditions(&server), [Some("\"tag\"".into()), Some("tag".into()), None]);
}

#[test]
fn throttling_is_repeated_whatever_its_status_and_other_refusals_are_not() {
    let mut codes = ["KMS.ThrottlingException", "InvalidArgument"].into_iter();
    let server = TestServer::start(move |_| refusal(400, codes.next().unwrap()));
    let error = s3(&server.variables()).delete("k").unwrap_err();
    assert!(error.to_string().contains("InvalidArgument"), "{error}");
}

#[test]
fn a_conflict_with_another_operation_is_retried_and_still_detects_a_second_writer() {
    for (second, expected) in [(200, Some("\"tag\"".to_owned())), (412, None)] {
        let answers = [refusal(409, "OperationAborted"), (second, String::new())];
        let mut answers = answers.into_iter();
        let server = TestServer::start(move |_| answers.next().unwrap_or((200, "other".into())));
        assert_eq!(s3(&server.variables()).put("k", &NEW, &Replaces::Nothing).unwrap(), expected);
    }
}

#[test]
fn a_put_asks_for_encryption_under_its_signature() {
    let server = TestServer::start(|_| (200, String::new()));
    put_over(&s3(&format!("{} AWS_SSE_KMS_KEY_ID=alias/backups", server.variables())), "tag");
    let [Asked { line, headers, .. }] = &server.asked()[..] else { panic!("one request") };
    assert_eq!(headers["x-amz-server-side-encryption"], "aws:kms");
    assert_eq!(headers["x-amz-server-side-encryption-aws-kms-key-id"], "alias/backups");
    assert!(line.contains("x-amz-server-side-encryption-aws-kms-key-id"), "{line}");
}

#[test]
fn a_proxy_gets_plain_requests_whole_and_others_as_a_tunnel_unless_the_host_is_exempt() {
    let [server, proxy] = [(); 2].map(|()| TestServer::start(|_| refusal(403, "Denied")));
    let (address, direct) = (server.address, server.variables());
    let [http, https] =
        ["http_proxy", "HTTPS_PROXY"].map(|it| format!("{it}=me:pw@{}", proxy.address));
    let delete = |variables: String| {
        let s3 = S3 { patience: Duration::ZERO, ..s3(&variables) };
        s3.delete("k").unwrap_err().to_string()
    };
    delete(format!("{direct} {http}"));
    let error = delete(format!("AWS_ENDPOINT_URL=https://{address} {direct} {https}"));
    assert!(error.contains("the proxy") && !error.contains("pw"), "{error}");
    let [plain, tunnel] = &proxy.asked()[..] else { panic!("two requests") };
    assert!(plain.line.starts_with(&format!("DELETE http://{address}/b/k?")), "{plain:?}");
    assert!(tunnel.line.starts_with(&format!("CONNECT {address}")), "{tunnel:?}");
    assert!([plain, tunnel].iter().all(|it| it.headers["proxy-authorization"] == "Basic bWU6cHc="));
    assert!(delete(format!("{direct} HTTP_PROXY=socks5://{}", proxy.address)).contains("http://"));

    assert!(server.asked().is_empty());
    delete(format!("{direct} {http} NO_PROXY=127.0.0.0/8"));
    assert!(!server.asked()[0].headers.contains_key("proxy-authorization"));
    for wrong in ["HTTP_PROXY=ftp://proxy", "HTTPS_PROXY=http://me:p@ss@proxy"] {
        assert!(Connection::new(&Variables(&|name| variable_in(wrong, name))).is_err(), "{wrong}");
    }
}

#[test]
fn a_role_is_assumed_once_and_later_again_with_the_new_token() {
    let keys = "<AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
                <SessionToken>session</SessionToken>";
    let server = TestServer::start(move |asked| match asked.body.contains("expired") {
        true => refusal(400, "ExpiredTokenException"),
        false => (200, keys.to_owned()),
    });
    let token = tempfile::NamedTempFile::new().unwrap();
    let s3 = s3(&format!(
        "AWS_ENDPOINT_URL=http://{} AWS_ROLE_ARN=arn:x AWS_WEB_IDENTITY_TOKEN_FILE={}",
        server.address,
        token.path().display()
    ));
    std::fs::write(&token, "expired").unwrap();
    assert!(s3.delete("k").unwrap_err().to_string().contains("AWS_WEB_IDENTITY_TOKEN_FILE"));
    std::fs::write(&token, "first\n").unwrap();
    (0..2).for_each(|_| s3.delete("k").unwrap());
    std::fs::write(&token, "second").unwrap();
    let Keys::Role(role) = &s3.account.keys else { panic!("a role") };
    let later = dynamo_bulk::clock::now() + Duration::from_secs(14 * 60);
    s3.connection.block_on(role.keys_at(later, &s3.connection)).unwrap();

    let [_, first, _, delete, second] = &server.asked()[..] else { panic!("five requests") };
    assert!(first.body.ends_with("WebIdentityToken=first&RoleArn=arn%3Ax"), "{first:?}");
    assert!(delete.line.contains("Credential=ROLE") && delete.line.contains("Token=session"));
    assert!(second.body.contains("WebIdentityToken=second&"), "{second:?}");
}

#[test]
fn a_listing_may_use_any_xml_namespace() {
    for attributes in [
        r#" xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#,
        " xmlns='http://doc.s3.amazonaws.com/2006-03-01'",
        "\n xmlns:other=\"urn:other\"\n xmlns=\"urn:store\"",
        "",
    ] {
        let page = format!(
            "<?xml version='1.0'?><ListBucketResult{attributes}><Contents><Key>p/k</Key>\
             <Size>3</Size></Contents></ListBucketResult>"
        );
        let (server, mut found) = (TestServer::start(move |_| (200, page.clone())), Vec::new());
        let listed = s3(&server.variables()).list("p/", &mut |name, bytes| {
            found.push((name.to_owned(), bytes));
            Ok(())
        });
        assert_eq!(found, [("k".to_owned(), 3)], "{attributes}: {listed:?}");
    }
    let server = TestServer::start(|_| (200, "<html></html>".to_owned()));
    assert!(s3(&server.variables()).list("p/", &mut |_, _| Ok(())).is_err());
}

/// A client with a role, whose S3 and STS requests all go to `server`.
fn with_role(server: &TestServer) -> (S3, tempfile::NamedTempFile) {
    let token = tempfile::NamedTempFile::new().unwrap();
    let (address, path) = (server.address, token.path().display());
    let endpoints =
        format!("AWS_ENDPOINT_URL=http://{address} AWS_ENDPOINT_URL_STS=http://{address}");
    (s3(&format!("{endpoints} AWS_WEB_IDENTITY_TOKEN_FILE={path}")), token)
}

fn credentials_for_an_hour(key: &str) -> (u16, String) {
    let end = dynamo_json::timestamp(dynamo_client::WallTime(
        dynamo_bulk::clock::wall().0 + 3_600_000_000,
    ));
    let rest = "<SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>";
    (200, format!("<AccessKeyId>{key}</AccessKeyId>{rest}<Expiration>{end}</Expiration>"))
}

#[test]
fn an_invalid_identity_token_is_retried() {
    let mut first = Some(refusal(400, "InvalidIdentityToken"));
    let server =
        TestServer::start(move |_| first.take().unwrap_or_else(|| credentials_for_an_hour("A")));
    let (s3, _token) = with_role(&server);
    s3.delete("k").unwrap();
}

#[test]
fn credentials_outlive_a_failed_renewal_until_they_expire() {
    let denied = || refusal(403, "AccessDenied");
    let [old, new] = ["OLD", "NEW"].map(credentials_for_an_hour);
    let mut answers = [old, denied(), denied(), denied(), new].into_iter();
    let server = TestServer::start(move |_| answers.next().unwrap());
    let ((s3, _token), start) = (with_role(&server), dynamo_bulk::clock::now());
    let Keys::Role(role) = &s3.account.keys else { panic!("a role") };
    for (minute, key, requests) in [
        (0, Some("OLD"), 1),
        (11, Some("OLD"), 2),
        (11, Some("OLD"), 2),
        (50, Some("OLD"), 3),
        (60, None, 4),
        (60, Some("NEW"), 5),
    ] {
        let now = start + Duration::from_secs(60 * minute);
        let keys = s3.connection.block_on(role.keys_at(now, &s3.connection)).ok();
        assert_eq!(keys.as_ref().map(|it| it.key()), key, "minute {minute}");
        assert_eq!(server.asked().len(), requests, "minute {minute}");
    }
}
