//! The error pages that the proxy sends when there is no server response.

use super::syntax::InvalidHttp;
use ha_core::routing::close::CloseReason;
use ha_core::routing::counters::SumCounter;
use http::StatusCode;

/// A status code and its explanation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ErrorPage {
    pub(super) status: StatusCode,
    sentence: &'static str,
}

impl ErrorPage {
    pub(super) const fn new(status: StatusCode, sentence: &'static str) -> ErrorPage {
        ErrorPage { status, sentence }
    }

    fn text(self) -> String {
        // HAProxy's spelling.
        let status = self.status.to_string().replace("Timeout", "Time-out");
        let sentence = self.sentence;
        format!("<html><body><h1>{status}</h1>\n{sentence}\n</body></html>\n")
    }

    /// The size in the session log. It matches HAProxy's page, which has no `Connection` header.
    pub(super) fn size(self) -> u64 {
        let text = self.text().len();
        let reason = self.status.canonical_reason().unwrap_or_default();
        let lines = [
            "cache-controlno-cache".len(),
            "content-typetext/html".len(),
            "content-length".len() + text.to_string().len(),
        ];
        size_of_head(reason.len(), lines.into_iter()) + text as u64
    }

    /// The page for a request that could not be parsed.
    pub(super) const fn for_request(invalid: InvalidHttp) -> ErrorPage {
        match invalid {
            InvalidHttp::Malformed => ErrorPage::new(
                StatusCode::BAD_REQUEST,
                "Your browser sent an invalid request.",
            ),
            InvalidHttp::TooLarge => ErrorPage::new(
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
                "Your browser sent headers that are too large.",
            ),
        }
    }

    /// The response without its body.
    pub(super) fn head(self) -> String {
        format!(
            "HTTP/1.1 {}\r\ncontent-type: text/html\r\ncache-control: no-cache\r\n\
             connection: close\r\ncontent-length: {}\r\n\r\n",
            self.status,
            self.text().len()
        )
    }

    /// The complete response.
    pub(super) fn whole(self) -> String {
        self.head() + &self.text()
    }
}

/// The header size that HAProxy logs. It counts its internal form: no separators, 20 extra bytes
/// for the status line and one for the end. `lines` yields each header's name and value length.
pub(super) fn size_of_head(reason: usize, lines: impl Iterator<Item = usize>) -> u64 {
    let first = 20 + "HTTP/1.1".len() + "200".len() + reason;
    (first + lines.sum::<usize>() + 1) as u64
}

/// The counter for responses with this status.
pub(super) fn class_of(status: u16) -> SumCounter {
    match status / 100 {
        1 => SumCounter::Answers1,
        2 => SumCounter::Answers2,
        3 => SumCounter::Answers3,
        4 => SumCounter::Answers4,
        5 => SumCounter::Answers5,
        _ => SumCounter::AnswersOther,
    }
}

/// The error page for a close reason, if the client gets one.
pub(super) fn page_of(reason: CloseReason) -> Option<ErrorPage> {
    use CloseReason as C;
    Some(match reason {
        C::BadRequest => ErrorPage::for_request(InvalidHttp::Malformed),
        C::RequestTimeout | C::ClientTimeout => ErrorPage::new(
            StatusCode::REQUEST_TIMEOUT,
            "Your browser did not send a complete request in time.",
        ),
        C::ServerAbort | C::BadAnswer => ErrorPage::new(
            StatusCode::BAD_GATEWAY,
            "The server returned an invalid or incomplete response.",
        ),
        C::ServerTimeout => ErrorPage::new(
            StatusCode::GATEWAY_TIMEOUT,
            "The server did not respond in time.",
        ),
        C::ConnectFailed
        | C::QueueTimeout
        | C::QueueFull
        | C::NoServer
        | C::NoFrontend
        | C::ServerDown
        | C::Maintenance
        | C::Drained
        | C::Killed
        | C::ActiveServerUp
        | C::ServerInactive
        | C::Resources => ErrorPage::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "No server is available to handle this request.",
        ),
        C::Internal => ErrorPage::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "An internal server error occurred.",
        ),
        C::Finished
        | C::Idle
        | C::ClientAbort
        | C::ClientGone
        | C::NoProxyHeader
        | C::TooManyOfClient
        | C::AgentsPort
        | C::LeaseEnded
        | C::Shutdown => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_states_its_status_and_length() {
        let page = page_of(CloseReason::ServerTimeout).unwrap();
        let whole = page.whole();
        let (head, text) = whole.split_once("\r\n\r\n").unwrap();
        assert!(
            head.starts_with("HTTP/1.1 504 Gateway Timeout\r\n"),
            "{head}"
        );
        assert!(
            head.ends_with(&format!("content-length: {}", text.len())),
            "{head}"
        );
        // HAProxy 2.6 logs this size for its 503 page.
        assert_eq!(page_of(CloseReason::NoServer).unwrap().size(), 217);
    }
}
