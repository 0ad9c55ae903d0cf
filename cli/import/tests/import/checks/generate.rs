//! Generates regular expressions, and replies that match them or nearly do.

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

const REPLIES: usize = 10;

/// A piece of a pattern, and bytes that it matches in at least one dialect.
type Atom = (&'static str, &'static [u8]);

#[rustfmt::skip]
const ATOMS: &[Atom] = &[
    ("a", b"a"), ("b", b"b"), ("k", b"k"), ("S", b"S"), ("7", b"7"), ("_", b"_"), (" ", b" "),
    ("-", b"-"), ("&&", b"&&"), ("~~", b"~~"), (":", b":"), ("]", b"]"), ("}", b"}"), ("\"", b"\""),
    ("#", b"#"), ("ü", b"\xc3\xbc"), (".", b"\xfc"), (".", b"\n"), (".", b"\xe2\x84\xaa"), (".", b"\r"),
    (r"\n", b"\n"), (r"\r", b"\r"), (r"\t", b"\t"), (r"\f", b"\x0c"), (r"\a", b"\x07"),
    (r"\x00", b"\0"), (r"\xff", b"\xff"), (r"\xfc", b"\xc3\xbc"), (r"\x{41}", b"A"), (r"\.", b"."),
    (r"\\", b"\\"), (r"\$", b"$"), (r"\[", b"["), (r"\/", b"/"), (r"\-", b"-"), (r"\ ", b" "),
    (r"\d", b"7"), (r"\D", b"\xd9\xa3"), (r"\s", b"\x0b"), (r"\s", b"\xc2\x85"), (r"\S", b"\xa0"),
    (r"\w", b"k"), (r"\W", b"\xfc"), (r"\<", b"<"), (r"\>", b">"),
];
#[rustfmt::skip]
const PCRE_ATOMS: &[Atom] = &[
    (r"\0", b"\0"), (r"\012", b"\n"), (r"\e", b"\x1b"), (r"\xA", b"\n"), (r"\Qa.]\E", b"a.]"),
    ("{", b"{"), ("{a}", b"{a}"), ("{,}", b"{,}"), (r"\_", b"_"), (r"\v", b"\n"), ("[", b"["),
];
#[rustfmt::skip]
const AGENT_ATOMS: &[Atom] = &[
    (r"\u00fc", b"\xc3\xbc"), (r"\x{1f600}", b"\xf0\x9f\x98\x80"), (r"\v", b"\x0b"),
    (r"\p{Zs}", b"\xc2\xa0"), ("[a-k--b]", b"k"), ("[[^a]&&[a-k]]", b"b"), (r"(?-u:\b{start-half})", b""),
    (r"(?-u:\b{end-half})", b""), ("(?mR:^)", b""), ("(?mR:$)", b""), ("a++", b"aa"),
];
#[rustfmt::skip]
const MEMBERS: &[Atom] = &[
    ("a-k", b"b"), ("0-9", b"7"), ("+--", b","), ("Z-a", b"_"), (r"\x80-\xff", b"\xa0"), ("^", b"^"),
    (r"\x00-\x1f", b"\n"), ("$", b"$"), (r"\b", b"\x08"), ("[:upper:]", b"k"), ("[:^lower:]", b"S"),
    ("[:space:]", b"\x0b"), ("[:punct:]", b"$"), ("[:^print:]", b"\xfc"), ("[:alnum:]", b"7"),
];
const ANCHORS: &[&str] = &["^", "$", r"\A", r"\z", r"\Z", r"\b", r"\B"];
const FLAGS: &[&str] = &["i", "s", "m", "x", "U", "-i", "-m", "ms", "i-s"];
/// Each quantifier with a count that it allows.
#[rustfmt::skip]
const QUANTIFIERS: &[(&str, usize)] = &[
    ("?", 0), ("?", 1), ("*", 0), ("*", 2), ("+", 1), ("+", 3), ("*?", 1), ("+?", 2), ("??", 1),
    ("{2}", 2), ("{0}", 0), ("{1}", 1), ("{2,}", 3), ("{0,2}", 1), ("{1,3}?", 3),
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Dialect {
    Pcre,
    Agent,
}

pub struct Generator {
    dialect: Dialect,
    random: SmallRng,
    pattern: String,
}

impl Generator {
    pub fn new(dialect: Dialect, seed: u64) -> Generator {
        Generator {
            dialect,
            random: SmallRng::seed_from_u64(seed),
            pattern: String::new(),
        }
    }

    pub fn pattern_and_replies(&mut self) -> (String, Vec<Vec<u8>>) {
        if self.dialect == Dialect::Agent {
            self.maybe(0.5, &["(?-u)"]);
        }
        let sample = self.alternatives(0);
        let mut replies = vec![Vec::new(), [&sample[..], b"\n"].concat(), sample.clone()];
        replies.resize_with(REPLIES, || self.mutated(sample.clone()));
        (std::mem::take(&mut self.pattern), replies)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }

    /// Appends one of the texts to the pattern, with a probability.
    fn maybe(&mut self, probability: f64, texts: &[&str]) -> bool {
        let (text, is_taken) = (self.pick(texts), self.random.random_bool(probability));
        self.pattern.extend(is_taken.then_some(text));
        is_taken
    }

    /// Like the methods below, appends to the pattern and returns a likely match.
    fn alternatives(&mut self, depth: usize) -> Vec<u8> {
        let mut samples = vec![self.sequence(depth)];
        while self.maybe(0.2, &["|"]) {
            samples.push(self.sequence(depth));
        }
        samples.swap_remove(self.random.random_range(0..samples.len()))
    }

    fn sequence(&mut self, depth: usize) -> Vec<u8> {
        let (mut sample, often) = (Vec::new(), if depth == 0 { 0.35 } else { 0.08 });
        let flags = format!("(?{})", self.pick(FLAGS));
        self.maybe(often, &[&flags]);
        self.maybe(often, &["^"]);
        for _ in 0..self.random.random_range(1..4) {
            let once = self.element(depth);
            let (quantifier, count) = self.pick(QUANTIFIERS);
            sample.extend(once.repeat(if self.maybe(0.3, &[quantifier]) {
                count
            } else {
                1
            }));
            self.maybe(0.06, ANCHORS);
            self.maybe(0.03, &[&flags]);
        }
        self.maybe(often, &["$"]);
        sample
    }

    fn element(&mut self, depth: usize) -> Vec<u8> {
        let flagged = format!("(?{}:", self.pick(FLAGS));
        let named = format!("(?P<n{}>", self.pattern.len());
        if depth < 2 && self.maybe(0.15, &["(", "(?:", &flagged, &named]) {
            let sample = self.alternatives(depth + 1);
            self.pattern.push(')');
            return sample;
        }
        if self.maybe(0.2, &["[", "[", "[^"]) {
            let members = self.random.random_range(1..4);
            let samples: Vec<_> = (0..members).map(|_| self.atom(0.4, MEMBERS)).collect();
            self.pattern.push(']');
            return self.pick(&samples).to_vec();
        }
        let own = match self.dialect {
            Dialect::Pcre => PCRE_ATOMS,
            Dialect::Agent => AGENT_ATOMS,
        };
        self.atom(0.15, own).to_vec()
    }

    /// One of `special` with a probability, and otherwise a common atom.
    fn atom(&mut self, probability: f64, special: &[Atom]) -> &'static [u8] {
        let is_special = self.random.random_bool(probability);
        let (text, sample) = self.pick(if is_special { special } else { ATOMS });
        self.pattern += text;
        sample
    }

    fn mutated(&mut self, mut reply: Vec<u8>) -> Vec<u8> {
        for _ in 0..self.random.random_range(1..3) {
            let at = self.random.random_range(0..=reply.len());
            let end = reply.len().min(at + self.random.random_range(0..2));
            let (any, atom) = ([self.random.random()], self.pick(ATOMS).1);
            let new = self.pick::<&[u8]>(&[b"", b"\n", b"\r\n", b"\0", &any, atom, atom]);
            reply.splice(at..end, new.iter().copied());
        }
        if self.random.random_bool(0.2) {
            reply.make_ascii_uppercase();
        }
        reply
    }
}
