//! Matches the patterns of Lua 5.1 by backtracking.
//!
//! Luau's matcher cannot be interrupted within a repetition, whose time is the product of the
//! lengths of the subject and of a set.

use std::ops::Range;

use mlua::{MultiValue, Value as LuaValue};

use crate::call::Call;
use crate::limits::{CODE_DEPTH_MAX, Limit};
use crate::value::before_nul;

/// As in Lua 5.1.
const CAPTURES_MAX: usize = 32;

/// The end of a match in the subject, if there is a match.
type Matched = mlua::Result<Option<usize>>;

pub(super) struct Matcher<'a> {
    call: &'a Call<'a>,
    subject: &'a [u8],
    captures: Vec<Capture>,
    depth: usize,
}

#[derive(Clone, Copy)]
enum Capture {
    Open(usize),
    Closed(usize, usize),
    /// The capture `()`.
    Position(usize),
}

/// Splits off a leading `^`. A pattern ends at its first NUL.
pub(super) fn split_anchor(pattern: &[u8]) -> (bool, &[u8]) {
    let pattern = before_nul(pattern);
    pattern.strip_prefix(b"^").map_or((false, pattern), |rest| (true, rest))
}

impl<'a> Matcher<'a> {
    pub(super) fn new(call: &'a Call<'a>, subject: &'a [u8]) -> Self {
        Self { call, subject, captures: Vec::new(), depth: 0 }
    }

    /// The first match that begins at `from`, or later unless the pattern is anchored.
    pub(super) fn find(
        &mut self,
        pattern: &[u8],
        from: usize,
        is_anchored: bool,
    ) -> mlua::Result<Option<Range<usize>>> {
        for start in from..=self.subject.len() {
            self.captures.clear();
            if let Some(end) = self.attempt(start, pattern)? {
                return Ok(Some(start..end));
            }
            if is_anchored {
                break;
            }
        }
        Ok(None)
    }

    pub(super) fn has_captures(&self) -> bool {
        !self.captures.is_empty()
    }

    /// The captures of the last match, or the whole match if the pattern has none.
    pub(super) fn captures(&self, whole: &Range<usize>) -> mlua::Result<MultiValue> {
        (0..self.captures.len().max(1)).map(|index| self.capture(index, whole)).collect()
    }

    pub(super) fn capture(&self, index: usize, whole: &Range<usize>) -> mlua::Result<LuaValue> {
        let range = match self.captures.get(index) {
            None if index == 0 => whole.clone(),
            None => return Err(self.call.error("invalid capture index")),
            Some(Capture::Open(_)) => return Err(self.call.error("unfinished capture")),
            Some(Capture::Position(at)) => return Ok(LuaValue::Number((at + 1) as f64)),
            Some(Capture::Closed(start, end)) => *start..*end,
        };
        self.call.budget().spend(range.len())?;
        self.call.lua.create_string(&self.subject[range]).map(LuaValue::String)
    }

    fn attempt(&mut self, at: usize, pattern: &[u8]) -> Matched {
        if self.depth > CODE_DEPTH_MAX {
            return Err(self.call.budget().refuse(Limit::PatternDepth));
        }
        self.depth += 1;
        let end = self.items(at, pattern);
        self.depth -= 1;
        end
    }

    /// Matches item by item, and recurses only where the match may have to backtrack.
    fn items(&mut self, mut at: usize, mut pattern: &[u8]) -> Matched {
        loop {
            self.call.budget().spend(1)?;
            let (next, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), at, rest),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest),
                [b')', rest @ ..] => return self.close(at, rest),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(self.call.error("unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.frontier(at, rest)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repeated(at, *digit)?, rest),
                _ => match self.split_class(pattern)? {
                    (class, [b'*', rest @ ..]) => return self.longest(at, class, 0, rest),
                    (class, [b'+', rest @ ..]) => return self.longest(at, class, 1, rest),
                    (class, [b'-', rest @ ..]) => return self.shortest(at, class, rest),
                    (class, [b'?', rest @ ..]) => {
                        if self.is_at(at, class)?
                            && let Some(end) = self.attempt(at + 1, rest)?
                        {
                            return Ok(Some(end));
                        }
                        (Some(at), rest)
                    }
                    (class, rest) => (self.is_at(at, class)?.then_some(at + 1), rest),
                },
            };
            let Some(next) = next else { return Ok(None) };
            (at, pattern) = (next, rest);
        }
    }

    fn open(&mut self, capture: Capture, at: usize, rest: &[u8]) -> Matched {
        if self.captures.len() == CAPTURES_MAX {
            return Err(self.call.error("too many captures"));
        }
        self.captures.push(capture);
        let end = self.attempt(at, rest)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, rest: &[u8]) -> Matched {
        let open = self.captures.iter().enumerate().rev().find_map(|(index, it)| match it {
            Capture::Open(start) => Some((index, *start)),
            Capture::Closed(..) | Capture::Position(_) => None,
        });
        let (index, start) = open.ok_or_else(|| self.call.error("invalid pattern capture"))?;
        self.captures[index] = Capture::Closed(start, at);
        let end = self.attempt(at, rest)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    fn balanced(&self, at: usize, open: u8, close: u8) -> Matched {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1_usize;
        for (index, &byte) in self.subject.iter().enumerate().skip(at + 1) {
            self.call.budget().spend(1)?;
            if byte == close {
                unclosed -= 1;
                if unclosed == 0 {
                    return Ok(Some(index + 1));
                }
            } else if byte == open {
                unclosed += 1;
            }
        }
        Ok(None)
    }

    fn frontier<'p>(
        &self,
        at: usize,
        pattern: &'p [u8],
    ) -> mlua::Result<(Option<usize>, &'p [u8])> {
        if !pattern.starts_with(b"[") {
            return Err(self.call.error("missing '[' after '%f' in pattern"));
        }
        let (set, rest) = self.split_class(pattern)?;
        let before = at.checked_sub(1).map_or(0, |before| self.subject[before]);
        let here = self.subject.get(at).copied().unwrap_or(0);
        Ok(((!self.holds(set, before)? && self.holds(set, here)?).then_some(at), rest))
    }

    /// Matches the text of an earlier capture again.
    fn repeated(&self, at: usize, digit: u8) -> Matched {
        let index = usize::from(digit).checked_sub(usize::from(b'1'));
        match index.and_then(|index| self.captures.get(index)) {
            None | Some(Capture::Open(_)) => Err(self.call.error("invalid capture index")),
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Closed(start, end)) => {
                let text = &self.subject[*start..*end];
                self.call.budget().spend(text.len())?;
                Ok(self.subject[at..].starts_with(text).then_some(at + text.len()))
            }
        }
    }

    fn longest(&mut self, at: usize, class: &[u8], least: usize, rest: &[u8]) -> Matched {
        let mut last = at;
        while self.is_at(last, class)? {
            last += 1;
        }
        for next in (at + least..=last).rev() {
            if let Some(end) = self.attempt(next, rest)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, class: &[u8], rest: &[u8]) -> Matched {
        loop {
            let end = self.attempt(at, rest)?;
            if end.is_some() || !self.is_at(at, class)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    /// Splits off what matches one byte: a character, a class such as `%d`, or a set.
    fn split_class<'p>(&self, pattern: &'p [u8]) -> mlua::Result<(&'p [u8], &'p [u8])> {
        let mut end = match pattern {
            [b'%'] => return Err(self.call.error("malformed pattern (ends with '%')")),
            [b'%', ..] => return Ok(pattern.split_at(2)),
            [b'[', b'^', ..] => 2,
            [b'[', ..] => 1,
            _ => return Ok(pattern.split_at(1)),
        };
        // The first member of a set may be `]`.
        while let Some(&member) = pattern.get(end) {
            self.call.budget().spend(1)?;
            end += if member == b'%' { 2 } else { 1 };
            if pattern.get(end) == Some(&b']') {
                return Ok(pattern.split_at(end + 1));
            }
        }
        Err(self.call.error("malformed pattern (missing ']')"))
    }

    fn is_at(&self, at: usize, class: &[u8]) -> mlua::Result<bool> {
        self.subject.get(at).map_or(Ok(false), |byte| self.holds(class, *byte))
    }

    fn holds(&self, class: &[u8], byte: u8) -> mlua::Result<bool> {
        self.call.budget().spend(class.len())?;
        Ok(match class {
            [b'.'] => true,
            [b'%', letter] => is_in_class(*letter, byte),
            [b'[', b'^', members @ .., b']'] => !is_in_set(members, byte),
            [b'[', members @ .., b']'] => is_in_set(members, byte),
            _ => class[0] == byte,
        })
    }
}

fn is_in_set(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match members {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_in_class(*letter, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
        members = rest;
    }
}

fn is_in_class(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_member != letter.is_ascii_uppercase()
}
