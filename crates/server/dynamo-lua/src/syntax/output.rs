//! The translated text, with checkpoints: calls at which Luau checks the budget.
//!
//! The parser reports the worst case of each operator as a [`Cost`]. When the sum since the last
//! call reaches [`UNCHECKED_COST_MAX`] on any path, `a + b` becomes `__checkpoint(a + b)`.

use super::lexer::Token;

/// The global that returns its argument. No script may use the name.
pub(crate) const CHECKPOINT: &str = "__checkpoint";

/// One unit is a millisecond or two, with the longest strings that a script can make in its time.
pub(super) type Cost = u32;

/// Reading, writing, comparing for equality or measuring a table: at worst a chain of colliding
/// keys, or a built-in as the metamethod.
pub(super) const TABLE_ACCESS: Cost = 4;

/// Ordering two strings, or copying one.
pub(super) const STRING_COPY: Cost = 4;

/// Converting a string to a number, or one call of a built-in.
pub(super) const STRING_SCAN: Cost = 8;

/// Allocating and hashing the result of a concatenation.
pub(super) const NEW_STRING: Cost = 16;

/// Keeps the worst run of operators below 100 ms, and checkpoints rare in ordinary scripts.
pub(super) const UNCHECKED_COST_MAX: Cost = 24;

pub(super) struct Output {
    pub(super) text: Vec<u8>,
    line: usize,
    /// The cost of the dearest path from a check of the budget to the end of `text`.
    pub(super) unchecked: Cost,
}

impl Output {
    pub(super) fn new() -> Self {
        Self { text: Vec::new(), line: 1, unchecked: 0 }
    }

    pub(super) fn push(&mut self, token: &Token<'_>) {
        self.start_of(token);
        self.text.extend_from_slice(&token.translation);
        self.text.push(b' ');
    }

    /// Moves to the line of the next token, and returns the offset that the token will have.
    pub(super) fn start_of(&mut self, token: &Token<'_>) -> usize {
        while self.line < token.line {
            self.text.push(b'\n');
            self.line += 1;
        }
        self.text.len()
    }

    /// Wraps the expression that begins at `start` in a checkpoint, if one is due. The expression
    /// must have exactly one value.
    pub(super) fn check_expression(&mut self, start: usize) {
        if self.unchecked >= UNCHECKED_COST_MAX {
            self.text.splice(start..start, CHECKPOINT.bytes().chain(*b"("));
            self.text.extend(b") ");
            self.unchecked = 0;
        }
    }

    /// Adds a checkpoint before the next statement, if one is due.
    pub(super) fn check_statement(&mut self) {
        if self.unchecked >= UNCHECKED_COST_MAX {
            self.text.extend(CHECKPOINT.bytes().chain(*b"(); "));
            self.unchecked = 0;
        }
    }

    /// Without the semicolon, a checkpoint at the statement's end would make a call of a `(` that
    /// begins the next statement.
    pub(super) fn end_statement(&mut self) {
        self.text.extend(b"; ");
    }

    /// Another path, with the cost `other`, joins this one.
    pub(super) fn join(&mut self, other: Cost) {
        self.unchecked = self.unchecked.max(other);
    }
}
