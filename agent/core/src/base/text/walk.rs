//! Validates every string in a value by running it through a serialiser that writes nothing, so
//! that new fields are covered automatically.

use super::{is_control, validation_error};
use serde::Serialize;
use serde::ser::{
    SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};
use std::fmt;

/// A rejected text. Its message reaches replicated state and must stay byte for byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidText {
    /// The path of the field.
    pub field: String,
    pub why: String,
}

impl fmt::Display for InvalidText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: found a text that {}", self.field, self.why)
    }
}

impl std::error::Error for InvalidText {}

impl serde::ser::Error for InvalidText {
    fn custom<T: fmt::Display>(why: T) -> Self {
        InvalidText {
            field: "value".to_owned(),
            why: why.to_string(),
        }
    }
}

/// Checks that every string in a value is one line without control characters. The `text` field of
/// `Configure` holds a file, which may contain line breaks and tabs. The file in an `ApplyRequest`
/// is left to its parser, which applies the same rule and names the line.
///
/// # Errors
/// Returns the first invalid string.
pub fn validate_strings(value: &impl Serialize) -> Result<(), InvalidText> {
    value.serialize(TextValidator {
        within: "",
        field: "text",
    })
}

#[derive(Clone, Copy)]
struct TextValidator {
    within: &'static str,
    field: &'static str,
}

impl TextValidator {
    fn validate(self, text: &str) -> Result<(), InvalidText> {
        let why = match (self.within, self.field) {
            ("ApplyRequest", "text") => None,
            ("Configure" | "Retime" | "Edit", "text") => {
                let wrong = |c: &char| is_control(*c) && !matches!(c, '\n' | '\r' | '\t');
                let found = text.chars().find(wrong);
                found.map(|c| format!("has the control character U+{:04X}", u32::from(c)))
            }
            _ => validation_error(text),
        };
        why.map_or(Ok(()), |why| {
            Err(InvalidText {
                field: self.field.to_owned(),
                why,
            })
        })
    }
}

macro_rules! nothing {
    ($($method:ident: $type:ty),* $(,)?) => { $(
        fn $method(self, _: $type) -> Result<(), InvalidText> {
            Ok(())
        }
    )* };
}

impl Serializer for TextValidator {
    type Ok = ();
    type Error = InvalidText;
    type SerializeSeq = TextValidator;
    type SerializeTuple = TextValidator;
    type SerializeTupleStruct = TextValidator;
    type SerializeTupleVariant = TextValidator;
    type SerializeMap = TextValidator;
    type SerializeStruct = TextValidator;
    type SerializeStructVariant = TextValidator;

    nothing!(
        serialize_bool: bool, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_f32: f32,
        serialize_f64: f64, serialize_bytes: &[u8], serialize_unit_struct: &'static str,
    );
    fn serialize_char(self, c: char) -> Result<(), InvalidText> {
        self.validate(c.encode_utf8(&mut [0; 4]))
    }
    fn serialize_str(self, text: &str) -> Result<(), InvalidText> {
        self.validate(text)
    }
    fn serialize_none(self) -> Result<(), InvalidText> {
        Ok(())
    }
    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> Result<(), InvalidText> {
        value.serialize(self)
    }
    fn serialize_unit(self) -> Result<(), InvalidText> {
        Ok(())
    }
    fn serialize_unit_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
    ) -> Result<(), InvalidText> {
        Ok(())
    }
    fn serialize_newtype_struct<T: ?Sized + Serialize>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), InvalidText> {
        value.serialize(self)
    }
    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), InvalidText> {
        value.serialize(self)
    }
    fn serialize_seq(self, _: Option<usize>) -> Result<TextValidator, InvalidText> {
        Ok(self)
    }
    fn serialize_tuple(self, _: usize) -> Result<TextValidator, InvalidText> {
        Ok(self)
    }
    fn serialize_tuple_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> Result<TextValidator, InvalidText> {
        Ok(self)
    }
    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<TextValidator, InvalidText> {
        Ok(self)
    }
    fn serialize_map(self, _: Option<usize>) -> Result<TextValidator, InvalidText> {
        Ok(self)
    }
    fn serialize_struct(
        self,
        within: &'static str,
        _: usize,
    ) -> Result<TextValidator, InvalidText> {
        Ok(TextValidator { within, ..self })
    }
    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        within: &'static str,
        _: usize,
    ) -> Result<TextValidator, InvalidText> {
        Ok(TextValidator { within, ..self })
    }
    fn collect_str<T: ?Sized + fmt::Display>(self, value: &T) -> Result<(), InvalidText> {
        self.validate(&value.to_string())
    }
}

macro_rules! elements {
    ($($part:ident $method:ident),*) => { $(
        impl $part for TextValidator {
            type Ok = ();
            type Error = InvalidText;
            fn $method<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), InvalidText> {
                value.serialize(*self)
            }
            fn end(self) -> Result<(), InvalidText> {
                Ok(())
            }
        }
    )* };
}
elements!(
    SerializeSeq serialize_element,
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field
);

macro_rules! fields {
    ($($part:ident),*) => { $(
        impl $part for TextValidator {
            type Ok = ();
            type Error = InvalidText;
            fn serialize_field<T: ?Sized + Serialize>(&mut self, field: &'static str, value: &T) -> Result<(), InvalidText> {
                value.serialize(TextValidator { field, ..*self })
            }
            fn end(self) -> Result<(), InvalidText> {
                Ok(())
            }
        }
    )* };
}
fields!(SerializeStruct, SerializeStructVariant);

impl SerializeMap for TextValidator {
    type Ok = ();
    type Error = InvalidText;
    fn serialize_key<T: ?Sized + Serialize>(&mut self, key: &T) -> Result<(), InvalidText> {
        key.serialize(*self)
    }
    fn serialize_value<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), InvalidText> {
        value.serialize(*self)
    }
    fn end(self) -> Result<(), InvalidText> {
        Ok(())
    }
}
