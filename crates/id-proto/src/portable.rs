//! Decodes postcard with lengths of 64 bits, whatever the size of `usize`.
//!
//! postcard reads a length as a `usize`, so on a 32-bit machine it rejects one that is padded to more
//! than five bytes. Signed statements are forwarded as received. Their author could therefore write
//! one that only part of a network accepts, and make tables and rosters diverge.

use postcard::{Error, Result};
use serde::{
    Deserialize, Deserializer,
    de::{
        DeserializeSeed, EnumAccess, IntoDeserializer, MapAccess, SeqAccess, VariantAccess, Visitor,
    },
};

/// Decodes a value from the start of `bytes`, and returns it with the rest.
pub(crate) fn take_from_bytes<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8])> {
    if const { usize::BITS == u64::BITS } {
        postcard::take_from_bytes(bytes)
    } else {
        take_portably(bytes)
    }
}

/// Decodes as a 32-bit machine does, on any machine. Public only for the fuzzer.
///
/// # Errors
///
/// Fails where postcard fails on a 64-bit machine.
pub fn take_portably<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8])> {
    let mut decoder = Decoder { rest: bytes };
    Ok((T::deserialize(&mut decoder)?, decoder.rest))
}

/// A deserializer that reads lengths and structure itself, and leaves scalars to postcard.
struct Decoder<'a> {
    rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    fn scalar<T: Deserialize<'a>>(&mut self) -> Result<T> {
        let (value, rest) = postcard::take_from_bytes(self.rest)?;
        self.rest = rest;
        Ok(value)
    }

    fn bytes(&mut self) -> Result<&'a [u8]> {
        let len = usize::try_from(self.scalar::<u64>()?).unwrap_or(usize::MAX);
        let (bytes, rest) =
            self.rest.split_at_checked(len).ok_or(Error::DeserializeUnexpectedEnd)?;
        self.rest = rest;
        Ok(bytes)
    }
}

macro_rules! scalars {
    ($($method:ident: $visit:ident),*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
            visitor.$visit(self.scalar()?)
        }
    )*};
}

impl<'a> Deserializer<'a> for &mut Decoder<'a> {
    type Error = Error;

    scalars! {
        deserialize_bool: visit_bool,
        deserialize_u8: visit_u8,
        deserialize_u16: visit_u16,
        deserialize_u32: visit_u32,
        deserialize_u64: visit_u64,
        deserialize_u128: visit_u128,
        deserialize_i8: visit_i8,
        deserialize_i16: visit_i16,
        deserialize_i32: visit_i32,
        deserialize_i64: visit_i64,
        deserialize_i128: visit_i128,
        deserialize_f32: visit_f32,
        deserialize_f64: visit_f64
    }

    // The protocol has no characters, and the format does not describe itself.
    serde::forward_to_deserialize_any! {
        <W: Visitor<'a>>
        char identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'a>>(self, _: V) -> Result<V::Value> {
        Err(Error::WontImplement)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_bytes<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_borrowed_bytes(self.bytes()?)
    }

    fn deserialize_byte_buf<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_str<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        let text = str::from_utf8(self.bytes()?).map_err(|_| Error::DeserializeBadUtf8)?;
        visitor.visit_borrowed_str(text)
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        match self.scalar::<u8>()? {
            0 => visitor.visit_none(),
            1 => visitor.visit_some(self),
            _ => Err(Error::DeserializeBadOption),
        }
    }

    fn deserialize_unit<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'a>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Items { n_left: self.scalar()?, decoder: self })
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(Items { n_left: self.scalar()?, decoder: self })
    }

    fn deserialize_tuple<V: Visitor<'a>>(self, len: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Items { n_left: len as u64, decoder: self })
    }

    fn deserialize_tuple_struct<V: Visitor<'a>>(
        self,
        _: &str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'a>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value> {
        visitor.visit_enum(self)
    }
}

impl<'a> EnumAccess<'a> for &mut Decoder<'a> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'a>>(self, seed: S) -> Result<(S::Value, Self)> {
        let number = IntoDeserializer::<Error>::into_deserializer(self.scalar::<u32>()?);
        Ok((seed.deserialize(number)?, self))
    }
}

impl<'a> VariantAccess<'a> for &mut Decoder<'a> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'a>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'a>>(self, len: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'a>>(self, fields: &[&str], visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}

/// The items of a list, tuple or map. It gives no size hint, so a claimed count allocates nothing.
struct Items<'a, 'b> {
    n_left: u64,
    decoder: &'b mut Decoder<'a>,
}

impl<'a> SeqAccess<'a> for Items<'a, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(n_left) = self.n_left.checked_sub(1) else { return Ok(None) };
        self.n_left = n_left;
        seed.deserialize(&mut *self.decoder).map(Some)
    }
}

impl<'a> MapAccess<'a> for Items<'a, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.decoder)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};
    use serde_bytes::ByteBuf;

    use super::*;

    /// Has each type of the protocol.
    #[derive(Debug, PartialEq, Deserialize)]
    enum Sample {
        Unit,
        Text(Option<String>),
        Scalars(bool, u16, u32, u64),
        Struct { key: [u8; 2], bytes: ByteBuf },
        List(Vec<Sample>),
        Map(BTreeMap<u8, String>),
    }

    #[test]
    fn lengths_may_be_padded_to_ten_bytes() {
        for n_bytes in 2..=11 {
            let one = [&[0x81][..], &[0x80].repeat(n_bytes - 2), &[0]].concat();
            let bytes = [&[4][..], &one, &[1, 1], &one, b"a"].concat();
            let expected = match n_bytes {
                ..=10 => Ok((Sample::List(vec![Sample::Text(Some("a".into()))]), &[][..])),
                _ => Err(Error::DeserializeBadVarint),
            };
            assert_eq!(take_portably(&bytes), expected);
            assert_eq!(take_from_bytes(&bytes), expected);
        }
    }

    /// Returns small numbers and runs of padding, of which many inputs are valid.
    fn input() -> impl Strategy<Value = Vec<u8>> {
        let padded = (0..3_u8, 0..10_usize, 0..2_u8)
            .prop_map(|(low, n, high)| [&[low | 0x80][..], &[0x80].repeat(n), &[high]].concat());
        let token = prop_oneof![6 => vec(0..6_u8, 1), 2 => padded, 1 => vec(any::<u8>(), 1)];
        vec(token, 0..16).prop_map(|it| it.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        #[cfg(target_pointer_width = "64")]
        fn decoder_agrees_with_postcard(bytes in input()) {
            let ours = take_portably::<Sample>(&bytes);
            prop_assert_eq!(ours, postcard::take_from_bytes(&bytes));
        }

        #[test]
        fn decoder_returns_a_suffix_of_its_input(bytes in input()) {
            if let Ok((_, rest)) = take_portably::<Sample>(&bytes) {
                prop_assert!(rest.len() < bytes.len() && bytes.ends_with(rest));
            }
        }
    }
}
