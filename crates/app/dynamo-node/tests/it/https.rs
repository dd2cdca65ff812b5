//! HTTPS on real nodes.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use dynamo_transport::certificates::{Authority, PeerKey, Subject};

use crate::cluster::{Cluster, errors, replace, run, token, until};
use crate::http_client::{Connection, get, request};

const CERTIFICATE: &str = "node-1/identity/https-certificate.pem";
const KEY: &str = "node-1/identity/https-key.pem";
const AUTHORITY: &str = "ca/certificate.pem";
const SHOP: [(&str, &str); 1] = [("shop", "permissions = ['read', 'write']")];

pub(crate) const HTTPS: &str = "
[http.tls]
certificate = 'identity/https-certificate.pem'
key = 'identity/https-key.pem'
";

fn turn_on_https(cluster: &Cluster) {
    let path = cluster.path("node-1/dynamo.toml");
    fs::write(&path, fs::read_to_string(&path).unwrap() + HTTPS).unwrap();
}

fn start(settings: &str) -> Cluster {
    let mut cluster = Cluster::create_alone(settings, &SHOP);
    turn_on_https(&cluster);
    cluster.run(1);
    until("the node serves HTTPS", || serves(&cluster, &cluster.path(AUTHORITY)));
    cluster
}

fn serves(cluster: &Cluster, authority: &Path) -> bool {
    let connection = Connection::try_open_tls(cluster.http(1), authority);
    let response = connection.and_then(|mut open| open.try_request("GET", "/readyz", &[], None));
    response.is_ok_and(|response| response.status == 200)
}

fn connect(cluster: &Cluster) -> Connection {
    Connection::try_open_tls(cluster.http(1), &cluster.path(AUTHORITY)).unwrap()
}

#[test]
fn a_node_serves_values_and_secure_cookies_over_https_and_nothing_in_clear() {
    let cluster = start("");
    let mut connection = connect(&cluster);
    let headers = [("authorization", &*format!("Bearer {}", token("shop")))];
    let value: Vec<u8> = (0..1 << 20).map(|at: u32| (at % 251) as u8).collect();
    assert_eq!(connection.request("PUT", "/v1/kv/b/k", &headers, Some(&value)).status, 204);
    assert!(connection.request("GET", "/v1/kv/b/k", &headers, None).body == value);

    let form = format!("token={}", token("shop"));
    let signed_in = connection.request("POST", "/sign-in", &[], Some(form.as_bytes()));
    assert!(signed_in.header("set-cookie").unwrap().ends_with("; Secure"));
    connection.send("nonsense\r\n\r\n");
    assert_eq!(connection.response().problem(), "malformed-request");
    assert_eq!(get(cluster.http(1), "/healthz").problem(), "https-required");
}

#[test]
fn the_node_ends_a_connection_itself_after_the_last_response() {
    let cluster = start("");
    for (request, status) in [
        ("GET /healthz HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n", 200),
        ("GET /healthz HTTP/1.0\r\n\r\n", 200),
        ("nonsense\r\n\r\n", 400),
    ] {
        let mut connection = connect(&cluster);
        connection.send(request);
        assert_eq!(connection.response().status, status);
        connection.assert_clean_end();
    }
}

#[test]
fn without_https_the_cookie_is_secure_only_behind_a_proxy_that_has_it() {
    let cluster = Cluster::create_alone("", &SHOP).run_all();
    let form = format!("token={}", token("shop"));
    let is_secure = |origin| {
        let headers = [("origin", origin)];
        let answer = request(cluster.http(1), "POST", "/sign-in", &headers, Some(form.as_bytes()));
        answer.header("set-cookie").unwrap().contains("Secure")
    };
    assert_eq!(["http://test", "https://test"].map(is_secure), [false, true]);
}

#[test]
fn a_reload_takes_a_new_certificate_and_keeps_the_old_one_if_the_files_are_wrong() {
    let cluster = start("");
    let mut open = connect(&cluster);
    let company = Authority::create("company").unwrap();
    let (old, new) = (cluster.path(AUTHORITY), cluster.path("company.pem"));
    fs::write(&new, company.certificate_pem()).unwrap();
    let hosts = [cluster.http(1).ip().to_string()];
    let valid = company.issue_https(&hosts).unwrap();
    let other_key = company.issue_https(&hosts).unwrap().private_key_pem;
    let subject = Subject::Https(hosts.into());
    let expired = company.certify(&PeerKey::generate().unwrap(), &subject, Duration::ZERO).unwrap();
    for (certificate, key, expected) in [
        (&*valid.certificate_pem, &*other_key, "the key does not belong to the first certificate"),
        ("nonsense", &valid.private_key_pem, "no valid X.509 certificate"),
        (&valid.certificate_pem, &valid.private_key_pem.replace('\n', " "), "no private key"),
        (&expired.certificate_pem, &expired.private_key_pem, "expired at"),
    ] {
        fs::write(cluster.path(CERTIFICATE), certificate).unwrap();
        fs::write(cluster.path(KEY), key).unwrap();
        until(expected, || errors(&cluster.check(1)).contains(expected));
        assert!(!cluster.check(1).status.success());
        cluster.reload(1, expected);
        assert!(serves(&cluster, &old) && !serves(&cluster, &new), "{expected}");
    }
    assert!(!cluster.log(1).contains(valid.private_key_pem.lines().nth(1).unwrap()));

    fs::write(cluster.path(CERTIFICATE), &valid.certificate_pem).unwrap();
    fs::write(cluster.path(KEY), &valid.private_key_pem).unwrap();
    cluster.reload(1, "reloaded");
    assert!(!serves(&cluster, &old) && serves(&cluster, &new));
    assert_eq!(open.request("GET", "/healthz", &[], None).status, 200);

    replace(&cluster.path("node-1/dynamo.toml"), HTTPS, "");
    cluster.reload(1, "restart the node");
    assert!(serves(&cluster, &new), "no reload turns HTTPS off");
}

#[test]
fn new_files_are_served_without_a_signal_and_half_written_ones_are_not() {
    let cluster = start("");
    let (company, hosts) =
        (Authority::create("company").unwrap(), [cluster.http(1).ip().to_string()]);
    let (old, new) = (cluster.path(AUTHORITY), cluster.path("company.pem"));
    fs::write(&new, company.certificate_pem()).unwrap();
    let own = company.issue_https(&hosts).unwrap();
    // As `cat` joins them if the first file lacks its last line feed.
    let chain = |second: &str| format!("{}{second}", own.certificate_pem.trim_end()).into_bytes();
    let subject = Subject::Https(hosts.into());
    let expired = company.certify(&PeerKey::generate().unwrap(), &subject, Duration::ZERO).unwrap();
    let whole = chain(company.certificate_pem());
    for (file, contents, expected) in [
        (CERTIFICATE, &whole[..], "the key does not belong"),
        (KEY, &[0x30, 0x82, 0xff], "not PEM"),
        (CERTIFICATE, &whole[..whole.len() - 200], "half written"),
    ] {
        fs::write(cluster.path(file), contents).unwrap();
        until(expected, || cluster.log(1).contains(expected));
        assert!(serves(&cluster, &old), "{expected}");
    }
    fs::write(cluster.path(CERTIFICATE), chain(&expired.certificate_pem)).unwrap();
    fs::write(cluster.path(KEY), &own.private_key_pem).unwrap();
    until("the second certificate counts", || cluster.log(1).contains("expired at"));
    fs::write(cluster.path(CERTIFICATE), whole).unwrap();
    until("the new certificate is served", || serves(&cluster, &new));
}

#[test]
fn stalled_handshakes_take_places_of_connections_and_lose_them_in_time() {
    let cluster = start("http.connections_max = 2\nhttp.header_timeout = '1s'");
    let stall = |_| {
        let mut socket = TcpStream::connect(cluster.http(1)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        // The node may have closed a connection beyond its bound already.
        let _written = socket.write_all(&[22, 3, 1]);
        socket
    };
    for mut socket in (0..40).map(stall).collect::<Vec<_>>() {
        let ended = socket.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(ended, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{ended:?}");
    }
    until("the node serves again", || serves(&cluster, &cluster.path(AUTHORITY)));
}

#[test]
fn tokens_in_clear_cause_a_warning_only_beyond_loopback() {
    let cluster = Cluster::create_alone("", &SHOP);
    let config = cluster.path("node-1/dynamo.toml");
    let warns = |address: &str| {
        let (config, set) = (config.to_str().unwrap(), format!("http.address={address}"));
        let checked = run(&["config", "--check", "--config", config, "--set", &set]);
        assert!(checked.status.success(), "{}", errors(&checked));
        errors(&checked).contains("tokens travel in clear")
    };
    assert_eq!(["127.0.0.1:0", "0.0.0.0:0"].map(warns), [false, true]);
    turn_on_https(&cluster);
    assert!(!warns("0.0.0.0:0"));
}
