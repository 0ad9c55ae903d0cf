//! The web UI, the HAProxy-compatible statistics and runtime socket, and Prometheus metrics.
//!
//! This crate is a client of the Control API. It makes every request as the signed-in user, so that
//! user's role applies. It has no access to the replicated state, Raft or the proxy.
//!
//! ```text
//!   browser, scraper, script --> this crate --Client--> the agent's Control service
//!
//!   server          listening sockets and limits (`ha-cli ui` tunnels straight to `site`)
//!   site, routes    authentication, authorisation and request handlers
//!   pages           the forms, one module for each job
//!   actions         changes that users can make
//!   screen          the pages that show the cluster's state
//!   snapshot, live  the data on a page, and its live updates
//!   manual          the built-in manual and its search
//!   view            HTML
//!   haproxy         statistics, metrics and runtime socket
//! ```

#![forbid(unsafe_code)]

mod actions;
mod connections;
mod form;
pub mod haproxy;
mod health;
mod host;
mod live;
mod manual;
mod offload;
mod pages;
mod request;
mod response;
mod routes;
mod screen;
mod server;
mod sign_in;
mod site;
mod snapshot;
#[cfg(test)]
mod testing;
mod traffic_samples;
mod view;

pub use connections::{CONNECTIONS_MAX, ConnectionCounts};
pub use form::BODY_MAX;
pub use ha_admin_client::bundle::this_agent;
pub use host::{
    ClientFactory, DirectoryTest, DirectoryTestError, DirectoryTestResult, Host, WebUser,
};
pub use manual::Manual;
pub use response::{Body, HttpResponse};
pub use server::{
    ByteStream, HEADERS_MAX, Listener, ListenerOptions, READ_TIMEOUT, TlsHandshake, WRITE_TIMEOUT,
    serve,
};
pub use sign_in::{LINK_TTL, SESSION_TTL, SIGN_IN_FAILURE_WINDOW, SIGN_IN_FAILURES_MAX};
pub use site::{Ingress, Site};

use ha_proto::control::control_client::ControlClient;
use std::convert::Infallible;
use tonic::body::Body as GrpcBody;
use tower::util::BoxCloneSyncService;

/// An in-process client of the agent's Control service that acts as one user.
pub type Client = ControlClient<
    BoxCloneSyncService<http::Request<GrpcBody>, http::Response<GrpcBody>, Infallible>,
>;
