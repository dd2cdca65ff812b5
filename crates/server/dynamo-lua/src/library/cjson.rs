//! The library `cjson`. Its strings are bytes, so neither direction checks UTF-8.

mod decode;
mod encode;
mod settings;
mod tokens;

pub(crate) use settings::Settings;

use crate::call::{Call, Functions};

pub(super) const FUNCTIONS: Functions = &[
    ("encode", encode::encode),
    ("decode", decode::decode),
    ("encode_sparse_array", settings::encode_sparse_array),
    ("encode_max_depth", settings::encode_max_depth),
    ("decode_max_depth", settings::decode_max_depth),
    ("encode_number_precision", settings::encode_number_precision),
    ("encode_keep_buffer", settings::encode_keep_buffer),
    ("encode_invalid_numbers", settings::encode_invalid_numbers),
    ("decode_invalid_numbers", settings::decode_invalid_numbers),
];

fn require_one_argument(call: &Call<'_>) -> mlua::Result<()> {
    if call.count() == 1 { Ok(()) } else { Err(call.bad_argument(1, "expected 1 argument")) }
}
