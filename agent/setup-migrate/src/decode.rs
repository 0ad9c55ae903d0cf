//! The 0.1 encoding: a format byte, then serde's data model in bincode's standard layout.

use crate::FORMAT;
use ha_core::base::id::{Epoch, NodeId, ServerId};
use ha_core::base::time::Timestamp;
use ha_core::state::trust::Digest;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// A value that can be read from the front of a 0.1 record.
pub trait Decode: Sized {
    fn decode(input: &mut &[u8]) -> io::Result<Self>;
}

/// Decodes a complete record.
pub fn record<T: Decode>(bytes: &[u8]) -> io::Result<T> {
    let mut input = bytes
        .strip_prefix(&[FORMAT])
        .ok_or_else(|| corrupt("unknown format"))?;
    let value = T::decode(&mut input)?;
    if !input.is_empty() {
        return Err(corrupt("trailing bytes"));
    }
    Ok(value)
}

pub fn corrupt(why: impl Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("corrupt 0.1 data: {why}"),
    )
}

/// Lists the stored fields of each struct in order. Fields after `;` did not exist in 0.1.
macro_rules! structs {
    ($($name:ident { $($field:ident),* $(; $($added:tt)*)? })*) => {$(
        impl Decode for $name {
            fn decode(input: &mut &[u8]) -> io::Result<Self> {
                Ok($name { $($field: Decode::decode(input)?,)* $($($added)*)? })
            }
        }
    )*};
}

/// Lists the variants of each enum with their 0.1 numbers and stored fields.
macro_rules! enums {
    ($($name:ident { $(
        $number:literal => $variant:ident
            $(($value:ident))? $({ $($field:ident),* })?
    ),* $(,)? })*) => {$(
        impl Decode for $name {
            fn decode(input: &mut &[u8]) -> io::Result<Self> {
                match u32::decode(input)? {
                    $($number => {
                        $(let $value = Decode::decode(input)?;)?
                        Ok($name::$variant $(($value))?
                            $({ $($field: Decode::decode(input)?),* })?)
                    })*
                    _ => Err(corrupt(concat!("unknown ", stringify!($name)))),
                }
            }
        }
    )*};
}

macro_rules! primitives {
    ($($name:ty),*) => {$(
        impl Decode for $name {
            fn decode(input: &mut &[u8]) -> io::Result<Self> {
                bincode::decode_from_std_read(input, bincode::config::standard()).map_err(corrupt)
            }
        }
    )*};
}

macro_rules! newtypes {
    ($($name:ident),*) => {$(
        impl Decode for $name {
            fn decode(input: &mut &[u8]) -> io::Result<Self> {
                Decode::decode(input).map($name)
            }
        }
    )*};
}

primitives! { bool, u8, u16, u32, u64, [u8; 32], Duration, IpAddr, SocketAddr }
newtypes! { Digest, Epoch, ServerId, Timestamp }

impl Decode for NodeId {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        NodeId::from_slice(&Vec::<u8>::decode(input)?).ok_or_else(|| corrupt("invalid node ID"))
    }
}

impl Decode for String {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        String::from_utf8(Vec::decode(input)?).map_err(corrupt)
    }
}

impl Decode for Arc<str> {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        String::decode(input).map(Arc::from)
    }
}

impl<T: Decode> Decode for Arc<T> {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        T::decode(input).map(Arc::new)
    }
}

impl<T: Decode> Decode for Box<T> {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        T::decode(input).map(Box::new)
    }
}

impl<T: Decode> Decode for Option<T> {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        bool::decode(input)?.then(|| T::decode(input)).transpose()
    }
}

impl<A: Decode, B: Decode> Decode for (A, B) {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        Ok((A::decode(input)?, B::decode(input)?))
    }
}

/// A corrupt length allocates nothing up front: decoding fails when the input runs out.
fn sequence<T: Decode, C: FromIterator<T>>(input: &mut &[u8]) -> io::Result<C> {
    (0..u64::decode(input)?).map(|_| T::decode(input)).collect()
}

impl<T: Decode> Decode for Vec<T> {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        sequence::<T, _>(input)
    }
}

impl<T: Decode> Decode for VecDeque<T> {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        sequence::<T, _>(input)
    }
}

impl<T: Decode + Ord> Decode for BTreeSet<T> {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        sequence::<T, _>(input)
    }
}

impl<K: Decode + Ord, V: Decode> Decode for BTreeMap<K, V> {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        sequence::<(K, V), _>(input)
    }
}
