//! The macros that turn the tables of `layouts.rs` into encoders and decoders.
//!
//! A row lists fields as `name: Codec`. Its archive is the tuple of their flat values, and rkyv
//! archives tuples of up to 13. A row that forgets a field, or a table that forgets a variant, does
//! not compile.

/// Implements `Message` for an enumeration, from rows of `kind "name in errors" => Variant`.
///
/// The encoder takes the first row that matches, so a variant can get a second kind by a row with
/// an `if` above its released one. The arms after `else` encode the variants without a row.
macro_rules! messages {
    (
        $type:ident {$(
            $kind:literal $name:literal => $variant:ident
            $(($only:ident: $only_codec:ty))?
            $({ $($field:ident: $codec:ty),* $(,)? })?
            $(if $condition:expr)?,
        )*}
        $(else |$head:ident| { $($other:pat => $encode:expr,)* })?
    ) => {
        impl Message for $type {
            fn encode(&self, head: Head) -> Bytes {
                match self {
                    $(Self::$variant $(($only))? $({ $($field),* })? $(if $condition)? => {
                        archive::write(head, $kind, &(
                            $(<$only_codec>::write($only),)?
                            $($(<$codec>::write($field),)*)?
                        ))
                    })*
                    $($($other => {
                        let $head = head;
                        $encode
                    })*)?
                }
            }

            fn decode(kind: u8, body: &[u8], frame: &Bytes) -> Read<Self> {
                match kind {
                    $($kind => {
                        type Flat = (
                            $(<$only_codec as Codec>::Flat,)?
                            $($(<$codec as Codec>::Flat,)*)?
                        );
                        let archived = archive::read::<Flat>($name, body)?;
                        read_fields! { archived, Field::body($name, frame) =>
                            $($only: $only_codec,)? $($($field: $codec,)*)?
                        }
                        Ok(Self::$variant $(($only))? $({ $($field),* })?)
                    })*
                    _ => Err(DecodeError::UnknownKind { kind }),
                }
            }
        }
    };
}

/// Makes each structure its own codec. A field in `[brackets]` after a row is newer than the row:
/// it does not travel, and is read as its default.
macro_rules! structures {
    ($($type:ident { $($field:ident: $codec:ty),* $(,)? } $([$newer:ident])*)*) => {$(
        codec! {
            $type for Self { $($field: $codec,)* }
            Self { $($field,)* $($newer: _,)* } => Self { $($field,)* $($newer: <_>::default(),)* }
        }
    )*};
}

/// Declares codecs for tuples, or for single values, whose fields have their own names in errors.
macro_rules! tuples {
    ($($name:ident($($field:ident: $codec:ty),*))*) => {$(
        pub(super) struct $name;

        codec! {
            $name for ($(<$codec as Codec>::Value),*) { $($field: $codec,)* }
            ($($field),*) => ($($field),*)
        }
    )*};
}

/// Implements `Codec` for a value that `$parts` splits into fields, and `$whole` builds from them.
macro_rules! codec {
    ($name:ident for $value:ty { $($field:ident: $codec:ty,)* } $parts:pat => $whole:expr) => {
        #[allow(unused_parens, reason = "a single value is written like a tuple")]
        impl Codec for $name {
            type Value = $value;
            type Flat = ($(<$codec as Codec>::Flat,)*);

            #[inline]
            fn write($parts: &Self::Value) -> Self::Flat {
                ($(<$codec>::write($field),)*)
            }

            #[inline]
            fn read(archived: &Archived<Self::Flat>, outer: Field<'_>) -> Read<Self::Value> {
                read_fields! { archived, outer => $($field: $codec,)* }
                Ok($whole)
            }
        }
    };
}

/// Reads each field of an archived tuple into a variable of its name, or returns the first error.
macro_rules! read_fields {
    ($archived:expr, $outer:expr => $($field:ident: $codec:ty,)*) => {
        let ($($field,)*) = $archived.unpack();
        $(let $field = <$codec>::read($field, $outer.named(stringify!($field)))?;)*
    };
}

pub(super) use {codec, messages, read_fields, structures, tuples};

/// A worked example: a put was released with a `value`, and gains a `priority`. Only a
/// `#[non_exhaustive]` type may grow in this way.
#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rkyv::Archived;

    use crate::DecodeError;
    use crate::encoding::archive::{self, Unpack};
    use crate::encoding::codec::{Codec, Field, Read};
    use crate::encoding::frame::{Head, Message};

    #[derive(Debug, PartialEq)]
    struct Put {
        value: u8,
        priority: u8,
    }

    #[derive(Debug, PartialEq)]
    enum Request {
        Put(Put),
    }

    messages! {
        Request {
            2 "put with priority" => Put(put: WithPriority) if put.priority != 0,
            1 "put" => Put(put: Put),
        }
    }

    structures! { Put { value: u8 } [priority] }

    struct WithPriority;

    codec! {
        WithPriority for Put { released: Put, priority: u8, }
        released @ Put { priority, .. } => Put { priority, ..released }
    }

    #[test]
    fn only_a_put_that_uses_a_new_field_gets_the_new_kind() {
        for (priority, kind, body) in [(0, 1, &[7][..]), (5, 2, &[7, 5])] {
            let request = Request::Put(Put { value: 7, priority });
            let frame = request.encode(Head::new(0));
            assert_eq!((frame[0], &frame[9..]), (kind, body));
            assert_eq!(Request::decode(kind, &frame[9..], &frame), Ok(request));
        }
    }
}
