//! Reads a PCRE pattern and rewrites it in the agent's syntax, for use under `(?-u)`.

use super::{DEPTH_MAX, PatternError, hex_escaped, literal};
use regex_syntax::ast::ClassAsciiKind;

type Result<T> = std::result::Result<T, PatternError>;

/// A translated part of a pattern.
#[derive(Default)]
pub(super) struct Fragment {
    text: String,
    can_be_empty: bool,
    /// It matches the empty text at the start of every response.
    always_matches: bool,
    /// It ends with PCRE's `$`, which also matches before a final newline. The translation consumes
    /// that newline, so nothing may follow.
    ends_response: bool,
    /// It can end with a multi-line `^`, which only the agent matches after a final newline.
    ends_at_line_start: bool,
}

impl Fragment {
    pub(super) fn into_text(self) -> String {
        self.text
    }

    pub(super) fn always_matches(&self) -> bool {
        self.always_matches
    }

    fn consuming(text: impl Into<String>) -> Fragment {
        Fragment {
            text: text.into(),
            ..Fragment::default()
        }
    }

    fn assertion(text: &str) -> Fragment {
        Fragment {
            can_be_empty: true,
            ..Fragment::consuming(text)
        }
    }

    fn true_at_start(text: &str) -> Fragment {
        Fragment {
            always_matches: true,
            ..Fragment::assertion(text)
        }
    }
}

pub(super) fn read(pcre: &str) -> Result<Fragment> {
    let pcre = unquoted(pcre);
    let mut reader = Reader {
        rest: &pcre,
        construct: &pcre,
        flags: Flags::default(),
    };
    let whole = reader.alternatives(0)?;
    if !reader.rest.is_empty() {
        return refuse("an unmatched parenthesis", ")");
    }
    if whole.ends_at_line_start && !whole.always_matches {
        return refuse("a multi-line anchor that no text must follow", "^");
    }
    Ok(whole)
}

fn refuse<T>(what: &'static str, text: &str) -> Result<T> {
    let text = text.chars().take(20).collect();
    Err(PatternError::Construct { what, text })
}

/// Replaces each `\Q..\E` with escapes. An empty one stays, and is refused later.
fn unquoted(pcre: &str) -> String {
    let (mut text, mut rest) = (String::new(), pcre);
    while let Some((before, tail)) = rest.split_once('\\') {
        text += before;
        let quote = tail.strip_prefix('Q');
        match quote.map(|quote| quote.split_once(r"\E").unwrap_or((quote, ""))) {
            Some((inside, after)) if !inside.is_empty() => {
                text += &hex_escaped(inside.as_bytes());
                rest = after;
            }
            _ => {
                let mut chars = tail.chars();
                text.push('\\');
                text.extend(chars.next());
                rest = chars.as_str();
            }
        }
    }
    text + rest
}

/// The flags that affect the translation.
#[derive(Clone, Copy, Default)]
struct Flags {
    multiline: bool,
    extended: bool,
}

/// An escape, or a member of a class.
enum Item {
    Byte(u8),
    /// A character outside ASCII, which is several bytes to PCRE.
    Wide,
    /// A named class that both engines spell alike.
    Named,
}

struct Reader<'a> {
    rest: &'a str,
    /// The text from the start of the current construct.
    construct: &'a str,
    flags: Flags,
}

impl<'a> Reader<'a> {
    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn eat_any(&mut self, prefixes: &[&str]) -> bool {
        prefixes.iter().any(|prefix| self.eat(prefix))
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    /// Takes up to `most` ASCII characters that pass the test.
    fn take(&mut self, most: usize, test: impl Fn(&u8) -> bool) -> &'a str {
        let length = self.rest.bytes().take(most).take_while(test).count();
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    /// What has been read of the current construct.
    fn spelling(&self) -> &'a str {
        &self.construct[..self.construct.len() - self.rest.len()]
    }

    fn refuse<T>(&self, what: &'static str) -> Result<T> {
        refuse(what, self.spelling())
    }

    fn start_construct(&mut self) {
        if self.flags.extended {
            self.take(usize::MAX, |byte| matches!(byte, b'\t'..=b'\r' | b' '));
        }
        self.construct = self.rest;
    }

    fn alternatives(&mut self, depth: usize) -> Result<Fragment> {
        let mut all = self.sequence(depth)?;
        while self.eat("|") {
            let next = self.sequence(depth)?;
            all.text.extend(["|", &next.text]);
            all.can_be_empty |= next.can_be_empty;
            all.always_matches |= next.always_matches;
            all.ends_response |= next.ends_response;
            all.ends_at_line_start |= next.ends_at_line_start;
        }
        Ok(all)
    }

    fn sequence(&mut self, depth: usize) -> Result<Fragment> {
        let mut all = Fragment::true_at_start("");
        loop {
            self.start_construct();
            if self.rest.is_empty() || self.rest.starts_with(['|', ')']) {
                return Ok(all);
            }
            if all.ends_response {
                return refuse("an end anchor before the end of its alternative", "$");
            }
            let next = match self.anchor() {
                Some(anchor) => anchor,
                None if self.eat("(") => self.group(depth + 1)?,
                None => self.atom().and_then(|atom| self.repeated(atom))?,
            };
            all.text += &next.text;
            all.can_be_empty &= next.can_be_empty;
            all.always_matches &= next.always_matches;
            all.ends_response = next.ends_response;
            all.ends_at_line_start &= next.can_be_empty;
            all.ends_at_line_start |= next.ends_at_line_start;
        }
    }

    fn anchor(&mut self) -> Option<Fragment> {
        if !self.eat_any(&["^", "$", r"\A", r"\Z", r"\z", r"\b", r"\B"]) {
            return None;
        }
        let multiline = self.flags.multiline;
        let end = if multiline { r"\z" } else { "$" };
        Some(match self.spelling() {
            "^" => Fragment {
                ends_at_line_start: multiline,
                ..Fragment::true_at_start("^")
            },
            r"\A" => Fragment::true_at_start(r"\A"),
            "$" if multiline => Fragment::assertion("$"),
            "$" | r"\Z" => Fragment {
                ends_response: true,
                ..Fragment::assertion(&format!(r"\n?{end}"))
            },
            r"\z" => Fragment::assertion(end),
            boundary => Fragment::assertion(boundary),
        })
    }

    /// Reads what follows `(`: a group with its quantifier, or a change of flags.
    fn group(&mut self, depth: usize) -> Result<Fragment> {
        const UNSUPPORTED: [(&str, &[&str]); 7] = [
            ("a lookahead", &["?=", "?!"]),
            ("a lookbehind", &["?<=", "?<!"]),
            ("an atomic group", &["?>"]),
            ("a conditional group", &["?("]),
            ("a backreference", &["?P="]),
            ("a comment", &["?#"]),
            ("a control verb", &["*"]),
        ];
        if depth > DEPTH_MAX {
            return self.refuse("too many nested groups");
        }
        if let Some((what, _)) = UNSUPPORTED.iter().find(|(_, starts)| self.eat_any(starts)) {
            return self.refuse(what);
        }
        let (outer, mut head) = (self.flags, String::new());
        if self.eat_any(&["?<", "?P<", "?'"]) {
            self.take(usize::MAX, |byte| {
                byte.is_ascii_alphanumeric() || *byte == b'_'
            });
            if !self.eat_any(&[">", "'"]) {
                return self.refuse("an invalid group name");
            }
        } else if self.eat("?") {
            let flags = self.change_flags()?;
            match self.next() {
                Some(')') if flags.is_empty() => return Ok(Fragment::true_at_start("")),
                Some(')') => return Ok(Fragment::true_at_start(&format!("(?{flags})"))),
                Some(':') => head = format!("?{flags}:"),
                _ => return self.refuse("a special group or flag"),
            }
        }
        let mut inside = self.alternatives(depth)?;
        if !self.eat(")") {
            return refuse("an unmatched parenthesis", "(");
        }
        self.flags = outer;
        inside.text = format!("({head}{})", inside.text);
        self.repeated(inside)
    }

    /// Reads flags such as `i-s`, and returns those that the agent must apply.
    fn change_flags(&mut self) -> Result<String> {
        let all = self.take(usize::MAX, |byte| b"imsxU-".contains(byte));
        if all.chars().any(|flag| all.matches(flag).count() > 1) {
            return self.refuse("a repeated flag");
        }
        let (on, off) = all.split_once('-').unwrap_or((all, ""));
        for (name, flag) in [
            ('m', &mut self.flags.multiline),
            ('x', &mut self.flags.extended),
        ] {
            *flag = (*flag || on.contains(name)) && !off.contains(name);
        }
        Ok(all.replace('x', "").trim_end_matches('-').to_owned())
    }

    /// Applies the next quantifier, if there is one.
    fn repeated(&mut self, mut part: Fragment) -> Result<Fragment> {
        self.start_construct();
        let Some((min, max)) = self.quantifier()? else {
            return Ok(part);
        };
        if self.eat("+") {
            return self.refuse("a possessive quantifier");
        }
        // PCRE can take an anchor in such a group for that of the whole pattern.
        if max == 0 && part.text.starts_with('(') {
            return self.refuse("a group that is repeated zero times");
        }
        if part.ends_response && max > 1 {
            return refuse("an end anchor in a repeated group", "$");
        }
        self.eat("?");
        if part.text.starts_with(|c: char| !c.is_ascii()) {
            // Only the character's last byte is repeated.
            part.text = hex_escaped(part.text.as_bytes());
        } else if min == 0 {
            (part.can_be_empty, part.always_matches) = (true, true);
        }
        part.text += self.spelling();
        Ok(part)
    }

    /// Reads the bounds of a quantifier. A brace that does not start one is a literal.
    fn quantifier(&mut self) -> Result<Option<(u16, u16)>> {
        for (sign, bounds) in [("?", (0, 1)), ("*", (0, u16::MAX)), ("+", (1, u16::MAX))] {
            if self.eat(sign) {
                return Ok(Some(bounds));
            }
        }
        if !self.eat("{") {
            return Ok(None);
        }
        let inside = self.take(usize::MAX, |byte| b"0123456789, \t".contains(byte));
        let (min, max) = inside.split_once(',').unwrap_or((inside, inside));
        if !self.eat("}") || max.contains(',') || !inside.contains(|c: char| c.is_ascii_digit()) {
            self.rest = self.construct;
            return Ok(None);
        }
        if min.is_empty() || inside.contains([' ', '\t']) {
            return self.refuse("braces whose meaning depends on the PCRE version");
        }
        let max = if max.is_empty() {
            Ok(u16::MAX)
        } else {
            max.parse()
        };
        match (min.parse(), max) {
            (Ok(min), Ok(max)) if min <= max => Ok(Some((min, max))),
            _ => self.refuse("an invalid quantifier"),
        }
    }

    fn atom(&mut self) -> Result<Fragment> {
        if self.quantifier()?.is_some() {
            return self.refuse("a quantifier with nothing to repeat");
        }
        let text = match self.next().ok_or(PatternError::Invalid)? {
            '[' => self.class()?,
            '{' => literal(b'{'),
            '\\' => self.escape().map(|item| self.spell(&item))?,
            '#' if self.flags.extended => return self.refuse("a comment"),
            // PCRE skips the byte 0x85 as white space, even inside a character.
            c if self.flags.extended && !c.is_ascii() => {
                return self.refuse("a character outside ASCII under the flag x");
            }
            c if c.is_ascii_control() && !"\t\n\r".contains(c) => literal(c as u8),
            c => c.to_string(),
        };
        Ok(Fragment::consuming(text))
    }

    /// Spells the item that was just read, unchanged if the agent reads it alike.
    fn spell(&self, item: &Item) -> String {
        let spelling = self.spelling();
        match (item, spelling.as_bytes()) {
            (Item::Named, _) => spelling.to_owned(),
            (Item::Wide, bytes) => hex_escaped(bytes),
            (_, [b'\\', b'x', _, _]) => spelling.to_owned(),
            (_, [b'\\', c]) if c.is_ascii_punctuation() && !b"<>".contains(c) => {
                spelling.to_owned()
            }
            (_, [c]) if b".+*?(){}|$#".contains(c) => spelling.to_owned(),
            (Item::Byte(byte), _) => literal(*byte),
        }
    }

    /// Reads what follows a backslash, other than an anchor.
    fn escape(&mut self) -> Result<Item> {
        let byte = match self.next() {
            Some('d' | 'D' | 's' | 'S' | 'w' | 'W') => return Ok(Item::Named),
            Some('a') => Ok(0x07),
            Some('b') => Ok(0x08),
            Some('e') => Ok(0x1b),
            Some('f') => Ok(0x0c),
            Some('n') => Ok(b'\n'),
            Some('r') => Ok(b'\r'),
            Some('t') => Ok(b'\t'),
            Some('0') => {
                self.take(2, |byte| matches!(byte, b'0'..=b'7'));
                u8::from_str_radix(&self.spelling()[1..], 8)
            }
            Some('x') if self.eat("{") => {
                let digits = self.take(usize::MAX, u8::is_ascii_hexdigit);
                u8::from_str_radix(if self.eat("}") { digits } else { "" }, 16)
            }
            Some('x') => u8::from_str_radix(self.take(2, u8::is_ascii_hexdigit), 16),
            Some('1'..='9' | 'g' | 'k') => return self.refuse("a backreference or octal escape"),
            Some('p' | 'P') => return self.refuse("a Unicode property"),
            Some(c) if c.is_ascii() && !c.is_ascii_alphanumeric() => Ok(c as u8),
            _ => return self.refuse("an escape"),
        };
        byte.map(Item::Byte)
            .or_else(|_| self.refuse("an escape that is not a byte"))
    }

    /// Reads what follows `[`. PCRE has neither nested classes nor set operations.
    fn class(&mut self) -> Result<String> {
        if self.posix_name().is_some() {
            return self.refuse("a POSIX class outside brackets");
        }
        let head = if self.eat("^") { "[^" } else { "[" };
        let mut members = String::new();
        while members.is_empty() || !self.eat("]") {
            if self.eat("-]") {
                members.push('-');
                break;
            }
            let start = self.rest;
            let first = self.member()?;
            members += &self.spell(&first);
            if !self.rest.starts_with("-]") && self.eat("-") {
                let last = self.member()?;
                if !matches!((&first, &last), (Item::Byte(a), Item::Byte(b)) if a <= b) {
                    self.construct = start;
                    return self.refuse("a range that is not of ascending bytes");
                }
                members.extend(["-", &self.spell(&last)]);
            }
        }
        Ok(format!("{head}{members}]"))
    }

    fn member(&mut self) -> Result<Item> {
        self.construct = self.rest;
        match self.next() {
            None => refuse("an unclosed class", "["),
            Some('\\') => self.escape(),
            Some('[') => match self.posix_name() {
                None => Ok(Item::Byte(b'[')),
                Some((':', name)) if ClassAsciiKind::from_name(name).is_some() => Ok(Item::Named),
                Some(_) => self.refuse("an unknown POSIX class"),
            },
            Some(c) if c.is_ascii() => Ok(Item::Byte(c as u8)),
            Some(_) => Ok(Item::Wide),
        }
    }

    /// Reads the rest of `[:name:]`, `[.name.]` or `[=name=]`. Returns the delimiter and the name.
    fn posix_name(&mut self) -> Option<(char, &'a str)> {
        let delimiter = self.rest.chars().next().filter(|c| ":.=".contains(*c))?;
        let (inside, rest) = self.rest[1..].split_once(']')?;
        let name = inside.strip_suffix(delimiter)?;
        if name.contains(&format!("[{delimiter}")) {
            return None;
        }
        self.rest = rest;
        Some((delimiter, name.strip_prefix('^').unwrap_or(name)))
    }
}
