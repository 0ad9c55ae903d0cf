//! [`Codec`] for primitives and containers, and the macros that define the layout of structs and
//! enums.
//!
//! A layout lists every field with its type, and every variant with its number, in the order of
//! encoding. Released layouts never change: later versions append fields and variants, marked with
//! their first version in brackets. A field that is missing from its layout, or has another type
//! there, is a compile error.
//!
//! At an older version, a newer field is read as its type's `Default`, and encoding any other value
//! fails. A field with `= VALUE` is instead left out there, and read as that value, which may refer
//! to earlier fields. Only messages may have such a field, because it is lost.
//!
//! ```text
//! structs! { Server { name: String, weight: u16, [2] zone: String } }
//! enums! { Change { 0 => Up, 1 => Moved(to: NodeId), [2] 2 => Split { at: u32 } } }
//! ```

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The binary encoding of a type, in every record version.
pub trait Codec: Sized {
    /// Appends the value at the version of `out`.
    fn write(&self, out: &mut Encoder);

    /// Reads one value at the version of `from`.
    ///
    /// # Errors
    /// The bytes are not a valid value.
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError>;

    /// Appends the items without their count.
    fn write_many(items: &[Self], out: &mut Encoder) {
        items.iter().for_each(|item| item.write(out));
    }

    /// Reads `many` items.
    ///
    /// # Errors
    /// As for [`Codec::read`].
    fn read_many(from: &mut Decoder<'_>, many: usize) -> Result<Vec<Self>, RecordError> {
        // The count is untrusted, so it must not size the allocation.
        let mut items = Vec::with_capacity(many.min(1024));
        for _ in 0..many {
            items.push(Self::read(from)?);
        }
        Ok(items)
    }
}

macro_rules! write_field {
    ($out:ident, $field:ident, $ty:ty) => {
        <$ty as Codec>::write($field, $out)
    };
    ($out:ident, $field:ident, $ty:ty, $since:literal) => {
        if $out.version().0 >= $since {
            <$ty as Codec>::write($field, $out)
        } else if *$field != <$ty>::default() {
            $out.needs($since, stringify!($field))
        }
    };
    ($out:ident, $field:ident, $ty:ty, $since:literal; $older:expr) => {
        if $out.version().0 >= $since {
            <$ty as Codec>::write($field, $out)
        }
    };
}

macro_rules! read_field {
    ($from:ident, $ty:ty) => {
        <$ty as Codec>::read($from)?
    };
    ($from:ident, $ty:ty, $since:literal) => {
        read_field!($from, $ty, $since; <$ty>::default())
    };
    ($from:ident, $ty:ty, $since:literal; $older:expr) => {
        if $from.version().0 >= $since {
            <$ty as Codec>::read($from)?
        } else {
            $older
        }
    };
}

macro_rules! structs {
    ($($name:ident { $($(#[$attr:meta])* $([$since:literal])? $field:ident : $ty:ty $(= $older:expr)?),* $(,)? })*) => {$(
        impl Codec for $name {
            fn write(&self, out: &mut Encoder) {
                let $name { $($(#[$attr])* $field),* } = self;
                $($(#[$attr])* { write_field!(out, $field, $ty $(, $since)? $(; $older)?); })*
            }
            fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
                $($(#[$attr])* let $field = read_field!(from, $ty $(, $since)? $(; $older)?);)*
                Ok($name { $($(#[$attr])* $field),* })
            }
        }
    )*};
}

macro_rules! enums {
    ($($name:ident { $(
        $(#[$attr:meta])* $([$since:literal])? $number:literal => $variant:ident
            $({ $($field:ident : $ty:ty),* $(,)? })? $(( $($part:ident : $pty:ty),* ))?
    ),* $(,)? })*) => {$(
        impl Codec for $name {
            fn write(&self, out: &mut Encoder) {
                match self {
                    $($(#[$attr])* $name::$variant $({ $($field),* })? $(( $($part),* ))? => {
                        $(out.needs($since, stringify!($variant));)?
                        out.number($number);
                        $($( write_field!(out, $field, $ty); )*)?
                        $($( write_field!(out, $part, $pty); )*)?
                    })*
                }
            }
            fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
                match from.number()? {
                    $($(#[$attr])* $number => {
                        $(from.needs($since)?;)?
                        $($( let $field = read_field!(from, $ty); )*)?
                        $($( let $part = read_field!(from, $pty); )*)?
                        Ok($name::$variant $({ $($field),* })? $(( $($part),* ))?)
                    })*
                    _ => Err(RecordError::Malformed(concat!("unknown ", stringify!($name), " variant"))),
                }
            }
        }
    )*};
}

macro_rules! numbers {
    ($($ty:ty),*) => {$(
        impl Codec for $ty {
            #[inline]
            fn write(&self, out: &mut Encoder) {
                out.number(u64::from(*self));
            }
            #[inline]
            fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
                <$ty>::try_from(from.number()?).map_err(|_| RecordError::Malformed("number out of range"))
            }
        }
    )*};
}

numbers!(u16, u32, u64);

impl Codec for u8 {
    fn write(&self, out: &mut Encoder) {
        out.byte(*self);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        from.byte()
    }
    fn write_many(items: &[Self], out: &mut Encoder) {
        out.raw(items);
    }
    fn read_many(from: &mut Decoder<'_>, many: usize) -> Result<Vec<Self>, RecordError> {
        from.raw(many).map(<[u8]>::to_vec)
    }
}

impl Codec for bool {
    fn write(&self, out: &mut Encoder) {
        out.byte(u8::from(*self));
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        match from.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(RecordError::Malformed("invalid boolean")),
        }
    }
}

impl<const N: usize> Codec for [u8; N] {
    fn write(&self, out: &mut Encoder) {
        out.raw(self);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        from.array()
    }
}

/// Reads a string without copying it.
pub fn read_text<'a>(from: &mut Decoder<'a>) -> Result<&'a str, RecordError> {
    let length = from.length()?;
    std::str::from_utf8(from.raw(length)?).map_err(|_| RecordError::Malformed("invalid UTF-8"))
}

/// Appends the length in bytes, then the bytes.
pub fn write_text(text: &str, out: &mut Encoder) {
    out.number(text.len() as u64);
    out.raw(text.as_bytes());
}

impl Codec for String {
    fn write(&self, out: &mut Encoder) {
        write_text(self, out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        read_text(from).map(str::to_owned)
    }
}

impl Codec for Arc<str> {
    fn write(&self, out: &mut Encoder) {
        write_text(self, out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        read_text(from).map(Arc::from)
    }
}

impl<T: Codec> Codec for Arc<T> {
    fn write(&self, out: &mut Encoder) {
        T::write(self, out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        T::read(from).map(Arc::new)
    }
}

impl<T: Codec> Codec for Box<T> {
    fn write(&self, out: &mut Encoder) {
        T::write(self, out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        T::read(from).map(Box::new)
    }
}

impl<T: Codec> Codec for Option<T> {
    fn write(&self, out: &mut Encoder) {
        out.byte(u8::from(self.is_some()));
        if let Some(value) = self {
            value.write(out);
        }
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        bool::read(from)?.then(|| T::read(from)).transpose()
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn write(&self, out: &mut Encoder) {
        out.number(self.len() as u64);
        T::write_many(self, out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let many = from.length()?;
        T::read_many(from, many)
    }
}

impl<T: Codec> Codec for VecDeque<T> {
    fn write(&self, out: &mut Encoder) {
        out.number(self.len() as u64);
        self.iter().for_each(|item| item.write(out));
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Vec::read(from).map(VecDeque::from)
    }
}

impl<T: Codec + Ord> Codec for BTreeSet<T> {
    fn write(&self, out: &mut Encoder) {
        out.number(self.len() as u64);
        self.iter().for_each(|item| item.write(out));
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Vec::read(from).map(BTreeSet::from_iter)
    }
}

impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn write(&self, out: &mut Encoder) {
        out.number(self.len() as u64);
        for (key, value) in self {
            key.write(out);
            value.write(out);
        }
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Vec::<(K, V)>::read(from).map(BTreeMap::from_iter)
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn write(&self, out: &mut Encoder) {
        self.0.write(out);
        self.1.write(out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok((A::read(from)?, B::read(from)?))
    }
}
