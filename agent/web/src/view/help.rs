//! The pages of the manual, and the results of a search in it.

use super::{Frame, page};
use crate::manual::contents::{Chapter, chapters};
use crate::manual::search::{QUERY_MAX, Query, directory};
use crate::manual::{INDEX, Manual};
use maud::{Html, html};

/// Puts the link to the index and the search form above `content`. The navigation comes last, so
/// that a phone and a screen reader begin with the page.
pub fn help(frame: Frame<'_>, query: &str, content: &Html, navigation: &Html) -> Html {
    let main = html! {
        div.manual {
            form role="search" action=(INDEX) {
                a href=(INDEX) { "Contents" }
                input type="search" name="q" value=(query) maxlength=(QUERY_MAX)
                    placeholder="Search the manual" aria-label="Search the manual";
                button { "Search" }
            }
            article { (content) }
            (navigation)
        }
    };
    page(frame, main)
}

/// The table of contents, opened at the page `current`.
pub fn navigation(manual: Manual, current: &str) -> Html {
    html! {
        nav aria-label="Manual" { (chapter_list(&chapters(manual), current)) }
    }
}

fn chapter_list(chapters: &[Chapter], current: &str) -> Html {
    html! {
        @for chapter in chapters {
            details open[chapter.contains(current)] {
                summary { (Html::from_already_escaped_const(chapter.heading)) }
                @for entry in &chapter.entries {
                    a href=(Html::from_already_escaped_const(entry.url)) aria-current=[(entry.url == current).then_some("page")] {
                        (Html::from_already_escaped_const(entry.label))
                    }
                }
                (chapter_list(&chapter.subchapters, current))
            }
        }
    }
}

pub fn results(manual: Manual, query: &Query) -> Html {
    let hits = query.search(manual);
    html! {
        h1 { "Search results" }
        @if hits.is_empty() {
            p { "No page has these words. Try other words, or look at the " a href=(INDEX) { "contents" } "." }
        }
        @for hit in hits {
            p.hit {
                @if hit.section.heading == hit.title {
                    a href=(hit.url) { (hit.title) }
                } @else {
                    a href={ (hit.url) "#" (hit.section.anchor) } { (hit.title) " › " (hit.section.heading) }
                }
                " " span.identifier { (directory(hit.url)) }
                br;
                @for word in query.excerpt(hit.section.text).split(' ') {
                    @if query.words_in(word) > 0 { mark { (word) } } @else { (word) }
                    " "
                }
            }
        }
    }
}
