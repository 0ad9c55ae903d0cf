//! Searches the manual. Each search reads all of it, so that an idle agent holds no index.

use super::{INDEX, Manual, Section, links, sections, title};
use std::collections::{BTreeMap, BTreeSet};

/// The characters and the words of a query that count.
pub const QUERY_MAX: usize = 100;
const WORDS_MAX: usize = 8;
const HITS_MAX: usize = 20;
const EXCERPT_WORDS: usize = 32;
/// The words of an excerpt that precede its first match.
const LEAD_WORDS: usize = 6;
/// Words that say nothing about the subject of a question.
const FILLERS: &str = "a about after an and are at be but can did do does for from has have how i \
    in is it me must my of on our s should that the they this to was we what when where which why with";
/// What users type, and what the manual says instead. They apply in this order.
const REWORDINGS: [(&str, &str); 7] = [
    ("’", "'"),
    ("can't", "cannot"),
    ("won't", "not"),
    ("n't", " not"),
    (" not print", " cannot print"),
    ("nobody can", "cannot"),
    ("windows update", "patch"),
];
/// Like [`REWORDINGS`], for whole words. Most would otherwise find the logs or the clients' sessions.
const PHRASES: [(&str, &str); 11] = [
    ("logon", "sign web"),
    ("cannot log on", "sign web"),
    ("logout", "sign out"),
    ("log out", "sign out"),
    ("logoff", "sign out"),
    ("log off", "sign out"),
    ("locked out", "sign locked"),
    ("session timeout", "sign web session"),
    ("ports to open", "firewall ports requirements"),
    ("open ports", "firewall ports requirements"),
    ("decommission", "remove node"),
];
/// A word that users type, and the manual's term for one of its meanings. Both are searched.
const SYNONYMS: [(&str, &str); 4] = [
    ("login", "sign"),
    ("stuck", "hung"),
    ("test", "drill"),
    ("update", "upgrade"),
];
const SYNONYM_WEIGHT: f32 = 0.5;
const ENDINGS: [&str; 5] = ["ing", "ed", "es", "s", "e"];
/// No stem is cut shorter than this.
const SHORT_STEM: usize = 3;
/// BM25's k1: the weighted count at which a word earns half of its highest score.
const SATURATION: f32 = 16.0;
/// The least weight of a word. "Agent" and "server" are on most pages, but matter in a title.
const IDF_MIN: f32 = 0.7;

pub struct Query(Vec<Term>);

/// The beginning of a word to find and that of its synonym, in lower case.
struct Term {
    stem: String,
    synonym: Option<String>,
}

impl Term {
    fn new(typed: String) -> Term {
        let pair = SYNONYMS.iter().find(|(word, _)| stem(word) == typed);
        Term {
            stem: typed,
            synonym: pair.map(|(_, written)| stem(written)),
        }
    }

    fn count(&self, text: &str) -> f32 {
        let synonyms = self.synonym.as_ref().map_or(0.0, |stem| count(stem, text));
        count(&self.stem, text) + SYNONYM_WEIGHT * synonyms
    }
}

/// The section of a page that fits a query best.
pub struct Hit {
    pub url: &'static str,
    pub title: &'static str,
    pub section: Section,
}

impl Query {
    pub fn new(text: &str) -> Query {
        let mut text = text.to_ascii_lowercase();
        for (typed, written) in REWORDINGS {
            text = text.replace(typed, written);
        }
        let spaced = text.replace(|c: char| !c.is_alphanumeric() && c != '_', " ");
        let mut text = format!(" {spaced} ");
        for (typed, written) in PHRASES {
            text = text.replace(&format!(" {typed} "), &format!(" {written} "));
        }
        let words = text
            .split_whitespace()
            .filter(|word| !FILLERS.split(' ').any(|filler| filler == *word));
        let mut stems = Vec::from_iter(words.take(WORDS_MAX).map(stem));
        // "print" also finds "printer", which would count twice in a query that has both.
        for root in stems.clone().iter().filter(|root| root.len() > SHORT_STEM) {
            stems.retain(|stem| stem == root || !stem.starts_with(root.as_str()));
        }
        stems.sort();
        stems.dedup();
        Query(stems.into_iter().map(Term::new).collect())
    }

    /// The number of the query's words that occur in `text`.
    pub fn words_in(&self, text: &str) -> usize {
        self.0.iter().filter(|term| term.count(text) > 0.0).count()
    }

    /// The pages that fit the query, the best by BM25F first and the developers' last.
    pub fn search(&self, manual: Manual) -> Vec<Hit> {
        let pages = Vec::from_iter(manual.pages.iter().filter(|(url, ..)| *url != INDEX));
        let mut scores = vec![0.0_f32; pages.len()];
        let labels = link_labels(manual);
        for term in &self.0 {
            let counts = Vec::from_iter(
                pages
                    .iter()
                    .map(|(url, _, text)| weigh(term, url, text, &labels)),
            );
            let matching = counts.iter().filter(|count| **count > 0.0).count();
            let idf = IDF_MIN + ((pages.len() as f32 + 1.0) / (matching as f32 + 0.5)).ln();
            for (score, count) in scores.iter_mut().zip(counts) {
                *score += idf * count / (count + SATURATION);
            }
        }
        let mut ranked = Vec::from_iter(pages.into_iter().zip(scores));
        ranked.retain(|(_, score)| *score > 0.0);
        // Most readers want to know what to do.
        for ((url, ..), score) in &mut ranked {
            if matches!(directory(url), "tasks" | "outages" | "start") {
                *score *= 1.4;
            }
        }
        ranked.sort_by(|(_, a), (_, b)| b.total_cmp(a));
        ranked.sort_by_key(|((url, ..), _)| directory(url) == "dev");
        let best = ranked.into_iter().take(HITS_MAX);
        Vec::from_iter(best.filter_map(|((url, _, text), _)| self.hit(url, text)))
    }

    /// A page whose title matches opens at the top, unless a heading has more of the words.
    fn hit(&self, url: &'static str, text: &'static str) -> Option<Hit> {
        let title = title(text);
        let section = sections(text).min_by_key(|section| {
            let in_heading = self.words_in(section.heading);
            let title_matches = in_heading > 0 && section.heading == title;
            std::cmp::Reverse((in_heading, title_matches, self.words_in(section.text)))
        })?;
        Some(Hit {
            url,
            title,
            section,
        })
    }

    /// The first passage of `text` that has the most words of the query.
    pub fn excerpt(&self, text: &str) -> String {
        let words = Vec::from_iter(text.split_whitespace());
        let passage = |start: usize| {
            let end = words.len().min(start + EXCERPT_WORDS);
            let before = if start > 0 { "… " } else { "" };
            let after = if end < words.len() { " …" } else { "" };
            format!("{before}{}{after}", words[start..end].join(" "))
        };
        let matches = (0..words.len()).filter(|at| self.words_in(words[*at]) > 0);
        let starts = [0]
            .into_iter()
            .chain(matches.map(|at| at.saturating_sub(LEAD_WORDS)));
        let best = starts
            .map(passage)
            .min_by_key(|passage| WORDS_MAX - self.words_in(passage));
        best.unwrap_or_default()
    }
}

pub fn directory(url: &str) -> &str {
    url.split('/').nth(2).unwrap_or_default()
}

/// The labels of the links to each page, which describe it in other words than its own.
type LinkLabels = BTreeMap<&'static str, BTreeSet<String>>;

fn link_labels(manual: Manual) -> LinkLabels {
    let mut labels = LinkLabels::new();
    for link in manual.pages.iter().flat_map(|(_, html, _)| links(html)) {
        let target = link.url.split('#').next().unwrap_or_default();
        let label = link.label.to_ascii_lowercase();
        labels.entry(target).or_default().insert(label);
    }
    labels
}

/// Counts `term` on a page, with more weight in its names, its introduction, its headings and the
/// links to it.
fn weigh(term: &Term, url: &str, text: &'static str, labels: &LinkLabels) -> f32 {
    let file_name = url.rsplit('/').next().unwrap_or_default();
    let in_names = term.count(title(text)) + term.count(file_name);
    let incoming = labels.get(url).into_iter().flatten();
    let in_links: f32 = incoming.map(|label| term.count(label)).sum();
    let mut in_texts = sections(text).map(|s| term.count(s.text));
    let in_intro = in_texts.next().unwrap_or_default();
    let in_headings: f32 = sections(text).skip(1).map(|s| term.count(s.heading)).sum();
    let in_body = 3.0 * in_headings + in_intro + in_texts.sum::<f32>();
    // A long page needs more repetitions. A typical page has about 4300 bytes.
    let length = 0.5 + 0.5 * text.len() as f32 / 4300.0;
    32.0 * in_names + 4.0 * in_links + 2.0 * in_intro + in_body / length
}

fn count(stem: &str, text: &str) -> f32 {
    let text = text.to_ascii_lowercase();
    let found = text.match_indices(stem);
    found.filter(|(at, _)| is_word_at(&text, *at, stem)).count() as f32
}

/// Removes an English ending, so that "patching" finds "patch" and "patches".
fn stem(word: &str) -> String {
    let mut stems = ENDINGS.iter().filter_map(|end| word.strip_suffix(end));
    let Some(stem) = stems.find(|stem| stem.len() >= SHORT_STEM) else {
        return word.to_owned();
    };
    // "Stopped" must find "stop". A short stem keeps both letters, or "setting" would find "set".
    let is_verb = word.ends_with("ed") || word.ends_with("ing");
    let is_doubled = matches!(stem.as_bytes(), [.., a, b] if a == b && b.is_ascii_alphabetic());
    if is_verb && is_doubled && stem.len() > SHORT_STEM + 1 {
        return stem[..stem.len() - 1].to_owned();
    }
    stem.to_owned()
}

/// Whether the `stem` that was found at `at` begins a word. Only an ending may follow a short stem,
/// or "add" would find "address".
fn is_word_at(text: &str, at: usize, stem: &str) -> bool {
    if text[..at].ends_with(char::is_alphanumeric) {
        return false;
    }
    let mut following = text[at + stem.len()..].split(|c: char| !c.is_alphanumeric());
    let rest = following.next().unwrap_or_default();
    stem.len() > SHORT_STEM || rest.is_empty() || ENDINGS.contains(&rest)
}
