//! The fields of an email channel that logs in to Microsoft 365 with OAuth.

use crate::form::{Field, Filled, Input};
use crate::tree;
use toml_edit::Item;

const MAILER: &str = "smtp.office365.com:587";
const BEFORE_TENANT: &str = "https://login.microsoftonline.com/";
const AFTER_TENANT: &str = "/oauth2/v2.0/token";

/// `None` unless the channel has Microsoft's usual token endpoint. A form leaves any other alone.
pub(super) fn tenant(channel: &Item) -> Option<&str> {
    let url = channel.get("oauth")?.get("token_url")?.as_str()?;
    url.strip_prefix(BEFORE_TENANT)?.strip_suffix(AFTER_TENANT)
}

/// Turns the fields of an email channel into those for Microsoft 365.
pub(super) fn fields(email: Vec<Field>, channel: &Item) -> Vec<Field> {
    let is_new = channel.is_none();
    let client_id = channel
        .get("oauth")
        .map(|oauth| tree::text(oauth, "client_id"));
    let adapt = |field: Field| match field.name {
        "from" => vec![field.help("The application needs access to this mailbox.")],
        "mailer" if is_new => vec![field.value(MAILER).help("")],
        "mailer" => vec![field.help("")],
        "user" if is_new => Vec::new(),
        "user" => vec![field.help("Leave this empty to log in as the sender.")],
        "password" => vec![
            Field::new("tenant", "Directory (tenant) ID", Input::Name)
                .help("The application's Overview page in Microsoft Entra shows both IDs.")
                .value(tenant(channel).unwrap_or_default())
                .required(true),
            Field::new("client_id", "Application (client) ID", Input::Text)
                .help("The application needs the permission SMTP.SendAsApp.")
                .value(client_id.as_deref().unwrap_or_default())
                .keys(&["notify.oauth.client_id"])
                .required(true),
            Field::new("password", "Client secret value", Input::Secret)
                .help(field.help)
                .required(is_new),
        ],
        _ => vec![field],
    };
    email.into_iter().flat_map(adapt).collect()
}

/// Writes the keys of a new channel that no changed field would write.
pub(super) fn prepare(channel: &mut Item) {
    tree::set(channel, "mailer", Some(MAILER.into()));
    tree::set(channel, "oauth", Some(tree::inline_table()));
}

pub(super) fn write(channel: &mut Item, input: &Filled) {
    if input.is_changed("tenant") {
        let url = [BEFORE_TENANT, input.get("tenant"), AFTER_TENANT].concat();
        tree::set(&mut channel["oauth"], "token_url", Some(url.into()));
    }
    if input.is_changed("client_id") {
        tree::set(&mut channel["oauth"], "client_id", input.toml("client_id"));
    }
}
