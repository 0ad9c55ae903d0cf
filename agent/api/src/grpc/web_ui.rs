//! The web UI's RPCs: sign-in links, and the HTTP requests that `ha-cli ui` tunnels.

use super::in_process::InProcessApi;
use crate::api::Api;
use crate::backup::Backups;
use crate::context::Context;
use crate::error::RequestError;
use crate::permissions::{Caller, GuardContext as _, Principal};
use crate::sign_in::SignIns;
use crate::web_access::may_sign_in;
use futures_util::future::BoxFuture;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::state::request::RequestId;
use ha_core::state::trust::{Access, Digest};
use ha_node_transport::listener::{ClientCredential, SessionCredential};
use ha_os::dns::ReverseDns;
use ha_proto::control as pb;
use ha_web::{
    DirectoryTest, DirectoryTestError, DirectoryTestResult, HttpResponse, Ingress, LINK_TTL, Site,
    WebUser,
};
use http::{HeaderName, HeaderValue, Method, Request, Uri};
use http_body_util::BodyExt as _;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Response, Status};

/// The response to one browser request.
pub type WebStream = Pin<Box<dyn Stream<Item = Result<pb::PagePiece, Status>> + Send>>;

/// The only browser headers that are passed on.
const HEADERS: [&str; 5] = ["accept", "content-type", "host", "last-event-id", "origin"];

/// A weak reference to this node's web UI, set once it has started.
#[derive(Clone, Default)]
pub struct WebUiHandle(Arc<OnceLock<Weak<WebUi>>>);

/// A running web UI.
pub struct WebUi {
    pub site: Arc<Site>,
    clients: InProcessApi,
    /// The base URL, such as `https://node-1:8404`, or `None` if only `ha-cli ui` can reach it.
    base_url: Option<String>,
    pub cx: Arc<Context>,
}

impl WebUiHandle {
    /// Starts the web UI, which runs until the returned value is dropped.
    pub fn open(&self, clients: InProcessApi, api: &Api, base_url: Option<String>) -> Arc<WebUi> {
        let cx = api.cx.clone();
        let host = WebHost {
            sign_ins: api.sign_ins.clone(),
            backups: api.backups.clone(),
            clients: clients.clone(),
            cx: cx.clone(),
            reverse_dns: ReverseDns::system(),
        };
        let opened = Arc::new(WebUi {
            site: Site::new(Arc::new(host)),
            clients,
            base_url,
            cx,
        });
        // Each node opens its web UI only once.
        self.0.set(Arc::downgrade(&opened)).ok();
        opened
    }

    fn opened(&self) -> Result<Arc<WebUi>, RequestError> {
        let opened = self.0.get().and_then(Weak::upgrade);
        opened.ok_or_else(|| RequestError::unavailable("the web UI is starting: try again"))
    }

    /// Creates a link that signs a browser in as the caller.
    pub(super) fn link(&self, principal: &Principal) -> Result<pb::PageLinkReply, RequestError> {
        let opened = self.opened()?;
        let (facts, own) = (opened.cx.consensus.facts(), opened.cx.member.address);
        let of_cluster = || Some(crate::web_access::url(facts.trust.enabled_web_ui()?, own));
        let Some(at) = opened.base_url.clone().or_else(of_cluster) else {
            return Err(RequestError::failed_precondition(
                "the web UI is not enabled on this node: use `ha-cli ui`, or run `ha-cli ui enable --allow NETWORK`",
            ));
        };
        let path = opened.site.link(opened.web_user(principal)?);
        let path = path.ok_or_else(|| {
            RequestError::internal(
                "cannot create a sign-in link: the system's random number generator failed",
            )
        })?;
        Ok(pb::PageLinkReply {
            url: format!("{at}{path}"),
            expires_ms: (opened.cx.wall() + LINK_TTL).0,
        })
    }

    /// Handles a tunnelled browser request.
    pub(super) async fn answer(
        &self,
        principal: &Principal,
        asked: pb::PageRequest,
    ) -> Result<Response<WebStream>, Status> {
        let opened = self.opened()?;
        let way = Ingress::Tunnel {
            visitor: opened.web_user(principal)?,
            from: principal.from,
            session: asked.session.clone(),
        };
        let answer = opened.site.handle(request(asked)?, way).await;
        Ok(Response::new(pieces(answer)))
    }
}

impl WebUi {
    fn web_user(&self, principal: &Principal) -> Result<WebUser, RequestError> {
        let (name, access) = match &principal.caller {
            Caller::User(name, access) => (name, *access),
            Caller::Local(user, access) => (user, *access),
            _ => {
                return Err(RequestError::permission_denied(
                    "web UI requests cannot be forwarded: connect to this node directly as a user",
                ));
            }
        };
        Ok(web_user(
            &self.cx,
            &self.clients,
            name,
            access,
            &principal.shows,
        ))
    }
}

fn web_user(
    cx: &Arc<Context>,
    clients: &InProcessApi,
    name: &str,
    access: Access,
    shows: &ClientCredential,
) -> WebUser {
    let (clients, shows) = (clients.clone(), shows.clone());
    let (cx, credential) = (cx.clone(), shows.clone());
    WebUser {
        name: name.to_owned(),
        access,
        is_local: matches!(shows, ClientCredential::Local(..)),
        is_directory: matches!(&shows, ClientCredential::Session(s) if s.directory.is_some()),
        has_sign_in_password: false,
        is_valid: Arc::new(move || cx.authenticate(&credential).is_ok()),
        connect: Arc::new(move |from| clients.client(shows.clone(), from)),
    }
}

fn request(asked: pb::PageRequest) -> Result<Request<bytes::Bytes>, RequestError> {
    let wrong = |what: &str| {
        RequestError::invalid_argument(format!("malformed HTTP request: invalid {what}"))
    };
    let method: Method = asked.method.parse().map_err(|_| wrong("method"))?;
    let target: Uri = asked.target.parse().map_err(|_| wrong("URI"))?;
    let mut request = Request::new(asked.body.into());
    (*request.method_mut(), *request.uri_mut()) = (method, target);
    for header in asked.headers {
        if !HEADERS.contains(&header.name.as_str()) {
            continue;
        }
        let name: HeaderName = header.name.parse().map_err(|_| wrong("header name"))?;
        let value: HeaderValue = header.value.parse().map_err(|_| wrong("header value"))?;
        request.headers_mut().insert(name, value);
    }
    Ok(request)
}

/// Streams the status and headers, then the body.
fn pieces(answer: HttpResponse) -> WebStream {
    let (head, body) = answer.into_parts();
    let headers = head.headers.iter().filter_map(|(name, value)| {
        Some(pb::PageHeader {
            name: name.as_str().to_owned(),
            value: value.to_str().ok()?.to_owned(),
        })
    });
    let first = pb::PagePiece {
        status: head.status.as_u16().into(),
        headers: headers.collect(),
        body: Vec::new(),
    };
    let rest = body.into_data_stream().map(|piece| {
        let body = piece.map_or_else(|never| match never {}, |bytes| bytes.to_vec());
        Ok(pb::PagePiece {
            body,
            ..pb::PagePiece::default()
        })
    });
    Box::pin(tokio_stream::once(Ok(first)).chain(rest))
}

/// Gives the web UI access to this agent.
struct WebHost {
    backups: Arc<Backups>,
    sign_ins: Arc<SignIns>,
    clients: InProcessApi,
    cx: Arc<Context>,
    reverse_dns: ReverseDns,
}

impl ha_web::Host for WebHost {
    fn sign_in<'a>(
        &'a self,
        session: [u8; 32],
        from: IpAddr,
        name: &'a str,
        password: &'a str,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            if !may_sign_in(&self.cx.facts(), from) {
                return Err(Status::permission_denied(format!(
                    "Your address {from} is not in a network that may sign in. An administrator can change the list with `ha-cli ui enable --allow`."
                )));
            }
            Ok(self
                .sign_ins
                .sign_in(Digest(session), from, name, password)
                .await?)
        })
    }
    fn reverse_dns(&self) -> &ReverseDns {
        &self.reverse_dns
    }
    fn cluster_name(&self) -> String {
        self.cx.facts().config.name.clone()
    }
    fn directory_domain(&self) -> Option<String> {
        Some(self.cx.facts().config.directory.as_ref()?.domain.clone())
    }
    fn test_directory<'a>(
        &'a self,
        from: Option<IpAddr>,
        user: &'a WebUser,
        test: DirectoryTest,
    ) -> BoxFuture<'a, Result<DirectoryTestResult, DirectoryTestError>> {
        Box::pin(async move {
            // A test connects to any address, so only a user who could save the settings may run it.
            if user.access < Access::Admin || !(user.is_valid)() {
                let refusal = Status::permission_denied("a test sign-in requires the admin role");
                return Err(DirectoryTestError::Other(refusal));
            }
            let from = from.unwrap_or(Ipv4Addr::LOCALHOST.into());
            self.sign_ins.directory.test(from, test).await
        })
    }
    fn session(&self, session: [u8; 32], from: IpAddr) -> Option<WebUser> {
        let (sessions, id) = (self.sign_ins.sessions.clone(), Digest(session));
        let cx = self.cx.clone();
        let find = move || sessions.find(id).filter(|_| may_sign_in(&cx.facts(), from));
        let (found, access) = find()?;
        let facts = self.cx.facts();
        let user = facts.trust.user_of(&found)?;
        let credential = ClientCredential::Session(SessionCredential {
            name: found.name.clone(),
            key: found.key,
            access,
            directory: user.is_from_directory().then(|| Arc::new(found.clone())),
            is_open: Arc::new(move || find().is_some()),
        });
        Some(WebUser {
            has_sign_in_password: user.password.is_some(),
            ..web_user(&self.cx, &self.clients, &found.name, access, &credential)
        })
    }
    fn sign_out(&self, session: [u8; 32], from: IpAddr) -> BoxFuture<'_, bool> {
        Box::pin(self.sign_ins.sessions.end(Digest(session), from))
    }
    fn note_link(&self, from: IpAddr, user: &WebUser) {
        let kind = if user.is_local { "local account " } else { "" };
        self.sign_ins
            .note_link(from, format!("{kind}{}", user.name));
    }
    fn note_failure(&self, from: IpAddr, name: &str) {
        self.sign_ins.note_failure(from, name);
    }
    fn check_password(&self, user: &str, password: &str) -> Result<(), Status> {
        ha_trust::password::check(user, password)
            .map_err(|error| Status::invalid_argument(error.to_string()))
    }

    fn by_password(&self, name: &str, password: &str) -> Option<WebUser> {
        let shows = ClientCredential::Password(name.to_owned(), ha_trust::password_key(password));
        self.cx.authenticate(&shows).ok()?;
        Some(web_user(
            &self.cx,
            &self.clients,
            name,
            Access::Viewer,
            &shows,
        ))
    }
    fn anonymous_user(&self) -> WebUser {
        let credential = ClientCredential::Address;
        web_user(
            &self.cx,
            &self.clients,
            "reader",
            Access::Viewer,
            &credential,
        )
    }
    fn check_passphrase(&self, passphrase: &str) -> Result<(), Status> {
        ha_trust::passphrase::check_length(passphrase)
            .map_err(|error| Status::invalid_argument(error.to_string()))
    }
    fn encrypt_backup(
        &self,
        passphrase: String,
        content: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, Status>> {
        Box::pin(async { Ok(crate::backup::encrypt(passphrase, content).await?) })
    }
    fn latest_backup(&self) -> Option<Timestamp> {
        self.backups.latest_scheduled()
    }
    fn node_urls(&self) -> Vec<(String, String)> {
        let facts = self.cx.consensus.facts();
        let Some(web) = facts.trust.enabled_web_ui() else {
            return Vec::new();
        };
        let mut urls: Vec<_> = facts
            .members
            .values()
            .map(|m| (m.name.clone(), crate::web_access::url(web, m.address)))
            .collect();
        urls.sort();
        urls
    }
    fn node(&self) -> &str {
        &self.cx.member.name
    }
    fn random(&self) -> Option<[u8; 32]> {
        ha_trust::random().ok()
    }
    fn digest(&self, bytes: &[u8]) -> [u8; 32] {
        ha_trust::digest(bytes).0
    }
    fn submission_id(&self, form: &str, values: &str) -> RequestId {
        let live = self.cx.trust.live();
        let form = live.keyring.seal.hash("form, id", form.as_bytes());
        let values = live.keyring.seal.hash("form, values", values.as_bytes());
        self.cx
            .consensus
            .facts()
            .answers
            .submission_id(&form, &values)
    }
    fn now(&self) -> Instant {
        self.cx.env.clock.now()
    }
    fn wall(&self) -> Timestamp {
        self.cx.wall()
    }
}
