//! Decodes form bodies and query strings.

/// The maximum size of a request body, in bytes.
pub const BODY_MAX: usize = 64 << 10;
/// The maximum number of fields in a form. Further fields are ignored.
const VALUES_MAX: usize = 64;

/// Form fields in their original order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Form(Vec<(String, String)>);

impl Form {
    /// Parses `a=1&b=2`. Invalid UTF-8 becomes replacement characters.
    pub fn read(text: &str) -> Form {
        let pairs = text.split('&').filter(|pair| !pair.is_empty());
        let read = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decoded(name, true), decoded(value, true))
        };
        Form(pairs.take(VALUES_MAX).map(read).collect())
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
        self.0.retain(|(n, _)| n != name);
    }
}

/// Percent-decodes `text`. With `plus`, a `+` is a space, as in forms.
pub fn decoded(text: &str, plus: bool) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, others)) = rest.split_first() {
        rest = others;
        let digit = |n: usize| char::from(*others.get(n)?).to_digit(16);
        match (first, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => {
                bytes.push((high << 4 | low) as u8);
                rest = &others[2..];
            }
            (b'+', ..) if plus => bytes.push(b' '),
            _ => bytes.push(*first),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Percent-encodes everything except letters, digits and `-._~`.
pub fn encoded(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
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
        assert_eq!(Form::read(&"a&".repeat(1000)).0.len(), VALUES_MAX);
        for text in ["a/b", "Zürich & 100 %", "..%2f", "\u{202e}"] {
            assert_eq!(decoded(&encoded(text), false), text);
        }
        assert!(decoded("%ff%fe", false).contains('\u{fffd}'));
    }
}
