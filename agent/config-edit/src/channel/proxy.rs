//! The fields for a channel's HTTP proxy and its login.

use super::{NewSecret, PROXY_PASSWORD, secret_field};
use crate::form::{Field, Filled, Input, Place, Result};
use crate::tree;
use toml_edit::Item;

pub(super) fn fields(channel: &Item) -> [Field; 3] {
    let text = |key, label| Field::new(key, label, Input::Text).value(tree::text(channel, key));
    [
        text("proxy", "Web proxy")
            .help("For example proxy.example.org:3128. Leave this empty to connect directly.")
            .keys(&["notify.proxy"])
            .remedy("enter a host and a port, such as proxy.example.org:3128, without a login"),
        text("proxy_user", "Proxy user name")
            .help("Leave this empty if the proxy needs no login.")
            // A cluster that is not yet upgraded names the key without its table.
            .keys(&["notify.proxy_user", "proxy_user"]),
        secret_field(
            PROXY_PASSWORD,
            "Proxy password",
            channel.get("proxy_secret").is_none(),
        ),
    ]
}

/// An empty proxy or user name also removes the stored login.
pub(super) fn write(channel: &mut Item, input: &Filled, random: u32) -> Result<Option<NewSecret>> {
    let [proxy, user, password] =
        ["proxy", "proxy_user", PROXY_PASSWORD].map(|name| input.get(name));
    if input.is_changed("proxy") {
        let scheme = if proxy.contains("://") { "" } else { "http://" };
        let url = (!proxy.is_empty()).then(|| format!("{scheme}{proxy}").into());
        tree::set(channel, "proxy", url);
    }
    let is_new_user = input.is_changed("proxy_user") && !user.is_empty();
    if proxy.is_empty() || user.is_empty() {
        if is_new_user || !password.is_empty() {
            // An error at the password makes the web UI forget one that was entered by mistake.
            let field = if password.is_empty() {
                "proxy_user"
            } else {
                PROXY_PASSWORD
            };
            return Err(Place::Field(field).error("a proxy login needs a proxy and a user name"));
        }
        tree::set(channel, "proxy_user", None);
        tree::set(channel, "proxy_secret", None);
        return Ok(None);
    }
    if is_new_user {
        tree::set(channel, "proxy_user", Some(user.into()));
    }
    match (password, channel.get("proxy_secret").is_some()) {
        ("", true) => Ok(None),
        ("", false) => Err(Place::Field(PROXY_PASSWORD).error("a user name needs a password")),
        _ => Ok(Some(NewSecret::set(
            channel,
            "proxy_secret",
            password,
            random,
        ))),
    }
}
