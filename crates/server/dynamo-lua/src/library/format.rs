//! `string.format`, as Lua 5.1 has it on the GNU C library.

use crate::call::{Call, Functions, Results};
use crate::number;
use crate::value::before_nul;

pub(super) const FUNCTIONS: Functions = &[("format", format)];

const FLAGS: &[u8] = b"-+ #0";

/// Lua copies a string of this length unchanged, unless the directive has a precision.
const LONG_STRING_BYTES: usize = 100;

fn format(call: &Call<'_>) -> Results {
    let template = call.string(1)?.as_bytes();
    let (mut rest, mut position) = (&template[..], 1);
    let mut output = Vec::new();
    while let Some(percent) = memchr::memchr(b'%', rest) {
        call.budget().append(&mut output, &rest[..percent])?;
        rest = &rest[percent + 1..];
        if let Some(after) = rest.strip_prefix(b"%") {
            output.push(b'%');
            rest = after;
            continue;
        }
        position += 1;
        if position > call.count() {
            return Err(call.bad_argument(position, "no value"));
        }
        let item = Directive::parse(call, &mut rest)?.apply(call, position)?;
        call.budget().append(&mut output, &item)?;
    }
    call.budget().append(&mut output, rest)?;
    call.returns_bytes(&output)
}

/// What follows a `%`, such as `-8.3f`.
struct Directive<'a> {
    flags: &'a [u8],
    width: usize,
    precision: Option<usize>,
    conversion: u8,
}

impl<'a> Directive<'a> {
    fn parse(call: &Call<'_>, rest: &mut &'a [u8]) -> mlua::Result<Self> {
        let count = rest.iter().take(FLAGS.len() + 1).take_while(|it| FLAGS.contains(it)).count();
        if count > FLAGS.len() {
            return Err(call.error("invalid format (repeated flags)"));
        }
        let flags = &rest[..count];
        *rest = &rest[count..];
        let width = two_digits(rest);
        let precision = rest.strip_prefix(b".").map(|after| {
            *rest = after;
            two_digits(rest)
        });
        let conversion = rest.split_off_first().copied().unwrap_or(0);
        if conversion.is_ascii_digit() {
            return Err(call.error("invalid format (width or precision too long)"));
        }
        Ok(Self { flags, width, precision, conversion })
    }

    fn apply(&self, call: &Call<'_>, position: usize) -> mlua::Result<Vec<u8>> {
        Ok(match self.conversion {
            b'c' => before_nul(&self.pad("", &[call.integer(position)? as u8], false)).to_vec(),
            b'd' | b'i' => {
                let integer = call.integer(position)?;
                self.integer(self.sign(integer < 0), integer.unsigned_abs().to_string())
            }
            b'o' | b'u' | b'x' | b'X' => {
                self.unsigned(number::truncate_unsigned(call.number(position)?))
            }
            b'e' | b'E' | b'f' | b'g' | b'G' => self.float(call.number(position)?),
            b'q' => quote(call, &call.string(position)?.as_bytes())?,
            b's' => self.string(&call.string(position)?.as_bytes()),
            0 => return Err(call.error("invalid option '%' to 'format'")),
            other => {
                let other = char::from(other);
                return Err(call.error(format_args!("invalid option '%{other}' to 'format'")));
            }
        })
    }

    fn unsigned(&self, value: u64) -> Vec<u8> {
        let is_marked = self.has(b'#') && value != 0;
        match self.conversion {
            b'o' if is_marked => self.integer("", format!("0{value:o}")),
            b'o' => self.integer("", format!("{value:o}")),
            b'x' => self.integer(if is_marked { "0x" } else { "" }, format!("{value:x}")),
            b'X' => self.integer(if is_marked { "0X" } else { "" }, format!("{value:X}")),
            _ => self.integer("", value.to_string()),
        }
    }

    fn integer(&self, prefix: &str, digits: String) -> Vec<u8> {
        let digits = match self.precision {
            Some(0) if digits == "0" => String::new(),
            Some(precision) => format!("{digits:0>precision$}"),
            None => digits,
        };
        self.pad(prefix, digits.as_bytes(), self.precision.is_none())
    }

    fn float(&self, value: f64) -> Vec<u8> {
        let precision = self.precision.unwrap_or(6);
        let mut digits = match self.conversion {
            b'e' | b'E' => number::scientific(value.abs(), precision),
            b'f' => number::fixed(value.abs(), precision),
            _ => number::general(value.abs(), precision, self.has(b'#')),
        };
        if self.has(b'#') && value.is_finite() && !digits.contains('.') {
            digits.insert(digits.find('e').unwrap_or(digits.len()), '.');
        }
        if self.conversion.is_ascii_uppercase() {
            digits.make_ascii_uppercase();
        }
        self.pad(self.sign(value.is_sign_negative()), digits.as_bytes(), value.is_finite())
    }

    fn string(&self, text: &[u8]) -> Vec<u8> {
        if self.precision.is_none() && text.len() >= LONG_STRING_BYTES {
            return text.to_vec();
        }
        let length = text.len().min(self.precision.unwrap_or(usize::MAX));
        self.pad("", before_nul(&text[..length]), false)
    }

    fn sign(&self, is_negative: bool) -> &'static str {
        match (is_negative, self.has(b'+'), self.has(b' ')) {
            (true, _, _) => "-",
            (false, true, _) => "+",
            (false, false, true) => " ",
            (false, false, false) => "",
        }
    }

    fn pad(&self, prefix: &str, body: &[u8], allows_zeros: bool) -> Vec<u8> {
        let (prefix, missing) =
            (prefix.as_bytes(), self.width.saturating_sub(prefix.len() + body.len()));
        if self.has(b'-') {
            [prefix, body, &b" ".repeat(missing)].concat()
        } else if self.has(b'0') && allows_zeros {
            [prefix, &b"0".repeat(missing), body].concat()
        } else {
            [&b" ".repeat(missing), prefix, body].concat()
        }
    }

    fn has(&self, flag: u8) -> bool {
        self.flags.contains(&flag)
    }
}

fn two_digits(rest: &mut &[u8]) -> usize {
    let count = rest.iter().take(2).take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, after) = rest.split_at(count);
    *rest = after;
    digits.iter().fold(0, |value, digit| value * 10 + usize::from(digit - b'0'))
}

fn quote(call: &Call<'_>, text: &[u8]) -> mlua::Result<Vec<u8>> {
    let mut output = vec![b'"'];
    for &byte in text {
        let escaped: &[u8] = match byte {
            b'"' | b'\\' | b'\n' => &[b'\\', byte],
            b'\r' => b"\\r",
            0 => b"\\000",
            _ => &[byte],
        };
        call.budget().append(&mut output, escaped)?;
    }
    output.push(b'"');
    Ok(output)
}
