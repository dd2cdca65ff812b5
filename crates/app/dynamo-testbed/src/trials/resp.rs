//! A client of the Redis protocol, for Dynamo and Valkey alike. Unlike `redis-benchmark`, it can follow
//! each `SET` with `WAITAOF`, and its load has a p99.9.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;

/// Waits until the primary and one replica have synced the connection's writes.
const WAIT_FOR_TWO_DISKS: [&[u8]; 4] = [b"WAITAOF", b"1", b"1", b"0"];

/// The commands of the mixed row. `#` stands for the record's number, and `%` for its last two digits.
const MIXED: [&str; 12] = [
    "INCR hits:#",
    "EXPIRE hits:# 600",
    "SET lock:# owner NX PX 30000",
    "DEL lock:#",
    "HSET session:% field:# value",
    "HGET session:% field:#",
    "HGETALL session:%",
    "SADD visitors visitor:#",
    "SISMEMBER visitors visitor:#",
    "ZINCRBY board 1 player:#",
    "ZRANK board player:#",
    "ZRANGE board 0 9",
];

/// Connections to one server.
#[derive(Debug, Clone)]
pub(super) struct Resp {
    address: SocketAddr,
    /// At most one for each caller.
    idle: Arc<Mutex<Vec<BufReader<TcpStream>>>>,
}

/// A reply, or an element of an array.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Item {
    Ok,
    Nil,
    Integer(i64),
    /// A string of this length.
    Bulk(usize),
}

impl Resp {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { address, idle: Arc::default() }
    }

    pub(super) async fn set(&self, key: &[u8], value: &[u8]) -> io::Result<()> {
        match self.call(&[&[b"SET", key, value]]).await?[..] {
            [Item::Ok] => Ok(()),
            _ => Err(unexpected()),
        }
    }

    /// Sends `SET` and `WAITAOF` in one write, so the wait costs no further round trip.
    pub(super) async fn set_on_two_disks(&self, key: &[u8], value: &[u8]) -> io::Result<()> {
        match self.call(&[&[b"SET", key, value], &WAIT_FOR_TWO_DISKS]).await?[..] {
            [Item::Ok, Item::Integer(1), Item::Integer(1..)] => Ok(()),
            _ => Err(unexpected()),
        }
    }

    /// The length of the key's value, if it has one.
    pub(super) async fn get(&self, key: &[u8]) -> io::Result<Option<usize>> {
        match self.call(&[&[b"GET", key]]).await?[..] {
            [Item::Bulk(length)] => Ok(Some(length)),
            [Item::Nil] => Ok(None),
            _ => Err(unexpected()),
        }
    }

    /// Sends one of the commands of counters, locks, hashes, sets and sorted sets.
    pub(super) async fn mixed(&self, turn: u64, record: u64) -> io::Result<()> {
        let line = MIXED[turn as usize % MIXED.len()].replace('#', &record.to_string());
        let line = line.replace('%', &(record % 100).to_string());
        self.call(&[&Vec::from_iter(line.split(' ').map(str::as_bytes))]).await.map(drop)
    }

    /// The items of all replies. A connection that fails is not used again.
    async fn call(&self, commands: &[&[&[u8]]]) -> io::Result<Vec<Item>> {
        let idle = self.idle().pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => {
                let socket = TcpStream::connect(self.address).await?;
                socket.set_nodelay(true)?;
                BufReader::new(socket)
            }
        };
        let mut request = Vec::new();
        commands.iter().try_for_each(|words| write_command(&mut request, words))?;
        stream.write_all(&request).await?;
        let items = read_replies(&mut stream, commands.len()).await?;
        self.idle().push(stream);
        Ok(items)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<BufReader<TcpStream>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn write_command(out: &mut impl Write, words: &[impl AsRef<[u8]>]) -> io::Result<()> {
    write!(out, "*{}\r\n", words.len())?;
    for word in words.iter().map(AsRef::as_ref) {
        write!(out, "${}\r\n", word.len())?;
        out.write_all(word)?;
        out.write_all(b"\r\n")?;
    }
    Ok(())
}

/// Reads the replies that are missing. An error reply fails with its first word.
async fn read_replies(
    input: &mut (impl AsyncBufRead + Unpin),
    mut missing: usize,
) -> io::Result<Vec<Item>> {
    let (mut items, mut line) = (Vec::new(), String::new());
    while missing > 0 {
        missing -= 1;
        line.clear();
        input.read_line(&mut line).await?;
        let whole = line.strip_suffix("\r\n").and_then(|line| line.split_at_checked(1));
        match whole.ok_or(io::ErrorKind::UnexpectedEof)? {
            ("+", "OK") => items.push(Item::Ok),
            ("$" | "*", "-1") => items.push(Item::Nil),
            (":", number) => items.push(Item::Integer(number.parse().map_err(|_| unexpected())?)),
            ("*", count) => missing += count.parse::<usize>().map_err(|_| unexpected())?,
            ("$", length) => {
                let length: usize = length.parse().map_err(|_| unexpected())?;
                input.read_exact(&mut vec![0; length + 2]).await?;
                items.push(Item::Bulk(length));
            }
            ("-", error) => return Err(io::Error::other(error.split(' ').next().unwrap_or(error))),
            _ => return Err(unexpected()),
        }
    }
    Ok(items)
}

fn unexpected() -> io::Error {
    io::Error::other("unexpected reply")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replies_count_only_if_they_are_complete_and_no_error() {
        let replies = b"+OK\r\n*3\r\n:1\r\n$-1\r\n$2\r\n\r\n\r\n";
        let items = read_replies(&mut &replies[..], 2).await.unwrap();
        assert_eq!(items, [Item::Ok, Item::Integer(1), Item::Nil, Item::Bulk(2)]);
        for end in 0..replies.len() {
            read_replies(&mut &replies[..end], 2).await.unwrap_err();
        }
        let error = read_replies(&mut &b"+OK\r\n-ERR no AOF\r\n"[..], 2).await.unwrap_err();
        assert_eq!(error.to_string(), "ERR");
    }
}
