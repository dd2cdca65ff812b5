//! The codecs of updates. Commands and outcomes travel in the canonical bytes of `dynamo-datatypes`.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_datatypes::{Command, DecodeError, Kind, Outcome};
use dynamo_types::cursor::Cursor;
use dynamo_types::{Key, ObjectName, RequestId};
use rkyv::Archived;

use super::archive::Unpack;
use super::codec::{Codec, Field, Read};
use super::tables::{codec, read_fields, structures};
use crate::client::{COMMANDS_MAX, ListedKey, Options, Receipt, Update, Updated};

structures! {
    Update {
        name: ObjectName,
        commands: Vec<Command>,
        request: RequestId,
        retry: bool,
        atomic: bool,
        options: Options,
    }
    Updated { outcomes: Vec<Outcome>, receipt: Option<Receipt>, is_repeat: bool }
    ListedKey { key: Key, kind: Option<Kind> }
}

macro_rules! canonical_lists {
    ($($type:ident),*) => {$(
        impl Codec for Vec<$type> {
            type Value = Self;
            type Flat = Bytes;

            fn write(list: &Self) -> Self::Flat {
                $type::encode_all(list)
            }

            fn read(bytes: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
                // One element is far larger in memory than its bytes, so look at the count first.
                let count = Cursor::<DecodeError>::new(bytes).varint();
                let count = count.map_err(|why| field.broken(&why))?;
                field.check_length(usize::try_from(count).unwrap_or(usize::MAX), COMMANDS_MAX)?;
                $type::decode_all(&field.slice(bytes)).map_err(|why| field.broken(&why))
            }
        }
    )*};
}

canonical_lists!(Command, Outcome);
