//! The parser's state: the current token, the depth of the syntax tree, and the output.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::mem;

use super::lexer::{Kind, Lexer, Token};
use super::output::{CHECKPOINT, Cost, Output};
use super::{Parsed, SyntaxError};
use crate::limits::{CODE_DEPTH_MAX, Limit, WORDS_MAX};

/// Copies each token to the output as it accepts the token. It builds no tree.
pub(super) struct Parser<'a> {
    lexer: Lexer<'a>,
    pub(super) token: Token<'a>,
    pub(super) previous_line: usize,
    pub(super) output: Output,
    pub(super) function: FunctionState,
    /// The names, strings and numbers so far.
    words: BTreeSet<Cow<'a, [u8]>>,
    /// The depth of the node being parsed, as far as it is known yet.
    depth: usize,
    /// The depth of the deepest node below it.
    deepest: usize,
}

pub(super) struct FunctionState {
    pub(super) has_varargs: bool,
    /// Within a loop, the unchecked cost of the dearest `break` so far.
    pub(super) breaks: Option<Cost>,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a [u8]) -> Parsed<Self> {
        let mut lexer = Lexer::new(text);
        let token = lexer.token()?;
        let function = FunctionState { has_varargs: true, breaks: None };
        let (output, words) = (Output::new(), BTreeSet::new());
        Ok(Self { lexer, token, previous_line: 1, output, function, words, depth: 0, deepest: 0 })
    }

    pub(super) fn finish(self) -> Parsed<Vec<u8>> {
        if self.token.kind != Kind::End {
            return Err(self.token.error("'<eof>' expected"));
        }
        Ok(self.output.text)
    }

    /// The current token if it is a keyword or an operator, else nothing.
    pub(super) fn symbol(&self) -> &'a [u8] {
        if self.token.kind == Kind::Symbol { self.token.text } else { b"" }
    }

    pub(super) fn is_followed_by(&self, symbol: &str) -> Parsed<bool> {
        Ok(self.lexer.clone().token()?.text == symbol.as_bytes())
    }

    /// The offset in the output at which the current token will begin.
    pub(super) fn start(&mut self) -> usize {
        self.output.start_of(&self.token)
    }

    pub(super) fn advance(&mut self) -> Parsed {
        if self.token.text == CHECKPOINT.as_bytes() {
            return Err(self.token.error("reserved name"));
        }
        self.output.push(&self.token);
        self.previous_line = self.token.line;
        let token = mem::replace(&mut self.token, self.lexer.token()?);
        if token.kind != Kind::Symbol {
            self.words.insert(token.translation);
        }
        if self.words.len() > WORDS_MAX { Err(SyntaxError::Exceeds(Limit::Words)) } else { Ok(()) }
    }

    pub(super) fn accept(&mut self, symbol: &str) -> Parsed<bool> {
        let is_there = self.symbol() == symbol.as_bytes();
        if is_there {
            self.advance()?;
        }
        Ok(is_there)
    }

    pub(super) fn require(&mut self, symbol: &str) -> Parsed {
        if self.accept(symbol)? {
            return Ok(());
        }
        Err(self.token.error(&format!("'{symbol}' expected")))
    }

    /// Requires the symbol that closes the `opening` on `line`.
    pub(super) fn close(&mut self, symbol: &str, opening: &str, line: usize) -> Parsed {
        if line == self.token.line || self.symbol() == symbol.as_bytes() {
            return self.require(symbol);
        }
        Err(self.token.error(&format!("'{symbol}' expected (to close '{opening}' at line {line})")))
    }

    pub(super) fn name(&mut self) -> Parsed {
        if self.token.kind != Kind::Name {
            return Err(self.token.error("'<name>' expected"));
        }
        self.advance()
    }

    /// Parses a child of the current node.
    pub(super) fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let (depth, deepest) = (self.depth, self.deepest);
        self.deepest = depth;
        self.descend()?;
        let parsed = parse(self)?;
        self.depth = depth;
        self.deepest = self.deepest.max(deepest);
        Ok(parsed)
    }

    /// Makes the rest of the current node one level deeper, as `elseif` does.
    pub(super) fn descend(&mut self) -> Parsed {
        self.depth += 1;
        self.deepest = self.deepest.max(self.depth);
        self.check_depth()
    }

    /// Makes the parsed part of the current node one level deeper, as the `+ c` of `a + b + c` does.
    pub(super) fn extend_chain(&mut self) -> Parsed {
        self.deepest += 1;
        self.check_depth()
    }

    fn check_depth(&self) -> Parsed {
        if self.deepest > CODE_DEPTH_MAX {
            return Err(SyntaxError::Exceeds(Limit::TextDepth));
        }
        Ok(())
    }
}
