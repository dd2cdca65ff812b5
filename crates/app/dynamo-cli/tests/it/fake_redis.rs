//! A server that answers the commands of an import as Redis does.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread::JoinHandle;

pub(crate) const PASSWORD: &str = "s3cret";
/// The only database that has keys.
pub(crate) const DATABASE: &str = "3";
/// Keys in a page of `SCAN`, whatever the client asks for.
const KEYS_PER_PAGE: usize = 2;

#[derive(Clone)]
pub(crate) struct Stored {
    /// As `TYPE` names it.
    pub(crate) kind: &'static str,
    /// A string, members, or members or fields that are each followed by their score or value.
    pub(crate) items: Vec<Vec<u8>>,
    /// As `PTTL` returns it.
    pub(crate) time_to_live: i64,
    /// What `STRLEN` or its relative claims, if not the truth.
    pub(crate) length: Option<usize>,
}

impl Stored {
    pub(crate) fn new(kind: &'static str, items: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let items = items.into_iter().map(|item| item.as_ref().to_vec()).collect();
        Self { kind, items, time_to_live: -1, length: None }
    }
}

pub(crate) type Keys = BTreeMap<Vec<u8>, Stored>;

/// How a server treats one connection.
#[derive(Clone, Default)]
pub(crate) struct Manner {
    /// Replies that take the place of the usual ones, for the commands that begin with these words.
    /// A space stands for the end of a line.
    pub(crate) replies: Vec<(&'static str, &'static str)>,
    /// Closes the connection at the first command that begins with these words.
    pub(crate) closes_at: Option<&'static str>,
}

/// Serves one connection in each manner. The thread returns the commands that it got.
pub(crate) fn serve_each(
    keys: Keys,
    manners: Vec<Manner>,
) -> (SocketAddr, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    let serve = move |manner| serve(&listener.accept().unwrap().0, &keys, &manner);
    (address, std::thread::spawn(move || manners.into_iter().flat_map(serve).collect()))
}

fn serve(mut stream: &TcpStream, keys: &Keys, manner: &Manner) -> Vec<String> {
    stream.set_nodelay(true).unwrap();
    let (mut input, mut commands) = (BufReader::new(stream), Vec::new());
    while let Some(count) = read_length(&mut input) {
        let words: Vec<Vec<u8>> = (0..count).map(|_| read_word(&mut input)).collect();
        let texts: Vec<_> = words.iter().map(|word| String::from_utf8_lossy(word)).collect();
        let texts: Vec<&str> = texts.iter().map(|text| &**text).collect();
        let command = texts.join(" ");
        if manner.closes_at.is_some_and(|start| command.starts_with(start)) {
            break;
        }
        let reply = match manner.replies.iter().find(|(start, _)| command.starts_with(start)) {
            Some((_, reply)) => reply.replace(' ', "\r\n").into_bytes(),
            None => answer(&texts, words.get(1).and_then(|key| keys.get(key)), keys),
        };
        commands.push(command);
        if stream.write_all(&reply).is_err() {
            break;
        }
    }
    commands
}

fn answer(words: &[&str], stored: Option<&Stored>, keys: &Keys) -> Vec<u8> {
    let width = |stored: &Stored| if stored.kind == "set" { 1 } else { 2 };
    match (words, stored) {
        (["AUTH", "ada", PASSWORD] | ["SELECT", DATABASE], _) => b"+OK\r\n".into(),
        (["DBSIZE"], _) => number(keys.len()),
        (["INFO", "keyspace"], _) => bulk(b"db3:keys=9\r\ndb5:keys=1\r\n"),
        (["SCAN", cursor, ..], _) => {
            page(&Vec::from_iter(keys.keys().cloned()), cursor, KEYS_PER_PAGE)
        }
        (["TYPE", _], Some(stored)) => format!("+{}\r\n", stored.kind).into(),
        (["TYPE", _], None) => b"+none\r\n".into(),
        (["PTTL", _], Some(stored)) => number(stored.time_to_live),
        (["GET", _], Some(stored)) => bulk(&stored.items[0]),
        (["STRLEN", _], Some(stored)) => number(stored.length.unwrap_or(stored.items[0].len())),
        (["SCARD" | "HLEN" | "ZCARD", _], Some(stored)) => {
            number(stored.length.unwrap_or(stored.items.len() / width(stored)))
        }
        (["SSCAN" | "HSCAN" | "ZSCAN", _, cursor, "COUNT", count], Some(stored)) => {
            page(&stored.items, cursor, count.parse::<usize>().unwrap() * width(stored))
        }
        _ => format!("-ERR unknown command, with args beginning with: {words:?}\r\n").into(),
    }
}

fn page(items: &[Vec<u8>], cursor: &str, count: usize) -> Vec<u8> {
    let start: usize = cursor.parse().unwrap();
    let end = items.len().min(start + count);
    let next = if end == items.len() { 0 } else { end };
    let head = [
        b"*2\r\n".into(),
        bulk(next.to_string().as_bytes()),
        format!("*{}\r\n", end - start).into(),
    ];
    head.into_iter().chain(items[start..end].iter().map(|item| bulk(item))).flatten().collect()
}

fn number(number: impl std::fmt::Display) -> Vec<u8> {
    format!(":{number}\r\n").into()
}

fn bulk(bytes: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}

/// Reads a line such as `*2`. Returns `None` once the client has gone.
fn read_length(input: &mut impl BufRead) -> Option<usize> {
    input.lines().next()?.ok()?[1..].parse().ok()
}

fn read_word(input: &mut impl BufRead) -> Vec<u8> {
    let length = read_length(input).unwrap();
    let mut word = vec![0; length + 2];
    input.read_exact(&mut word).unwrap();
    word.truncate(length);
    word
}
