//! The HTTP proxy of a channel, with its Basic login (RFC 7617).

use crate::outcome::{DeliveryError, FailureKind};
use ha_core::model::ChannelOptions;
use ureq::Proxy;

#[derive(Clone, Copy)]
pub(crate) struct HttpProxy<'a> {
    /// The URL has no credentials, so errors may quote it.
    pub url: &'a str,
    login: Option<(&'a str, &'a str)>,
}

impl<'a> HttpProxy<'a> {
    pub(crate) fn of(options: &'a ChannelOptions, password: Option<&'a str>) -> Option<Self> {
        Some(HttpProxy {
            url: options.proxy.as_deref()?,
            login: options.proxy_user.as_deref().zip(password),
        })
    }

    pub(crate) fn build(self) -> Result<Proxy, DeliveryError> {
        let invalid =
            |_: ureq::Error| DeliveryError::permanent("invalid proxy: use http://HOST:PORT");
        let proxy = Proxy::new(self.url).map_err(invalid)?;
        // Only in a tunnel does a refusal by the proxy differ from one by the receiver.
        let mut builder = Proxy::builder(proxy.protocol())
            .host(proxy.host())
            .port(proxy.port())
            .force_tunnel(true);
        if let Some((user, password)) = self.login {
            builder = builder.username(user).password(password);
        }
        builder.build().map_err(invalid)
    }
}

/// Describes `error` if it is the proxy's status 407, or the 401 that Tinyproxy sends for a wrong
/// password. The HTTP client reports the status only as text.
pub(crate) fn login_error(error: &ureq::Error, proxy: Option<&Proxy>) -> Option<DeliveryError> {
    let ureq::Error::ConnectProxyFailed(reason) = error else {
        return None;
    };
    let (_, status @ ("401" | "407")) = reason.rsplit_once('/')? else {
        return None;
    };
    Some(match proxy?.username() {
        // Quick retries with a wrong password would lock the account.
        Some(_) => DeliveryError::new(
            FailureKind::LoginRefused,
            format!(
                "the proxy refused the login ({status}): check the proxy user name and password, and that the proxy allows Basic authentication"
            ),
        ),
        None => DeliveryError::temporary(format!(
            "the proxy requires a login ({status}): add a proxy user name and password to the channel"
        )),
    })
}
