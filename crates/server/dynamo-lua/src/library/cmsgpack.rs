//! The library `cmsgpack`: MessagePack without the types `bin` and `ext`.

mod pack;
mod unpack;

use crate::call::Functions;

pub(super) const FUNCTIONS: Functions = &[
    ("pack", pack::pack),
    ("unpack", |call| unpack::unpack(call, 0, 0)),
    ("unpack_one", |call| unpack::unpack(call, 1, call.integer_or(2, 0)?)),
    ("unpack_limit", |call| unpack::unpack(call, call.integer(2)?, call.integer_or(3, 0)?)),
];
