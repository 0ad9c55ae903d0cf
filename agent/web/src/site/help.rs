//! Serves the manual. It needs neither the cluster nor a sign-in, because it explains how to regain
//! both.

use super::{Ingress, Site};
use crate::form::Form;
use crate::manual::search::{QUERY_MAX, Query};
use crate::manual::{INDEX, title};
use crate::offload::offload_in;
use crate::response::{self, HttpResponse, status_of};
use crate::view::{Frame, help};
use http::StatusCode;
use http::request::Parts;
use maud::{Html, html};
use tokio::sync::Semaphore;

/// Anyone can search, so searches have their own queue, in which they delay no other page.
static SEARCHES: Semaphore = Semaphore::const_new(1);

impl Site {
    pub(super) async fn help(&self, head: &Parts, way: &Ingress, form: &Form) -> HttpResponse {
        let manual = self.manual.get().copied().unwrap_or_default();
        let path = head.uri.path();
        if let Some((_, kind, bytes)) = manual.pictures.iter().find(|(url, ..)| *url == path) {
            return response::build(StatusCode::OK, kind, response::full_body(*bytes));
        }
        // Only the header depends on the user.
        let caller = self.authenticate(head, way).ok();
        let typed = String::from_iter(form.get("q").chars().take(QUERY_MAX));
        let show = |status: StatusCode, title: &str, content: Html| {
            let frame = match &caller {
                Some(caller) => caller.frame(title, INDEX),
                None => Frame {
                    title,
                    here: INDEX,
                    ..Frame::default()
                },
            };
            let navigation = help::navigation(manual, path);
            response::page(status, help::help(frame, &typed, &content, &navigation))
        };
        if !typed.is_empty() {
            let query = Query::new(&typed);
            return match offload_in(&SEARCHES, move || help::results(manual, &query)).await {
                Ok(results) => show(StatusCode::OK, "Search results", results),
                Err(error) => response::text(status_of(&error), error.message()),
            };
        }
        match manual.pages.iter().find(|(url, ..)| *url == path) {
            Some((_, html, text)) => show(
                StatusCode::OK,
                title(text),
                Html::from_already_escaped_const(html),
            ),
            None => {
                let content = html! { h1 { "Not found" } p { "The manual has no such page. Search for its subject." } };
                show(StatusCode::NOT_FOUND, "Not found", content)
            }
        }
    }
}
