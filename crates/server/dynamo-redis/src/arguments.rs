//! The arguments of a command, read from left to right.

use std::vec;

use bytes::Bytes;
use dynamo_datatypes::parse_integer;
use dynamo_types::{Bucket, Key, ObjectName, WallTime};

use crate::budget::Budget;
use crate::error::Error;

/// The longest option of any command. A longer word is no option, and need not be looked at.
const OPTION_BYTES_MAX: usize = 16;

/// The words after the name of a command. A missing word is a syntax error, as in Redis.
#[derive(Debug)]
pub(crate) struct Arguments {
    /// The command's name in lower case, for errors.
    pub(crate) command: &'static str,
    /// The bucket of the selected database.
    pub(crate) bucket: Bucket,
    pub(crate) now: WallTime,
    /// Decides the command's random choices.
    pub(crate) seed: u64,
    /// Bounds what the listener computes for the reply.
    pub(crate) budget: Budget,
    words: vec::IntoIter<Bytes>,
}

impl Arguments {
    /// `words` begin with the command's name.
    pub(crate) fn new(
        command: &'static str,
        words: Vec<Bytes>,
        bucket: Bucket,
        now: WallTime,
        seed: u64,
    ) -> Self {
        let mut words = words.into_iter();
        let _name = words.nth(usize::from(command.contains('|')));
        Self { command, bucket, now, seed, budget: Budget::default(), words }
    }

    /// The words that are left.
    pub(crate) fn left(&self) -> &[Bytes] {
        self.words.as_slice()
    }

    pub(crate) fn word(&mut self) -> Result<Bytes, Error> {
        self.words.next().ok_or(Error::SYNTAX)
    }

    pub(crate) fn integer(&mut self) -> Result<i64, Error> {
        integer(&self.word()?)
    }

    pub(crate) fn key(&mut self) -> Result<ObjectName, Error> {
        let key = Key::new(self.word()?)?;
        Ok(ObjectName { bucket: self.bucket.clone(), key })
    }

    /// The next word in lower case, and as the client sent it.
    pub(crate) fn option(&mut self) -> Option<(String, Bytes)> {
        let word = self.words.next()?;
        let option = str::from_utf8(&word).ok().filter(|text| text.len() <= OPTION_BYTES_MAX);
        Some((option.unwrap_or_default().to_ascii_lowercase(), word))
    }

    /// Consumes the next word if it is this option.
    pub(crate) fn take(&mut self, option: &str) -> bool {
        let is_next = |word: &Bytes| word.eq_ignore_ascii_case(option.as_bytes());
        self.left().first().is_some_and(is_next) && self.words.next().is_some()
    }

    pub(crate) fn rest(&mut self) -> Vec<Bytes> {
        self.words.by_ref().collect()
    }

    /// Reads all remaining words, a few at a time.
    pub(crate) fn repeat<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let (mut all, words) = (Vec::new(), self.left().len());
        while !self.left().is_empty() {
            let item = read(self)?;
            if all.is_empty() {
                // Growing to 120,000 keys would touch twice the memory, on the listener's thread.
                all.reserve_exact(words / (words - self.left().len()).max(1));
            }
            all.push(item);
        }
        Ok(all)
    }

    /// Checks that the remaining words come in pairs.
    pub(crate) fn expect_pairs(&self) -> Result<(), Error> {
        if self.left().len().is_multiple_of(2) { Ok(()) } else { Err(Error::arity(self.command)) }
    }

    /// Checks that at most this many words are left.
    pub(crate) fn expect_at_most(&self, count: usize) -> Result<(), Error> {
        if self.left().len() <= count { Ok(()) } else { Err(Error::SYNTAX) }
    }
}

pub(crate) fn integer(word: &[u8]) -> Result<i64, Error> {
    parse_integer(word).ok_or(Error::NOT_INTEGER)
}
