//! An authenticated request, as a page's handler receives it.

use crate::Client;
use crate::form::Form;
use crate::host::{Host, WebUser};
use crate::view::Frame;
use ha_core::base::hex;
use ha_proto::control::{Asked, ConfigHistoryReply, ConfigHistoryRequest};
use std::net::IpAddr;
use std::sync::Arc;
use tonic::Status;

/// A request that has passed the role check and, if it is a POST, the CSRF checks.
pub struct PageRequest<'a> {
    pub caller: &'a Caller,
    /// The path segments that the route's `*` matched.
    pub parts: &'a [String],
    /// The body of a POST, or else the query.
    pub form: &'a Form,
    pub host: &'a Arc<dyn Host>,
}

impl PageRequest<'_> {
    /// Returns the idempotency key, with which a form that is submitted twice takes effect once.
    /// It covers the values, because a browser's Back button restores a form with its id.
    pub fn asked(&self) -> Result<Asked, Status> {
        // Another attempt can come from another session, or from a page that reorders the fields.
        let mut fields = Vec::from_iter(self.form.iter().filter(|(name, _)| *name != "token"));
        fields.sort_by_key(|(name, _)| *name);
        let values = serde_json::json!([self.parts, fields]).to_string();
        Ok(Asked {
            id: self.host.submission_id(&self.id()?, &values).to_string(),
            age_ms: 0,
        })
    }

    /// Returns the form's id, or a new one for a form that has none yet.
    pub fn id(&self) -> Result<String, Status> {
        if !self.form.get("id").is_empty() {
            return Ok(self.form.get("id").to_owned());
        }
        self.new_id()
    }

    pub fn new_id(&self) -> Result<String, Status> {
        let random = self.host.random().ok_or_else(|| {
            Status::internal(
                "cannot create a request id: the system's random number generator failed",
            )
        })?;
        Ok(hex::encode(&random[..16]))
    }
}

/// The authenticated sender of a request.
pub struct Caller {
    pub visitor: WebUser,
    pub from: Option<IpAddr>,
    /// The CSRF token. Empty for read-only access.
    pub token: String,
    pub is_anonymous: bool,
    /// The cluster's name, for the header of each page.
    pub cluster: String,
    /// The version that an Apply has just created. An error page confirms it too, so that a
    /// failover cannot make a successful change look failed.
    pub applied: Option<u64>,
}

impl Caller {
    /// Returns an API client that acts as this caller.
    pub fn client(&self) -> Client {
        (self.visitor.connect)(self.from)
    }

    /// The configuration versions. Only an admin gets their credentials.
    pub async fn config_history(
        &self,
        version: u64,
    ) -> Result<tonic::Response<ConfigHistoryReply>, Status> {
        let mut client = self.client();
        client
            .config_history(ConfigHistoryRequest { version })
            .await
    }

    pub fn frame<'a>(&'a self, title: &'a str, here: &'a str) -> Frame<'a> {
        Frame {
            title,
            cluster: &self.cluster,
            here,
            visitor: Some(&self.visitor),
            token: &self.token,
            applied: self.applied,
            ..Frame::default()
        }
    }
}
