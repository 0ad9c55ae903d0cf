//! The life of an HTTP session: one exchange after another, then a close or an upgrade.

use super::exchange::{Next, exchange};
use super::headers::ForwardedHeaders;
use super::pages::ErrorPage;
use super::request::Request;
use super::server::ServerConnection;
use super::session::HttpSession;
use super::socket::{HeadError, Socket};
use super::timers::{HttpTimers, Phase};
use crate::dispatch::ServerHold;
use crate::entry::Side;
use crate::tcp::relay::CloseMode;
use crate::tcp::stream::Stream;
use futures_util::FutureExt as _;
use ha_core::model::{ForwardFor, HttpMode};
use ha_core::routing::close::CloseReason;
use ha_core::routing::session_log::HttpLogFields;
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::timeout;

/// How long input is discarded after an invalid request.
const LINGER_INVALID: Duration = Duration::from_millis(500);
/// How long the rest of a rejected upload is discarded.
const LINGER_UPLOAD: Duration = Duration::from_secs(30);
/// Discarding also ends when the client has been silent for this long.
const LINGER_SILENCE: Duration = Duration::from_secs(2);

/// How an HTTP session ended.
pub(crate) enum HttpOutcome {
    Ended(CloseReason, CloseMode),
    Upgraded(Box<Upgraded>),
}

/// A session that continues in TCP mode.
pub(crate) struct Upgraded {
    pub(crate) held: ServerHold<Stream>,
    /// The bytes from the client and from the server that have yet to be forwarded.
    pub(crate) buffered: [Vec<u8>; 2],
    /// The request, for the session log.
    pub(crate) by: Option<Box<HttpLogFields>>,
}

/// Whether the client is in its frontend's `forwardfor_except`.
fn is_excepted(timers: &HttpTimers) -> bool {
    let (entry, counted) = (timers.entry(), timers.worker().counted_view());
    let frontend = entry.frontend_in(&counted.view().routes);
    let mut networks = frontend.into_iter().flat_map(|f| &f.spec.forwardfor_except);
    networks.any(|network| network.contains(entry.client().ip()))
}

/// Serves a client's requests.
pub(crate) async fn serve(
    timers: Rc<HttpTimers>,
    client: Rc<Stream>,
    mode: HttpMode,
) -> HttpOutcome {
    let forwardfor = if is_excepted(&timers) {
        ForwardFor::Keep
    } else {
        mode.forwardfor
    };
    let Some(forwarded_headers) = ForwardedHeaders::of(forwardfor, timers.entry().ends()) else {
        return HttpOutcome::Ended(CloseReason::Internal, CloseMode::Reset);
    };
    let session = HttpSession::new(timers.clone(), client.clone(), forwarded_headers);
    let client = Socket::new(Side::Client, &client, &timers);
    // The box keeps this large future out of the sessions of TCP mode.
    let mut requests = Box::pin(serve_requests(&session, &client, mode.request_timeout));
    let result = poll_fn(|cx| {
        let result = requests.as_mut().poll(cx);
        if timers.phase() == Phase::AwaitingRequest {
            session.poll_idle_server(cx);
        }
        result
    })
    .await;
    result.unwrap_or_else(|reason| HttpOutcome::Ended(reason, CloseMode::Reset))
}

async fn serve_requests(
    session: &Rc<HttpSession>,
    client: &Socket<'_>,
    request_timeout: Duration,
) -> Result<HttpOutcome, CloseReason> {
    let timers = session.timers();
    let mut input = Vec::new();
    let (reason, linger) = loop {
        let within = if request_timeout.is_zero() {
            timers.client_timeout()
        } else {
            request_timeout
        };
        // An idle connection holds no buffer.
        if input.is_empty() {
            input = Vec::new();
        }
        let reading = client.read_head(&mut input, Request::parse);
        let read = if within.is_zero() {
            Ok(reading.await)
        } else {
            timeout(within, reading).await
        };
        let request = match read {
            Ok(Ok(request)) => request,
            Ok(Err(HeadError::Eof)) if input.is_empty() => break (CloseReason::Finished, None),
            Ok(Err(HeadError::Eof)) => {
                client.delivered().await?;
                return Err(CloseReason::ClientAbort);
            }
            Ok(Err(HeadError::Aborted(reason))) => return Err(reason),
            Ok(Err(HeadError::Invalid(invalid))) => {
                client
                    .write(ErrorPage::for_request(invalid).whole().as_bytes())
                    .await?;
                break (CloseReason::BadRequest, Some(LINGER_INVALID));
            }
            Err(_) if client.is_delivered() => {
                return Ok(HttpOutcome::Ended(
                    CloseReason::RequestTimeout,
                    CloseMode::Close,
                ));
            }
            // A client that is still receiving the previous response is not late.
            Err(_) => {
                client.delivered().await?;
                continue;
            }
        };
        match exchange(session, client, request, &mut input).await? {
            Next::Request => {}
            Next::Close { still_sending } => {
                break (
                    CloseReason::Finished,
                    still_sending.then_some(LINGER_UPLOAD),
                );
            }
            Next::Tunnel(from_server) => {
                let held = session.take_server().and_then(ServerConnection::into_hold);
                let held = held.ok_or(CloseReason::Internal)?;
                let (buffered, by) = ([input, from_server], session.take_upgrade_request());
                return Ok(HttpOutcome::Upgraded(Box::new(Upgraded {
                    held,
                    buffered,
                    by,
                })));
            }
        }
    };
    drop(session.take_server());
    match close(client, linger).await {
        Ok(()) => Ok(HttpOutcome::Ended(reason, CloseMode::Close)),
        Err(CloseReason::ClientTimeout) => Err(CloseReason::ClientTimeout),
        Err(_) => Err(reason),
    }
}

/// Sends EOF and waits until the client has everything. Its input is discarded meanwhile: input on
/// a closed socket causes a reset, which would destroy the response (RFC 9112, section 9.6).
async fn close(client: &Socket<'_>, linger: Option<Duration>) -> Result<(), CloseReason> {
    client.finish_writing();
    if let Some(linger) = linger {
        let _ = timeout(linger, discard(client, LINGER_SILENCE)).await;
    }
    // The delivery is polled first, so that a client that never stops sending cannot starve it.
    let delivered = tokio::select! {
        biased;
        delivered = client.delivered() => delivered,
        () = discard(client, Duration::MAX) => return client.delivered().await,
    };
    let _ = client.read(&mut Vec::new()).now_or_never();
    delivered
}

/// Discards input until the client closes or falls silent.
async fn discard(client: &Socket<'_>, silence: Duration) {
    let mut input = Vec::new();
    while let Ok(Ok(1..)) = timeout(silence, client.read(&mut input)).await {
        input.clear();
    }
}
