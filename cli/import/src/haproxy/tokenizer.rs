//! Splits a line into words as HAProxy does: whitespace separates words outside quotes, `#` starts
//! a comment, `\` escapes, and variables expand only within double quotes.

/// Maximum words per line, as in HAProxy.
const WORDS_MAX: usize = 64;
/// Maximum characters per line after variable expansion.
const CHARS_MAX: usize = 64 * 1024;

/// The words and the comment of a line.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SplitLine {
    pub words: Vec<String>,
    pub comment: Option<String>,
    /// Variables that are not set. HAProxy expands them to nothing.
    pub unset: Vec<String>,
}

/// A syntax error. HAProxy rejects these too, except for the length limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenizeError {
    #[error("a quote is not closed")]
    Quote,
    #[error("`${{` is not closed")]
    Brace,
    #[error("`$` is not followed by a variable name")]
    Variable,
    #[error("`\\x` needs the two hexadecimal digits of an ASCII character")]
    Hex,
    #[error("the line has more than {WORDS_MAX} words")]
    Words,
    #[error("the line has more than {CHARS_MAX} characters")]
    TooLong,
}

struct Tokenizer<'a> {
    rest: &'a str,
    split: SplitLine,
    word: String,
    /// A word has started, though it may be empty.
    in_word: bool,
    quote: Option<char>,
    /// The quotes contain a `[*]` expansion, so they do not produce an empty word.
    is_list: bool,
    chars: usize,
}

const fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t'..='\r')
}

/// Splits a line. `variable` looks up a variable's value.
pub(crate) fn tokenize(
    line: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<SplitLine, TokenizeError> {
    let mut c = Tokenizer {
        rest: line,
        split: SplitLine::default(),
        word: String::new(),
        in_word: false,
        quote: None,
        is_list: false,
        chars: 0,
    };
    while let Some(symbol) = c.rest.chars().next() {
        match symbol {
            '\0' | '\n' | '\r' => break,
            '#' if c.quote.is_none() => {
                c.split.comment = Some(c.rest[1..].trim_end_matches('\r').to_owned());
                break;
            }
            '"' | '\'' if c.quote.is_none_or(|q| q == symbol) => c.quotes(symbol),
            '\\' if c.quote != Some('\'') => c.escape()?,
            '$' if c.quote == Some('"') => c.variable(variable)?,
            blank if is_blank(blank) && c.quote.is_none() => {
                c.rest = &c.rest[1..];
                c.end()?;
            }
            other => {
                c.rest = &c.rest[other.len_utf8()..];
                c.push(other)?;
            }
        }
    }
    if c.quote.is_some() {
        return Err(TokenizeError::Quote);
    }
    c.end()?;
    Ok(c.split)
}

impl Tokenizer<'_> {
    fn push(&mut self, symbol: char) -> Result<(), TokenizeError> {
        self.chars += 1;
        if self.chars > CHARS_MAX {
            return Err(TokenizeError::TooLong);
        }
        self.in_word = true;
        self.word.push(symbol);
        Ok(())
    }

    fn end(&mut self) -> Result<(), TokenizeError> {
        if !self.in_word {
            return Ok(());
        }
        if self.split.words.len() >= WORDS_MAX {
            return Err(TokenizeError::Words);
        }
        self.in_word = false;
        self.split.words.push(std::mem::take(&mut self.word));
        Ok(())
    }

    fn quotes(&mut self, symbol: char) {
        self.rest = &self.rest[1..];
        if self.quote.take().is_none() {
            (self.quote, self.is_list) = (Some(symbol), false);
        } else if !self.is_list {
            self.in_word = true;
        }
    }

    /// An unknown escape keeps its backslash, such as `\1` in a regular expression.
    fn escape(&mut self) -> Result<(), TokenizeError> {
        let mut signs = self.rest[1..].chars();
        let (symbol, length) = match signs.next() {
            Some(symbol @ (' ' | '\\' | '#' | '\'' | '"')) => (symbol, 2),
            Some('$') if self.quote == Some('"') => ('$', 2),
            Some('t') => ('\t', 2),
            Some('n') => ('\n', 2),
            Some('r') => ('\r', 2),
            Some('x') => {
                let digits = self.rest.get(2..4).ok_or(TokenizeError::Hex)?;
                let byte = u8::from_str_radix(digits, 16).map_err(|_| TokenizeError::Hex)?;
                // Higher bytes are not text, and a NUL would end the word in HAProxy.
                if !digits.starts_with('+') && (1..128).contains(&byte) {
                    (char::from(byte), 4)
                } else {
                    return Err(TokenizeError::Hex);
                }
            }
            _ => ('\\', 1),
        };
        self.rest = &self.rest[length..];
        self.push(symbol)
    }

    /// Expands `$NAME`, `${NAME}`, `${NAME-default}` or `${NAME[*]}`, which may yield several
    /// words.
    fn variable(&mut self, value: &dyn Fn(&str) -> Option<String>) -> Result<(), TokenizeError> {
        let mut rest = &self.rest[1..];
        let braced = rest.strip_prefix('{');
        rest = braced.unwrap_or(rest);
        let begins = |c: char| c.is_ascii_alphabetic() || c == '_' || c == '.';
        if !rest.starts_with(begins) {
            return Err(TokenizeError::Variable);
        }
        let ends = |c: char| !(c.is_ascii_alphanumeric() || c == '_');
        let end = rest[1..].find(ends).map_or(rest.len(), |end| end + 1);
        let name = &rest[..end];
        rest = &rest[end..];
        let mut found = value(name);
        let mut several = false;
        if braced.is_some() {
            if let Some(tail) = rest.strip_prefix("[*]") {
                (rest, several) = (tail, true);
            }
            let (inside, tail) = rest.split_once('}').ok_or(TokenizeError::Brace)?;
            match inside.strip_prefix('-') {
                Some(default) => found = found.or_else(|| Some(default.to_owned())),
                None if inside.is_empty() => {}
                None => return Err(TokenizeError::Brace),
            }
            rest = tail;
        }
        if found.is_none() {
            self.split.unset.push(name.to_owned());
        }
        self.rest = rest;
        self.is_list |= several;
        for symbol in found.unwrap_or_default().chars() {
            if several && is_blank(symbol) {
                self.end()?;
            } else {
                self.push(symbol)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Vec<String>, TokenizeError> {
        let variable = |name: &str| match name {
            "A" => Some("1 2".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        };
        tokenize(line, &variable).map(|split| split.words)
    }

    #[test]
    fn lines_split_as_in_haproxy() {
        for (line, words) in [
            ("", &[][..]),
            ("  a\tb  c\r", &["a", "b", "c"]),
            ("a#b", &["a"]),
            ("a \\# '#' \"#\"#", &["a", "#", "#", "#"]),
            (
                r"send GET\ /\ HTTP/1.0\r\n",
                &["send", "GET / HTTP/1.0\r\n"],
            ),
            (r#""a b"'c d' \x41\1"#, &["a bc d", "A\\1"]),
            ("'$A' $A \"$A\"", &["$A", "$A", "1 2"]),
            ("\"${A[*]}\" \"x${A}\"", &["1", "2", "x1 2"]),
            ("\"${NO[*]}\" a", &["a"]),
            ("\"${NO-x y}\" \"${EMPTY-x}\"", &["x y", ""]),
            ("\"\" '' a", &["", "", "a"]),
            (r#""\$A" \$A"#, &["$A", "\\$A"]),
            ("rstring (2..|3..)", &["rstring", "(2..|3..)"]),
        ] {
            assert_eq!(read(line).unwrap(), words, "{line}");
        }
    }

    #[test]
    fn syntax_errors_are_rejected() {
        for (line, why) in [
            ("a \"b", TokenizeError::Quote),
            ("'", TokenizeError::Quote),
            ("\"${A\"", TokenizeError::Brace),
            ("\"${A+b}\"", TokenizeError::Brace),
            ("\"$1\"", TokenizeError::Variable),
            ("\\x4", TokenizeError::Hex),
            ("\\xzz", TokenizeError::Hex),
        ] {
            assert_eq!(read(line), Err(why), "{line}");
        }
        assert_eq!(read(&"a ".repeat(65)), Err(TokenizeError::Words));
    }

    #[test]
    fn variable_expansion_is_limited() {
        let long = |_: &str| Some("x".repeat(CHARS_MAX));
        assert_eq!(tokenize("\"$A$A\"", &long), Err(TokenizeError::TooLong));
        let unset = tokenize("\"$B\" # why", &|_| None).unwrap();
        assert_eq!(unset.unset, ["B"]);
        assert_eq!(unset.comment.as_deref(), Some(" why"));
    }
}
