//! Translates Lua 5.1 into text that Luau can safely compile and run.
//!
//! Luau's compiler never sees a client's text, for three reasons:
//!
//! - It accepts more than Lua 5.1, reads some escapes differently, and obeys comments such as
//!   `--!optimize 2`.
//! - It recurses over the syntax tree, and its parser does not bound the depth of that tree.
//! - Luau interrupts no run of operators, and one operator on a long string takes milliseconds.
//!
//! The translation keeps every token on its line.

mod expression;
mod lexer;
mod output;
mod parser;
mod statement;

pub(crate) use output::CHECKPOINT;

use crate::limits::Limit;

#[derive(Debug)]
pub(crate) enum SyntaxError {
    /// Lua 5.1's message, beginning with the number of the line.
    Invalid(String),
    Exceeds(Limit),
}

type Parsed<T = ()> = Result<T, SyntaxError>;

pub(crate) fn translate(text: &[u8]) -> Parsed<Vec<u8>> {
    let mut parser = parser::Parser::new(text)?;
    parser.block()?;
    parser.finish()
}
