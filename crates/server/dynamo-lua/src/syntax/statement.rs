//! The statements of Lua 5.1.

use std::mem;

use super::expression::Form;
use super::lexer::Kind;
use super::output::{STRING_SCAN, TABLE_ACCESS, UNCHECKED_COST_MAX};
use super::parser::{FunctionState, Parser};
use super::{Parsed, SyntaxError};
use crate::limits::{Limit, STORES_MAX};

impl Parser<'_> {
    pub(super) fn block(&mut self) -> Parsed {
        while !self.is_at_block_end() {
            let is_last = matches!(self.symbol(), b"return" | b"break");
            self.start();
            self.output.check_statement();
            self.nested(Self::statement)?;
            if !self.accept(";")? {
                self.output.end_statement();
            }
            if is_last {
                break;
            }
        }
        Ok(())
    }

    /// The parameters and the block of the function that begins on `line`.
    pub(super) fn function_body(&mut self, line: usize) -> Parsed {
        self.require("(")?;
        let has_varargs = self.symbol() != b")" && self.parameters()?;
        self.require(")")?;
        let outer = mem::replace(&mut self.function, FunctionState { has_varargs, breaks: None });
        // Luau enters a metamethod without an interrupt, so the first operator needs a checkpoint.
        let unchecked = mem::replace(&mut self.output.unchecked, UNCHECKED_COST_MAX - 1);
        self.nested(Self::block)?;
        self.function = outer;
        self.output.unchecked = unchecked;
        self.close("end", "function", line)
    }

    /// Returns whether the list ends with `...`.
    fn parameters(&mut self) -> Parsed<bool> {
        loop {
            if self.accept("...")? {
                return Ok(true);
            }
            if self.token.kind != Kind::Name {
                return Err(self.token.error("<name> or '...' expected"));
            }
            self.advance()?;
            if !self.accept(",")? {
                return Ok(false);
            }
        }
    }

    fn is_at_block_end(&self) -> bool {
        self.token.kind == Kind::End
            || matches!(self.symbol(), b"else" | b"elseif" | b"end" | b"until")
    }

    fn statement(&mut self) -> Parsed {
        let line = self.token.line;
        let rest: fn(&mut Self, usize) -> Parsed = match self.symbol() {
            b"if" => Self::if_statement,
            b"while" => Self::while_statement,
            b"do" => Self::do_statement,
            b"for" => Self::for_statement,
            b"repeat" => Self::repeat_statement,
            b"function" => Self::function_statement,
            b"local" => Self::local_statement,
            b"return" => Self::return_statement,
            b"break" => Self::break_statement,
            _ => return self.call_or_assignment(),
        };
        self.advance()?;
        rest(self, line)
    }

    fn if_statement(&mut self, line: usize) -> Parsed {
        let mut dearest_branch = 0;
        loop {
            self.expression()?;
            self.require("then")?;
            let after_condition = self.output.unchecked;
            self.block()?;
            dearest_branch = dearest_branch.max(self.output.unchecked);
            self.output.unchecked = after_condition;
            if !self.accept("elseif")? {
                break;
            }
            self.descend()?;
        }
        if self.accept("else")? {
            self.block()?;
        }
        self.output.join(dearest_branch);
        self.close("end", "if", line)
    }

    fn while_statement(&mut self, line: usize) -> Parsed {
        self.expression()?;
        self.require("do")?;
        self.loop_body()?;
        self.close("end", "while", line)
    }

    fn do_statement(&mut self, line: usize) -> Parsed {
        self.block()?;
        self.close("end", "do", line)
    }

    fn for_statement(&mut self, line: usize) -> Parsed {
        self.name()?;
        if self.accept("=")? {
            self.loop_bound()?;
            self.require(",")?;
            self.loop_bound()?;
            if self.accept(",")? {
                self.loop_bound()?;
            }
        } else if matches!(self.symbol(), b"," | b"in") {
            while self.accept(",")? {
                self.name()?;
            }
            self.require("in")?;
            self.expressions()?;
            self.output.unchecked += STRING_SCAN;
        } else {
            return Err(self.token.error("'=' or 'in' expected"));
        }
        self.require("do")?;
        self.loop_body()?;
        self.close("end", "for", line)
    }

    fn loop_bound(&mut self) -> Parsed {
        let bound = self.expression()?;
        self.output.unchecked += bound.conversion_cost();
        Ok(())
    }

    fn repeat_statement(&mut self, line: usize) -> Parsed {
        self.loop_body()?;
        let after_body = self.output.unchecked;
        self.close("until", "repeat", line)?;
        self.expression()?;
        self.output.join(after_body);
        Ok(())
    }

    fn loop_body(&mut self) -> Parsed {
        // A loop may also end before its first round.
        let outer = self.function.breaks.replace(self.output.unchecked);
        self.block()?;
        let breaks = mem::replace(&mut self.function.breaks, outer);
        self.output.join(breaks.unwrap_or_default());
        Ok(())
    }

    fn function_statement(&mut self, line: usize) -> Parsed {
        self.name()?;
        let mut is_method = false;
        while !is_method && matches!(self.symbol(), b"." | b":") {
            is_method = self.symbol() == b":";
            self.advance()?;
            self.name()?;
            self.extend_chain()?;
            self.output.unchecked += TABLE_ACCESS;
        }
        self.function_body(line)
    }

    fn local_statement(&mut self, _: usize) -> Parsed {
        if self.accept("function")? {
            self.name()?;
            return self.function_body(self.token.line);
        }
        self.name()?;
        while self.accept(",")? {
            self.name()?;
        }
        if self.accept("=")? {
            self.expressions()?;
        }
        Ok(())
    }

    fn return_statement(&mut self, _: usize) -> Parsed {
        if self.is_at_block_end() || self.symbol() == b";" { Ok(()) } else { self.expressions() }
    }

    fn break_statement(&mut self, _: usize) -> Parsed {
        let breaks = self.function.breaks.ok_or_else(|| self.token.error("no loop to break"))?;
        self.function.breaks = Some(breaks.max(self.output.unchecked));
        Ok(())
    }

    fn call_or_assignment(&mut self) -> Parsed {
        let mut target = self.suffixed()?;
        if target == Form::Call {
            return Ok(());
        }
        let mut stores = 0;
        loop {
            match target {
                Form::Name => {}
                Form::Field => stores += 1,
                Form::Call | Form::Number | Form::Other => {
                    return Err(self.token.error("syntax error"));
                }
            }
            if !self.accept(",")? {
                break;
            }
            self.descend()?;
            target = self.suffixed()?;
        }
        if stores > STORES_MAX {
            return Err(SyntaxError::Exceeds(Limit::Stores));
        }
        self.require("=")?;
        self.expressions()?;
        self.output.unchecked += stores * TABLE_ACCESS;
        Ok(())
    }
}
