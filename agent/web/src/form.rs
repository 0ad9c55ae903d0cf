//! Decodes form bodies and query strings.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The maximum size of a request body, in bytes. It also limits the number of fields.
pub const BODY_MAX: usize = 64 << 10;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Form fields in their original order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Form(Vec<(String, String)>);

impl Form {
    /// Parses `a=1&b=2`. Invalid UTF-8 becomes replacement characters.
    pub fn read(text: &str) -> Form {
        Form(
            form_urlencoded::parse(text.as_bytes())
                .into_owned()
                .collect(),
        )
    }

    /// Returns the first value of a field without surrounding spaces, or an empty string.
    pub fn get(&self, name: &str) -> &str {
        self.exact(name).trim()
    }

    /// Returns the first value of a field as it was typed, as a password needs it.
    pub fn exact(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(n, _)| n == name);
        found.map_or("", |(_, value)| value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Sets a field, for example to its initial value.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.remove(name);
        self.0.push((name.to_owned(), value.into()));
    }

    pub fn remove(&mut self, name: &str) {
        self.retain(|other| other != name);
    }

    /// Keeps the fields whose names `is_wanted` accepts.
    pub fn retain(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.0.retain(|(name, _)| is_wanted(name));
    }
}

/// Percent-encodes everything except letters, digits and `-._~`.
pub fn encoded(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_are_read_as_browsers_send_them() {
        let form = Form::read("reason=new+disks+%26+more&then=&broken=%zz%4&target=a%2Fb&reason=2");
        assert_eq!(form.get("reason"), "new disks & more");
        assert_eq!(form.get("target"), "a/b");
        assert_eq!(form.get("broken"), "%zz%4");
        assert_eq!((form.get("then"), form.get("nothing")), ("", ""));
        for text in ["a/b", "Zürich & 100 %", "..%2f", "1+1", "\u{202e}"] {
            assert_eq!(Form::read(&format!("a={}", encoded(text))).get("a"), text);
        }
        assert_eq!(encoded("a-b.c_d~ /"), "a-b.c_d~%20%2F");
        assert!(Form::read("a=%ff%fe").get("a").contains('\u{fffd}'));
    }

    #[test]
    fn the_last_of_many_fields_is_read() {
        let form = Form::read(&("s=a&".repeat(1000) + "token=secret"));
        assert_eq!(form.get("token"), "secret");
        assert_eq!(form.iter().count(), 1001);
    }
}
