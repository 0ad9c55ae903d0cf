//! The access to domain controllers, which tests replace.

use ha_core::model::directory::Directory;
use ha_directory::{Account, SignInError, Unavailable};
use ha_node::environment::Boxed;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Connects to the first controller that answers. It sends no password.
pub(crate) type Connector =
    Arc<dyn Fn(&Directory) -> Boxed<Result<Connection, Unavailable>> + Send + Sync>;
type Bind = Box<dyn FnOnce(BindRequest) -> Boxed<Result<Account, SignInError>> + Send>;

pub(crate) struct Connection {
    pub(crate) bind: Bind,
}

pub(crate) struct BindRequest {
    pub(crate) name: String,
    pub(crate) password: Zeroizing<String>,
    /// The names of the groups whose SIDs are wanted.
    pub(crate) groups: Vec<String>,
}

pub(super) fn ldaps(settings: &Directory) -> Boxed<Result<Connection, Unavailable>> {
    let settings = settings.clone();
    Box::pin(async move {
        let connection = ha_directory::connect(&settings).await?;
        Ok(Connection {
            bind: Box::new(move |r| {
                Box::pin(async move { connection.sign_in(&r.name, &r.password, &r.groups).await })
            }),
        })
    })
}
