//! Writes a parsed pattern of the agent as a PCRE pattern on bytes, without flags.

use super::{DEPTH_MAX, PatternError, literal};
use regex_syntax::hir::{Class, Hir, HirKind, Look, Repetition};
use regex_syntax::utf8::Utf8Sequences;

/// PCRE rejects a compiled pattern above 64 KiB.
const SIZE_MAX: usize = 60_000;
/// The compiled size of a class, and of a group with its quantifier.
const CLASS_SIZE: usize = 33;
const GROUP_SIZE: usize = 16;
/// Maximum UTF-8 forms of one class. `.` has 8, and `\w` about a thousand.
const FORMS_MAX: usize = 32;

#[derive(Clone)]
struct Pcre {
    text: String,
    /// An upper estimate of the compiled size.
    size: usize,
    /// A quantifier would apply to all of it.
    is_atom: bool,
}

impl Pcre {
    fn byte_class(ranges: &[(u8, u8)]) -> Pcre {
        let range = |&(first, last): &(u8, u8)| match last - first {
            0 => literal(first),
            _ => format!("{}-{}", literal(first), literal(last)),
        };
        let members: String = ranges.iter().map(range).collect();
        let (text, size) = match ranges {
            [] => (r"[^\x00-\xff]".to_owned(), CLASS_SIZE),
            [(first, last)] if first == last => (members, 2),
            _ => (format!("[{members}]"), CLASS_SIZE),
        };
        Pcre {
            text,
            size,
            is_atom: true,
        }
    }

    fn joined(parts: Vec<Pcre>, separator: &str) -> Pcre {
        let texts: Vec<&str> = parts.iter().map(|part| part.text.as_str()).collect();
        Pcre {
            text: texts.join(separator),
            size: parts
                .iter()
                .map(|part| part.size + 3 * separator.len())
                .sum(),
            is_atom: matches!(&parts[..], [only] if only.is_atom),
        }
    }

    fn sequence(parts: impl IntoIterator<Item = Pcre>) -> Pcre {
        Pcre::joined(parts.into_iter().collect(), "")
    }

    fn any_of(parts: Vec<Pcre>) -> Pcre {
        Pcre::joined(parts, "|").into_atom()
    }

    fn into_atom(self) -> Pcre {
        if self.is_atom {
            return self;
        }
        Pcre {
            text: format!("(?:{})", self.text),
            size: self.size + GROUP_SIZE,
            is_atom: true,
        }
    }

    fn repeated(self, min: u32, max: Option<u32>) -> Pcre {
        let quantifier = match (min, max) {
            (1, Some(1)) => return self,
            (0, Some(1)) => "?".to_owned(),
            (0, None) => "*".to_owned(),
            (1, None) => "+".to_owned(),
            (_, None) => format!("{{{min},}}"),
            (_, Some(max)) if min == max => format!("{{{min}}}"),
            (_, Some(max)) => format!("{{{min},{max}}}"),
        };
        let atom = self.into_atom();
        // PCRE compiles a group once for each repetition.
        let copies = max.unwrap_or(min).max(1) as usize;
        Pcre {
            text: atom.text + &quantifier,
            size: (atom.size + GROUP_SIZE).saturating_mul(copies),
            is_atom: false,
        }
    }
}

pub(super) fn write(pattern: &Hir) -> Result<String, PatternError> {
    node(pattern, 0).map(|pcre| pcre.text)
}

fn node(hir: &Hir, depth: usize) -> Result<Pcre, PatternError> {
    // A group is up to four levels of the tree.
    if depth > 4 * DEPTH_MAX {
        return Err(PatternError::TooLarge);
    }
    let each = |parts: &[Hir]| -> Result<Vec<Pcre>, PatternError> {
        parts.iter().map(|part| node(part, depth + 1)).collect()
    };
    let pcre = match hir.kind() {
        HirKind::Empty => Pcre::sequence([]),
        HirKind::Literal(bytes) => {
            Pcre::sequence(bytes.0.iter().map(|&b| Pcre::byte_class(&[(b, b)])))
        }
        HirKind::Class(class) => {
            let (single, longer) = forms(class)?;
            Pcre::any_of(single.into_iter().chain(longer).collect())
        }
        HirKind::Look(look) => Pcre {
            text: assertion(*look)?.to_owned(),
            size: CLASS_SIZE + 3 * GROUP_SIZE,
            is_atom: false,
        },
        HirKind::Repetition(repeat) => repetition(repeat, depth)?,
        HirKind::Capture(group) => node(&group.sub, depth + 1)?,
        HirKind::Concat(parts) => Pcre::sequence(each(parts)?),
        HirKind::Alternation(parts) => Pcre::any_of(each(parts)?),
    };
    (pcre.size <= SIZE_MAX)
        .then_some(pcre)
        .ok_or(PatternError::TooLarge)
}

fn repetition(repeat: &Repetition, depth: usize) -> Result<Pcre, PatternError> {
    let once = node(&repeat.sub, depth + 1)?;
    // Each repetition of a group uses PCRE's small stack, so runs of ASCII stay outside the group.
    if let (HirKind::Class(class), None) = (repeat.sub.kind(), repeat.max)
        && let (Some(single), longer) = forms(class)?
        && !longer.is_empty()
    {
        let required = (repeat.min > 0).then(|| once.repeated(repeat.min, Some(repeat.min)));
        let run = single.repeated(0, None);
        let more = Pcre::sequence([Pcre::any_of(longer), run.clone()]).repeated(0, None);
        return Ok(Pcre::sequence(required.into_iter().chain([run, more])));
    }
    Ok(once.repeated(repeat.min, repeat.max))
}

/// Splits a class into its single bytes and its longer UTF-8 forms.
fn forms(class: &Class) -> Result<(Option<Pcre>, Vec<Pcre>), PatternError> {
    let (mut single, mut longer) = (Vec::new(), Vec::new());
    match class {
        Class::Bytes(class) => single.extend(class.iter().map(|r| (r.start(), r.end()))),
        Class::Unicode(class) => {
            for form in class
                .iter()
                .flat_map(|r| Utf8Sequences::new(r.start(), r.end()))
            {
                match form.as_slice() {
                    [only] => single.push((only.start, only.end)),
                    _ if longer.len() == FORMS_MAX => {
                        return Err(PatternError::Unicode(r"a large class (`\d`, `\w` or `\p`)"));
                    }
                    bytes => longer.push(Pcre::sequence(
                        bytes.iter().map(|r| Pcre::byte_class(&[(r.start, r.end)])),
                    )),
                }
            }
        }
    }
    let has_single = !single.is_empty() || longer.is_empty();
    Ok((has_single.then(|| Pcre::byte_class(&single)), longer))
}

fn assertion(look: Look) -> Result<&'static str, PatternError> {
    Ok(match look {
        Look::Start => "^",
        Look::End => r"\z",
        Look::StartLF => r"(?<![^\n])",
        Look::EndLF => r"(?![^\n])",
        Look::StartCRLF => r"(?<![^\r\n])(?!(?<=\r)\n)",
        Look::EndCRLF => r"(?![^\r\n])(?!(?<=\r)\n)",
        Look::WordAscii => r"\b",
        Look::WordAsciiNegate => r"\B",
        Look::WordStartAscii => r"\b(?<!\w)",
        Look::WordEndAscii => r"\b(?!\w)",
        Look::WordStartHalfAscii => r"(?<!\w)",
        Look::WordEndHalfAscii => r"(?!\w)",
        _ => {
            return Err(PatternError::Unicode(
                r"a word boundary (`\b`, `\B`, `\<` or `\>`)",
            ));
        }
    })
}
