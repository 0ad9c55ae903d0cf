//! Handles one request: finds a server, retries where that is safe, and sends an error page if
//! the server does not respond.

use super::exchange_guard::ExchangeGuard;
use super::pages::{ErrorPage, page_of};
use super::relay::{Relay, Relayed};
use super::request::Request;
use super::session::HttpSession;
use super::socket::Socket;
use super::timers::Phase;
use crate::entry::Side;
use ha_core::routing::close::CloseReason;
use ha_core::routing::counters::SumCounter;
use http::Method;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

/// What follows an exchange on the client's connection.
pub(super) enum Next {
    Request,
    /// The caller must send the FIN at once, because the end of the response waits for it.
    Close {
        still_sending: bool,
    },
    /// Another protocol follows. These bytes from the server have yet to be sent.
    Tunnel(Vec<u8>),
}

/// Handles `request`, whose body starts in `input`. After an error the client must be reset.
pub(super) async fn exchange(
    session: &Rc<HttpSession>,
    client: &Socket<'_>,
    mut request: Request,
    input: &mut Vec<u8>,
) -> Result<Next, CloseReason> {
    let timers = session.timers();
    let record = ExchangeGuard::of(session, &request, timers.asked());
    let error_page = |reason, page: ErrorPage, request: &Request| {
        record.refuse(reason, page);
        let text = if request.method == Method::HEAD {
            page.head()
        } else {
            page.whole()
        };
        (
            text.into_bytes(),
            Next::Close {
                still_sending: request.has_body(),
            },
        )
    };
    let (unsent, next) = if let Err(page) = request.prepare(session.forwarded_headers()) {
        timers
            .entry()
            .frontend()
            .counts()
            .one(SumCounter::RequestErrors);
        error_page(CloseReason::BadRequest, page, &request)
    } else {
        match forward(session, client, &request, &record, input).await {
            Ok(relayed) if relayed.upgraded => {
                session.note_upgrade();
                (
                    Vec::new(),
                    Next::Tunnel([relayed.unsent, relayed.surplus].concat()),
                )
            }
            Ok(relayed) => {
                if !relayed.keep_server {
                    session.close_server_after_response();
                }
                if relayed.upload_complete {
                    record.request_delivered();
                }
                let next = if relayed.keep_client {
                    Next::Request
                } else {
                    Next::Close {
                        still_sending: !relayed.upload_complete,
                    }
                };
                (relayed.unsent, next)
            }
            Err(reason) => {
                let Some(page) = page_of(reason).filter(|_| timers.may_send_page()) else {
                    timers.note_failure(reason);
                    return Err(reason);
                };
                error_page(reason, page, &request)
            }
        }
    };
    record.complete();
    drop(record);
    batch_writes().await;
    match next {
        Next::Close { .. } => client.write_last(&unsent).await?,
        Next::Request | Next::Tunnel(_) => client.write(&unsent).await?,
    }
    Ok(next)
}

/// Lets the worker's other ready sessions read and parse first, so that their writes and this one
/// follow each other closely. A receiver on the same machine then wakes once for all of them, and
/// a wake-up costs more than a small write. `yield_now` would wait for the next poll for events.
async fn batch_writes() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Relays the request. A server may close a kept connection just as a request is sent, so a
/// replayable request gets a second attempt on a new connection.
async fn forward(
    session: &HttpSession,
    client: &Socket<'_>,
    request: &Request,
    record: &ExchangeGuard,
    input: &mut Vec<u8>,
) -> Result<Relayed, CloseReason> {
    let timers = session.timers();
    batch_writes().await;
    loop {
        let reused = session.connect(request.is_replayable()).await?;
        let result = {
            let (stream, closes) = session.begin_request().ok_or(CloseReason::Internal)?;
            let server = Socket::new(Side::Server, &stream, timers);
            let relay = Relay::new(client, &server, timers, request, record);
            relay.run(request.encode(closes), input).await
        };
        let reason = match result {
            Err(reason) if timers.phase() == Phase::Requesting => reason,
            responded => return responded,
        };
        tracing::debug!(client = %timers.entry().client(), ?reason, "no response was received");
        let worker = timers.worker();
        timers
            .entry()
            .review_request(worker.shared(), worker.coarse(), Some(reason));
        timers.stop_timers();
        let server = session.take_server();
        match reason {
            CloseReason::ServerAbort if reused && request.is_replayable() => continue,
            CloseReason::ServerAbort | CloseReason::BadAnswer => {
                if let Some(server) = &server {
                    server.trace().count_response_error();
                }
            }
            _ => timers.note_failure(reason),
        }
        return Err(reason);
    }
}
