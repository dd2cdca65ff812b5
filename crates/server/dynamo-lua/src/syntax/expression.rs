//! The expressions of Lua 5.1.

use super::Parsed;
use super::lexer::Kind;
use super::output::{Cost, NEW_STRING, STRING_COPY, STRING_SCAN, TABLE_ACCESS};
use super::parser::Parser;

/// How tightly the operators of Lua 5.1 bind.
const CONCATENATION: u8 = 5;
const UNARY: u8 = 8;

/// What the parser knows of an expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Name,
    Field,
    Call,
    /// A numeral, or the result of arithmetic.
    Number,
    Other,
}

impl Form {
    /// The cost of using the expression as a number.
    pub(super) fn conversion_cost(self) -> Cost {
        match self {
            Self::Number => 1,
            Self::Name | Self::Field | Self::Call | Self::Other => STRING_SCAN,
        }
    }
}

impl Parser<'_> {
    pub(super) fn expressions(&mut self) -> Parsed {
        self.expression()?;
        while self.accept(",")? {
            self.expression()?;
        }
        Ok(())
    }

    pub(super) fn expression(&mut self) -> Parsed<Form> {
        self.operand(0)
    }

    /// A name or a parenthesis, with its fields and calls. The caller accounts for a final field,
    /// which may be the target of an assignment.
    pub(super) fn suffixed(&mut self) -> Parsed<Form> {
        let start = self.start();
        let mut form = self.primary()?;
        loop {
            let symbol = self.symbol();
            let is_suffix = matches!(symbol, b"." | b"[" | b":" | b"(" | b"{");
            if !is_suffix && self.token.kind != Kind::String {
                return Ok(form);
            }
            if form == Form::Field {
                self.operation(start, TABLE_ACCESS);
            }
            self.extend_chain()?;
            form = if self.accept(".")? {
                self.name()?;
                Form::Field
            } else if self.accept("[")? {
                self.expression()?;
                self.require("]")?;
                Form::Field
            } else {
                self.call()?;
                Form::Call
            };
        }
    }

    /// An expression whose operators bind more tightly than `limit`.
    fn operand(&mut self, limit: u8) -> Parsed<Form> {
        self.nested(|parser| parser.operators(limit))
    }

    fn operators(&mut self, limit: u8) -> Parsed<Form> {
        let start = self.start();
        let mut left = self.unary(start)?;
        while let Some((left_binding, right_binding)) = bindings(self.symbol())
            && left_binding > limit
        {
            let (operator, after_left) = (self.symbol(), self.output.unchecked);
            self.advance()?;
            self.extend_chain()?;
            let right = self.operand(right_binding)?;
            let (form, cost) = match operator {
                b"and" | b"or" => {
                    // The right operand may be skipped, and its checkpoints with it.
                    self.output.join(after_left);
                    (Form::Other, 0)
                }
                b"==" | b"~=" => (Form::Other, TABLE_ACCESS),
                b"<" | b"<=" | b">" | b">=" => (Form::Other, STRING_COPY),
                // Luau joins a whole chain at once, so only its first `..` makes a string.
                b".." if limit == CONCATENATION - 1 => (Form::Other, STRING_COPY),
                b".." => (Form::Other, NEW_STRING),
                _ => (Form::Number, left.conversion_cost() + right.conversion_cost()),
            };
            self.operation(start, cost);
            left = form;
        }
        Ok(left)
    }

    fn unary(&mut self, start: usize) -> Parsed<Form> {
        let operator = self.symbol();
        if !matches!(operator, b"not" | b"-" | b"#") {
            return self.simple(start);
        }
        self.advance()?;
        let operand = self.operand(UNARY)?;
        let (form, cost) = match operator {
            b"-" => (Form::Number, operand.conversion_cost()),
            b"#" => (Form::Other, TABLE_ACCESS),
            _ => (Form::Other, 0),
        };
        self.operation(start, cost);
        Ok(form)
    }

    fn simple(&mut self, start: usize) -> Parsed<Form> {
        match (self.token.kind, self.symbol()) {
            (Kind::Number, _) => return self.advance().map(|()| Form::Number),
            (Kind::String, _) | (_, b"nil" | b"true" | b"false") => self.advance()?,
            (_, b"...") if self.function.has_varargs => self.advance()?,
            (_, b"...") => {
                return Err(self.token.error("cannot use '...' outside a vararg function"));
            }
            (_, b"{") => {
                self.table()?;
                self.operation(start, TABLE_ACCESS);
            }
            (_, b"function") => {
                self.advance()?;
                self.function_body(self.token.line)?;
            }
            _ => {
                let form = self.suffixed()?;
                if form == Form::Field {
                    self.operation(start, TABLE_ACCESS);
                }
                return Ok(form);
            }
        }
        Ok(Form::Other)
    }

    fn primary(&mut self) -> Parsed<Form> {
        let line = self.token.line;
        if self.token.kind == Kind::Name {
            return self.advance().map(|()| Form::Name);
        }
        if !self.accept("(")? {
            return Err(self.token.error("unexpected symbol"));
        }
        let inner = self.expression()?;
        self.close(")", "(", line)?;
        Ok(if inner == Form::Number { Form::Number } else { Form::Other })
    }

    fn call(&mut self) -> Parsed {
        if self.accept(":")? {
            self.name()?;
        }
        let line = self.token.line;
        match (self.token.kind, self.symbol()) {
            (Kind::String, _) => self.advance()?,
            (_, b"{") => self.table()?,
            (_, b"(") if line != self.previous_line => {
                return Err(self.token.error("ambiguous syntax (function call x new statement)"));
            }
            (_, b"(") => {
                self.advance()?;
                if self.symbol() != b")" {
                    self.expressions()?;
                }
                self.close(")", "(", line)?;
            }
            _ => return Err(self.token.error("function arguments expected")),
        }
        // Luau interrupts before a call, but not after a built-in has done its work.
        self.output.unchecked = STRING_SCAN;
        Ok(())
    }

    fn table(&mut self) -> Parsed {
        let line = self.token.line;
        self.require("{")?;
        while self.symbol() != b"}" {
            if self.accept("[")? {
                self.expression()?;
                self.require("]")?;
                self.field_value()?;
            } else if self.token.kind == Kind::Name && self.is_followed_by("=")? {
                self.advance()?;
                self.field_value()?;
            } else {
                self.expression()?;
            }
            if !self.accept(",")? && !self.accept(";")? {
                break;
            }
        }
        self.close("}", "{", line)
    }

    fn field_value(&mut self) -> Parsed {
        self.require("=")?;
        let start = self.start();
        self.expression()?;
        self.operation(start, 1);
        Ok(())
    }

    /// Accounts for the operation whose expression begins at `start` and ends here.
    fn operation(&mut self, start: usize, cost: Cost) {
        self.output.unchecked += cost;
        self.output.check_expression(start);
    }
}

/// How tightly a binary operator binds its left and its right operand.
fn bindings(operator: &[u8]) -> Option<(u8, u8)> {
    Some(match operator {
        b"or" => (1, 1),
        b"and" => (2, 2),
        b"<" | b"<=" | b">" | b">=" | b"==" | b"~=" => (3, 3),
        b".." => (CONCATENATION, CONCATENATION - 1),
        b"+" | b"-" => (6, 6),
        b"*" | b"/" | b"%" => (7, 7),
        b"^" => (10, 9),
        _ => return None,
    })
}
