//! Reads requests from a stream of bytes, in bounded memory.
//!
//! A request is an array of bulk strings, or an inline line. The parser consumes its input as it
//! arrives, so that it can pass over a request that is too large without holding it.

mod inline;

use std::mem;

use bytes::{Buf as _, Bytes, BytesMut};
use dynamo_datatypes::parse_integer;
use thiserror::Error;

/// The longest inline request or line with a length, as in Redis.
const LINE_BYTES_MAX: usize = 64 << 10;
/// Redis takes a longer word for a broken stream.
pub(crate) const BULK_BYTES_MAX: usize = 512 << 20;
/// The bounds of Redis on a client that has not authenticated.
const ANONYMOUS_WORDS_MAX: usize = 10;
const ANONYMOUS_WORD_BYTES_MAX: usize = 16 << 10;
/// The memory that a word takes besides its bytes, until its command has been answered.
pub(crate) const WORD_OVERHEAD: usize = 128;

/// A command with its arguments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The name and the arguments; never empty. Each word owns its memory, so a key that the node
    /// remembers keeps no buffer alive.
    pub words: Vec<Bytes>,
    /// The memory that the request is charged with.
    pub bytes: usize,
}

/// What the parser found in its input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Parsed {
    /// A complete request.
    Request(Request),
    /// The end of a request that the parser has passed over.
    Skipped(Skipped),
    /// The parser needs more input.
    Incomplete,
    /// The next word was refused its memory. Try again later, or call [`Parser::skip`].
    Waiting,
}

/// Why the parser passed over a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Skipped {
    /// The request exceeds the parser's bound.
    TooLarge,
    /// The node had no memory for the request.
    NoRoom,
}

/// Input after which the stream cannot be understood. The texts are those of Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "each variant has its text")]
pub enum ProtocolError {
    #[error("too big inline request")]
    InlineTooLong,
    #[error("unbalanced quotes in request")]
    UnbalancedQuotes,
    #[error("too big mbulk count string")]
    CountTooLong,
    #[error("invalid multibulk length")]
    InvalidCount,
    #[error("unauthenticated multibulk length")]
    AnonymousCount,
    #[error("too big bulk count string")]
    LengthTooLong,
    #[error("expected '$', got '{}'", char::from(*.0))]
    NoBulk(u8),
    #[error("invalid bulk length")]
    InvalidLength,
    #[error("unauthenticated bulk length")]
    AnonymousLength,
    /// Redis 7.0 does not look at the two bytes after a word, and would store a truncated value.
    #[error("invalid CRLF in request")]
    NoLineEnd,
}

/// The state of one connection's input.
#[derive(Debug)]
pub struct Parser {
    request_bytes_max: usize,
    state: State,
    /// How many words of the request have not ended.
    missing: usize,
    request: Request,
    skipped: Option<Skipped>,
    /// This many bytes of the input hold no line end, so a trickling line is searched only once.
    searched: usize,
}

#[derive(Debug)]
enum State {
    /// Between requests.
    Idle,
    /// Before the length of a word.
    Length,
    /// The length of a word is known, but the word has no memory yet.
    Announced(usize),
    /// Inside a word, which stays empty if the request is skipped.
    Word { word: Vec<u8>, missing: usize },
}

impl Parser {
    /// A parser that passes over requests above this size.
    #[must_use]
    pub fn new(request_bytes_max: usize) -> Self {
        let (state, request) = (State::Idle, Request::default());
        Self { request_bytes_max, state, missing: 0, request, skipped: None, searched: 0 }
    }

    /// Consumes input up to the end of the next request. Before a request grows, `has_room` is
    /// asked with its new size.
    ///
    /// # Errors
    /// The input is not RESP. The parser must not be used again.
    pub fn parse(
        &mut self,
        input: &mut BytesMut,
        is_anonymous: bool,
        mut has_room: impl FnMut(usize) -> bool,
    ) -> Result<Parsed, ProtocolError> {
        loop {
            match &mut self.state {
                State::Idle if input.first() == Some(&b'*') => {
                    let Some(count) = self.count(input, is_anonymous)? else { break };
                    if count > 0 {
                        (self.missing, self.state) = (count, State::Length);
                    }
                }
                State::Idle => {
                    let Some(request) = self.inline(input)? else { break };
                    if !request.words.is_empty() {
                        return Ok(Parsed::Request(request));
                    }
                }
                State::Length => {
                    let Some(length) = self.length(input, is_anonymous)? else { break };
                    self.state = State::Announced(length);
                }
                &mut State::Announced(length) => {
                    let bytes = self.request.bytes + length + WORD_OVERHEAD;
                    if bytes > self.request_bytes_max {
                        self.pass_over(Skipped::TooLarge);
                    }
                    if self.skipped.is_none() {
                        if !has_room(bytes) {
                            return Ok(Parsed::Waiting);
                        }
                        self.request.bytes = bytes;
                    }
                    self.state = State::Word { word: Vec::new(), missing: length };
                    // Fresh memory is slow at its first use, so that waits for the caller's next read.
                    if length > LINE_BYTES_MAX && input.len() < length {
                        break;
                    }
                }
                State::Word { word, missing } => {
                    let arrived = input.len().min(*missing);
                    if self.skipped.is_none() {
                        word.reserve_exact(*missing);
                        word.extend_from_slice(&input[..arrived]);
                    }
                    input.advance(arrived);
                    *missing -= arrived;
                    match input.first_chunk() {
                        None => break,
                        Some(b"\r\n") => input.advance(2),
                        Some(_) => return Err(ProtocolError::NoLineEnd),
                    }
                    let word = mem::take(word);
                    if let Some(parsed) = self.end_word(word) {
                        return Ok(parsed);
                    }
                }
            }
        }
        Ok(Parsed::Incomplete)
    }

    /// Gives up the request that is [`Parsed::Waiting`].
    pub fn skip(&mut self) {
        self.pass_over(Skipped::NoRoom);
    }

    /// The memory that the unfinished request is charged with.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.request.bytes
    }

    /// Whether the parser is inside a long request, which it may be passing over.
    pub(crate) fn is_in_long_request(&self) -> bool {
        self.request.bytes > LINE_BYTES_MAX || self.skipped.is_some()
    }

    /// Whether the parser has consumed only whole requests.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    fn pass_over(&mut self, reason: Skipped) {
        self.skipped.get_or_insert(reason);
        self.request = Request::default();
    }

    fn count(
        &mut self,
        input: &mut BytesMut,
        is_anonymous: bool,
    ) -> Result<Option<usize>, ProtocolError> {
        let Some(end) = self.header_end(input, ProtocolError::CountTooLong)? else {
            return Ok(None);
        };
        let count = parse_integer(&input[1..end]).filter(|count| *count <= i32::MAX.into());
        // Redis passes over `*0` and `*-1` without a reply.
        let count = usize::try_from(count.ok_or(ProtocolError::InvalidCount)?).unwrap_or(0);
        if is_anonymous && count > ANONYMOUS_WORDS_MAX {
            return Err(ProtocolError::AnonymousCount);
        }
        input.advance(end + 2);
        Ok(Some(count))
    }

    fn length(
        &mut self,
        input: &mut BytesMut,
        is_anonymous: bool,
    ) -> Result<Option<usize>, ProtocolError> {
        let Some(end) = self.header_end(input, ProtocolError::LengthTooLong)? else {
            return Ok(None);
        };
        if input[0] != b'$' {
            return Err(ProtocolError::NoBulk(input[0]));
        }
        let length = parse_integer(&input[1..end]).and_then(|n| usize::try_from(n).ok());
        let length = length.filter(|n| *n <= BULK_BYTES_MAX).ok_or(ProtocolError::InvalidLength)?;
        if is_anonymous && length > ANONYMOUS_WORD_BYTES_MAX {
            return Err(ProtocolError::AnonymousLength);
        }
        input.advance(end + 2);
        Ok(Some(length))
    }

    fn inline(&mut self, input: &mut BytesMut) -> Result<Option<Request>, ProtocolError> {
        let Some(end) = self.find(b'\n', input, ProtocolError::InlineTooLong)? else {
            return Ok(None);
        };
        let words = inline::split(&input[..end]).ok_or(ProtocolError::UnbalancedQuotes)?;
        input.advance(end + 1);
        Ok(Some(Request { bytes: end + words.len() * WORD_OVERHEAD, words }))
    }

    /// The place of the CR that ends the first line, once the LF has arrived too.
    fn header_end(
        &mut self,
        input: &[u8],
        too_long: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        let Some(end) = self.find(b'\r', input, too_long)? else { return Ok(None) };
        match input.get(end + 1) {
            None => Ok(None),
            Some(b'\n') => Ok(Some(end)),
            Some(_) => Err(ProtocolError::NoLineEnd),
        }
    }

    fn find(
        &mut self,
        end: u8,
        input: &[u8],
        too_long: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        let line = &input[..input.len().min(LINE_BYTES_MAX + 1)];
        match line[self.searched..].iter().position(|byte| *byte == end) {
            Some(place) => Ok(Some(mem::take(&mut self.searched) + place)),
            None if line.len() > LINE_BYTES_MAX => Err(too_long),
            None => {
                self.searched = line.len();
                Ok(None)
            }
        }
    }

    fn end_word(&mut self, word: Vec<u8>) -> Option<Parsed> {
        if self.skipped.is_none() {
            self.request.words.push(word.into());
        }
        self.missing -= 1;
        if self.missing > 0 {
            self.state = State::Length;
            return None;
        }
        self.state = State::Idle;
        let request = mem::take(&mut self.request);
        Some(self.skipped.take().map_or(Parsed::Request(request), Parsed::Skipped))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BYTES_MAX: usize = 4096;

    /// Feeds the stream in pieces of this size, and returns what the parser finds.
    fn parse(stream: &[u8], piece: usize, is_anonymous: bool) -> Result<Vec<Parsed>, String> {
        let (mut parser, mut input, mut found) = (Parser::new(BYTES_MAX), BytesMut::new(), vec![]);
        for piece in stream.chunks(piece) {
            input.extend_from_slice(piece);
            loop {
                match parser.parse(&mut input, is_anonymous, |_| true).map_err(|e| e.to_string())? {
                    Parsed::Incomplete => break,
                    parsed => found.push(parsed),
                }
            }
            assert!(parser.bytes() <= BYTES_MAX && input.len() <= LINE_BYTES_MAX + 1);
        }
        Ok(found)
    }

    fn words(parsed: &Parsed) -> &[Bytes] {
        let Parsed::Request(request) = parsed else { panic!("{parsed:?}") };
        &request.words
    }

    fn encode(words: &[Vec<u8>]) -> Vec<u8> {
        let bulk =
            |word: &Vec<u8>| [format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat();
        [format!("*{}\r\n", words.len()).into_bytes(), words.iter().flat_map(bulk).collect()]
            .concat()
    }

    proptest! {
        #[test]
        fn requests_are_read_back_however_the_stream_is_cut(
            requests in prop::collection::vec(
                prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 1..5), 1..5),
            piece in 1..40_usize,
        ) {
            let stream: Vec<u8> = requests.iter().flat_map(|words| encode(words)).collect();
            let found = parse(&stream, piece, false).unwrap();
            prop_assert_eq!(found.iter().map(words).collect::<Vec<_>>(), requests);
        }
    }

    #[test]
    fn empty_requests_are_passed_over_and_a_line_needs_no_cr() {
        let found = parse(b"\r\n*0\r\n*-1\r\n \nget k\n", 1, false).unwrap();
        assert_eq!(found.iter().map(words).collect::<Vec<_>>(), [["get", "k"]]);
    }

    #[test]
    fn a_request_above_the_bound_is_skipped_and_the_next_is_read() {
        for large in [vec![vec![b'x'; 100_000], vec![1]], vec![Vec::new(); 1000]] {
            let found =
                parse(&[encode(&large), b"ping\r\n".to_vec()].concat(), 999, false).unwrap();
            assert_eq!(found[0], Parsed::Skipped(Skipped::TooLarge));
            assert_eq!(words(&found[1]), ["ping"]);
        }
    }

    #[test]
    fn a_word_without_room_waits_until_it_gets_room_or_is_skipped() {
        let (mut parser, mut input) = (Parser::new(BYTES_MAX), BytesMut::new());
        input.extend_from_slice(&b"*1\r\n$4\r\nping\r\n".repeat(2));
        assert_eq!(parser.parse(&mut input, false, |_| false), Ok(Parsed::Waiting));
        assert_eq!(words(&parser.parse(&mut input, false, |_| true).unwrap()), ["ping"]);
        assert_eq!(parser.parse(&mut input, false, |_| false), Ok(Parsed::Waiting));
        parser.skip();
        let skipped = Parsed::Skipped(Skipped::NoRoom);
        assert_eq!(parser.parse(&mut input, false, |_| false), Ok(skipped));
        assert!(parser.is_idle() && input.is_empty());
    }

    #[test]
    fn malformed_input_gets_the_error_of_redis() {
        let long = "1".repeat(LINE_BYTES_MAX + 1);
        for (stream, is_anonymous, error) in [
            ("*x\r\n", false, "invalid multibulk length"),
            ("*2147483648\r\n", false, "invalid multibulk length"),
            ("*1\r\n$-1\r\n", false, "invalid bulk length"),
            ("*1\r\n$536870913\r\n", false, "invalid bulk length"),
            ("*1\r\n:1\r\n", false, "expected '$', got ':'"),
            ("*1\r\n$1\r\nab\r\n", false, "invalid CRLF in request"),
            ("get \"k\r\n", false, "unbalanced quotes in request"),
            (&long, false, "too big inline request"),
            (&format!("*{long}"), false, "too big mbulk count string"),
            (&format!("*1\r\n${long}"), false, "too big bulk count string"),
            ("*11\r\n", true, "unauthenticated multibulk length"),
            ("*1\r\n$16385\r\n", true, "unauthenticated bulk length"),
        ] {
            assert_eq!(parse(stream.as_bytes(), 3, is_anonymous), Err(error.to_owned()));
        }
    }
}
