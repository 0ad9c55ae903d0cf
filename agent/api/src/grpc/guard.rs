//! The layer in front of every service that authenticates and authorises each request.

use super::methods::permission_for;
use crate::error::RequestError;
use crate::permissions::{
    self, Caller, GuardContext, Permission, Principal, authenticate, authorize, may_read_journal,
};
use crate::sign_in::encoding;
use futures_util::future::{Either, Ready, ready};
use ha_core::base::id::NodeId;
use ha_core::state::trust::TrustState;
use ha_core::state::trust::sign_in::UserSession;
use ha_node::environment::Boxed;
use ha_node_transport::ON_BEHALF;
use ha_node_transport::listener::{ClientCredential, ConnectionInfo, RequestGuard};
use http_body_util::{BodyExt as _, Limited};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;

/// Marks a forwarded request, so that it is not forwarded again.
pub const FORWARDED: &str = "ha-forwarded";
/// The name and key of the user whose request is forwarded; absent for a local account.
pub const NAMED: &str = "ha-user";
/// Replaces [`NAMED`] for a domain account, and holds its session.
pub const DIRECTORY_SESSION: &str = "ha-directory-session";

/// Largest request of an unauthenticated client, in bytes.
pub const ANONYMOUS_BODY_MAX: usize = 16 << 10;

/// The layer that wraps a service in [`Guarded`].
#[derive(Clone)]
pub struct Guard(pub Arc<dyn GuardContext>);

/// Returns the caller that the guard identified. Fails if the service is not behind a guard.
pub fn principal<T>(request: &tonic::Request<T>) -> Result<Principal, Status> {
    request
        .extensions()
        .get::<Principal>()
        .cloned()
        .ok_or_else(|| Status::internal("the request bypassed authentication"))
}

impl<S> tower::Layer<S> for Guard {
    type Service = Guarded<S>;
    fn layer(&self, inner: S) -> Guarded<S> {
        Guarded {
            guard: self.clone(),
            inner,
        }
    }
}

impl Guard {
    fn admit(&self, request: &http::Request<Body>) -> Result<Principal, RequestError> {
        let needed = permission_for(request.uri().path()).ok_or_else(|| {
            RequestError::unimplemented(
                "this agent does not support the request: it may be older than the client",
            )
        })?;
        let connection = request
            .extensions()
            .get::<ConnectionInfo>()
            .ok_or_else(|| RequestError::internal("the request has no connection information"))?;
        let (live, facts) = (self.0.live(), self.0.facts());
        let mut caller = authenticate(&connection.credential, &live, &facts, self.0.wall())
            .or_else(|refused| {
                // A joining node has no certificate, or an obsolete one.
                if needed == Permission::Open {
                    Ok(Caller::Anonymous)
                } else {
                    Err(refused)
                }
            })?;
        if let Caller::Member(id) = caller
            && let Some(somebody) = forwarded_user(id, request.headers(), &facts.trust)?
        {
            caller = somebody;
        }
        authorize(&caller, needed)?;
        let directory = match (&caller, &connection.credential) {
            (Caller::User(..), ClientCredential::Session(session)) => session.directory.clone(),
            (Caller::Forwarded(..), _) => forwarded_session(request.headers())?,
            _ => None,
        };
        let named = match (&caller, &connection.credential) {
            _ if directory.is_some() => None,
            (Caller::User(name, _), ClientCredential::Certificate(identity)) => {
                Some((name.clone(), identity.key))
            }
            (Caller::User(name, _), ClientCredential::Session(session)) => {
                Some((name.clone(), session.key))
            }
            (Caller::User(name, _), ClientCredential::Password(_, key)) => {
                Some((name.clone(), *key))
            }
            (Caller::Forwarded(..), _) => request.headers().get(NAMED).and_then(|named| {
                let (name, key) = named.to_str().ok()?.split_once(' ')?;
                Some((name.to_owned(), key.parse().ok()?))
            }),
            _ => None,
        };
        if let Some(session) = &directory {
            permissions::check_directory_session(session, needed, &facts.trust)?;
        } else if needed == Permission::Journal {
            let name = named.as_ref().map(|(name, _)| name.as_str());
            may_read_journal(&caller, name, &facts.trust)?;
        }
        Ok(Principal {
            caller,
            from: connection.from,
            shows: connection.credential.clone(),
            named,
            directory,
        })
    }
}

type HttpResult = Result<http::Response<Body>, Infallible>;

/// A service behind the guard.
#[derive(Clone)]
pub struct Guarded<S> {
    guard: Guard,
    inner: S,
}

impl<S> tower::Service<http::Request<Body>> for Guarded<S>
where
    S: tower::Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Either<Ready<HttpResult>, Either<S::Future, Boxed<HttpResult>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        match self.guard.admit(&request) {
            Ok(principal) => {
                let anonymous = principal.caller == Caller::Anonymous;
                // Members' connections are never idle; they are closed only by age.
                let in_flight = match principal.caller {
                    Caller::Member(_) | Caller::Forwarded(..) => None,
                    _ => in_flight(&request),
                };
                request.extensions_mut().insert(principal);
                let request = if anonymous {
                    request.map(|body| Body::new(Limited::new(body, ANONYMOUS_BODY_MAX)))
                } else {
                    request
                };
                let answering = self.inner.call(request);
                Either::Right(match in_flight {
                    None => Either::Left(answering),
                    Some(in_flight) => {
                        Either::Right(Box::pin(until_answered(answering, in_flight)))
                    }
                })
            }
            Err(refused) => Either::Left(ready(Ok(Status::from(refused).into_http()))),
        }
    }
}

fn in_flight(request: &http::Request<Body>) -> Option<RequestGuard> {
    let connection = request.extensions().get::<ConnectionInfo>()?;
    Some(connection.slot.as_ref()?.begin_request())
}

/// Counts the request as in flight until the last byte of its response.
async fn until_answered(
    answering: impl Future<Output = HttpResult>,
    in_flight: RequestGuard,
) -> HttpResult {
    let answer = answering.await?;
    Ok(answer.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _under_way = &in_flight;
            frame
        }))
    }))
}

fn forwarded_session(headers: &http::HeaderMap) -> Result<Option<Arc<UserSession>>, RequestError> {
    let Some(value) = headers.get(DIRECTORY_SESSION) else {
        return Ok(None);
    };
    match value.to_str().ok().and_then(encoding::from_header) {
        Some(session) => Ok(Some(Arc::new(session))),
        None => Err(RequestError::invalid_argument(
            "malformed forwarded request: invalid session",
        )),
    }
}

/// Reads the forwarded user from a member's request headers.
fn forwarded_user(
    member: NodeId,
    headers: &http::HeaderMap,
    trust: &TrustState,
) -> Result<Option<Caller>, RequestError> {
    let text = |name: &str| {
        let value = headers.get(name).map(http::HeaderValue::to_str);
        value.transpose().map_err(|_| {
            RequestError::invalid_argument(format!(
                "header {name} contains characters other than visible ASCII"
            ))
        })
    };
    permissions::forwarded_user(member, text(ON_BEHALF)?, text(NAMED)?, trust)
}
