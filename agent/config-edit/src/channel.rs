//! Adds, changes and removes notification channels, and keeps their credentials out of the file.

mod microsoft;
mod proxy;

use crate::draft::{Draft, name_field, named_table};
use crate::form::{EditForm, Field, Filled, Input, Place, Result};
use crate::tree;
use ha_core::model::secrets::generated_name;
use std::net::Ipv6Addr;
use toml_edit::{Item, Value};

/// The names of all fields with [`Input::Secret`].
pub const SECRET_FIELDS: [&str; 6] = [
    "password",
    "url",
    "key",
    PROXY_PASSWORD,
    PASSPHRASE,
    REPEATED_PASSPHRASE,
];
pub(crate) const PASSPHRASE: &str = "passphrase";
/// The second secret field of the form for backups.
pub const REPEATED_PASSPHRASE: &str = "repeat";
/// The second secret field of a channel's form.
pub const PROXY_PASSWORD: &str = "proxy_password";
const PLACEHOLDER: &str = "{secret}";
const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
const PAGERDUTY_EU_URL: &str = "https://events.eu.pagerduty.com/v2/enqueue";
const REGIONS: [(&str, &str); 2] = [("us", "United States"), ("eu", "European Union")];
const FORMATS: [(&str, &str); 3] = [
    ("json", "JSON"),
    ("teams", "Microsoft Teams"),
    ("slack", "Slack"),
];
/// Each value of a channel's `severity`, and what the channel then sends.
pub const SEVERITIES: [(&str, &str); 4] = [
    ("crit", "Outages only"),
    ("warning", "Outages and warnings"),
    ("notice", "Outages, warnings and planned work"),
    ("info", "All events"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelKind {
    Email,
    /// Email with an OAuth login. The relay without a login is plain email.
    Microsoft365,
    Webhook,
    PagerDuty,
}

/// A value for the secret store. Store it before the text that refers to it is applied.
pub struct NewSecret {
    pub name: String,
    pub value: String,
}

impl NewSecret {
    /// Makes the channel's `key` refer to a new secret.
    fn set(channel: &mut Item, key: &str, value: &str, random: u32) -> NewSecret {
        let name = generated_name(&tree::text(channel, "name"), random);
        tree::set(channel, key, Some(name.as_str().into()));
        NewSecret {
            name,
            value: value.to_owned(),
        }
    }

    /// Whether an agent's note is about this secret. The API sends notes as text, which differs
    /// between releases, so only the generated name can identify one.
    pub(crate) fn is_named_in(&self, note: &str) -> bool {
        note.split([' ', '`']).any(|word| word == self.name)
    }
}

/// `None` for syslog and programs.
fn kind_of(channel: &Item) -> Option<ChannelKind> {
    match channel.get("webhook") {
        Some(_) if tree::text(channel, "format") == "pagerduty" => Some(ChannelKind::PagerDuty),
        Some(_) => Some(ChannelKind::Webhook),
        None if microsoft::tenant(channel).is_some() => Some(ChannelKind::Microsoft365),
        None => channel.get("mail").map(|_| ChannelKind::Email),
    }
}

fn secret_field(name: &'static str, label: &str, is_new: bool) -> Field {
    Field::new(name, label, Input::Secret).help(match is_new {
        true => "It is stored encrypted, and never shown again.",
        false => "Leave this empty to keep the stored value.",
    })
}

fn region_field(url: &str) -> Field {
    Field::new("region", "Service region", Input::choice(REGIONS))
        .help("The address of an account in the European Union ends in eu.pagerduty.com.")
        .value(match url {
            PAGERDUTY_URL => "us",
            PAGERDUTY_EU_URL => "eu",
            _ => "other",
        })
        .required(true)
}

fn fields(kind: Option<ChannelKind>, channel: &Item) -> Vec<Field> {
    let is_new = channel.is_none();
    let text =
        |name, label, key| Field::new(name, label, Input::Text).value(tree::text(channel, key));
    let word = |key, default| channel.get(key).and_then(Item::as_str).unwrap_or(default);
    let secret = |name, label| secret_field(name, label, is_new);
    // With a password and no user, the sender is the login.
    let login = match ["user", "oauth", "secret"].map(|key| channel.get(key).is_some()) {
        [false, false, true] => "from",
        _ => "user",
    };
    let mut fields = match kind {
        Some(ChannelKind::Email | ChannelKind::Microsoft365) => vec![
            text("to", "Recipients", "mail")
                .help("Separate addresses with commas.")
                .keys(&["notify.mail"])
                .remedy("enter up to 64 addresses such as ops@example.org")
                .required(true),
            text("from", "Sender", "from")
                .keys(&["notify.from"])
                .remedy("enter an address such as ha-agent@example.org")
                .required(true),
            text("mailer", "Mail server", "mailer")
                .help("For example mail.example.org or 10.0.0.25:2525. Microsoft 365 relays without a login at your domain's MX host, which ends in mx.microsoft or mail.protection.outlook.com. The default port is 25, or 587 with a login. The server must accept mail from every node.")
                .keys(&["notify.mailer"])
                .remedy("enter a host name or an IP address, with a colon before any port")
                .required(true),
            text("user", "User name", login)
                .help("Leave this empty if the mail server needs no login."),
            secret(
                "password",
                channel
                    .get("oauth")
                    .map_or("Password", |_| "OAuth client secret"),
            ),
        ],
        Some(ChannelKind::Webhook) => vec![
            secret("url", "URL")
                .keys(&["notify.webhook"])
                .required(is_new),
            Field::new("format", "Format", Input::choice(FORMATS))
                .value(word("format", "json"))
                .keys(&["notify.format"]),
        ],
        Some(ChannelKind::PagerDuty) => vec![
            secret("key", "Integration key").required(is_new),
            region_field(word("webhook", PAGERDUTY_URL)),
        ],
        None => Vec::new(),
    };
    if kind == Some(ChannelKind::Microsoft365) {
        fields = microsoft::fields(fields, channel);
    }
    let listed = channel
        .get("events")
        .map(|_| ("events", "The events listed in the configuration"));
    let severity = Field::new(
        "severity",
        "Send",
        Input::choice(SEVERITIES.into_iter().chain(listed)),
    );
    fields.push(
        severity
            .value(listed.map_or(word("severity", "warning"), |(value, _)| value))
            .required(true),
    );
    if kind.is_some_and(|kind| kind != ChannelKind::Email) || channel.get("oauth").is_some() {
        fields.extend(proxy::fields(channel));
    }
    fields
}

pub(crate) fn new_form(kind: ChannelKind) -> EditForm {
    let (title, name) = match kind {
        ChannelKind::Email => ("Add an email channel", "email"),
        ChannelKind::Microsoft365 => ("Add a Microsoft 365 channel", "m365"),
        ChannelKind::Webhook => ("Add a webhook channel", "webhook"),
        ChannelKind::PagerDuty => ("Add a PagerDuty channel", "pagerduty"),
    };
    let mut fields = fields(Some(kind), &Item::None);
    fields.insert(0, name_field(&["notify.name"]).value(name));
    EditForm::new(title.to_owned(), fields)
}

fn find(draft: &Draft, name: &str) -> Result<usize> {
    draft.find("notify", "channel", name)
}

pub(crate) fn form(draft: &Draft, name: &str) -> Result<EditForm> {
    let channel = &draft.document["notify"][find(draft, name)?];
    Ok(EditForm::new(
        format!("Change channel {name}"),
        fields(kind_of(channel), channel),
    ))
}

pub(crate) fn add(
    draft: &mut Draft,
    kind: ChannelKind,
    input: &Filled,
    random: u32,
) -> Result<Vec<NewSecret>> {
    let mut channel = named_table(input.get("name"));
    if kind == ChannelKind::Microsoft365 {
        microsoft::prepare(&mut channel);
    }
    if kind == ChannelKind::PagerDuty {
        tree::set(&mut channel, "webhook", Some(PAGERDUTY_URL.into()));
        tree::set(&mut channel, "format", Some("pagerduty".into()));
    }
    let secrets = write(&mut channel, input, random)?;
    tree::push(draft.document.as_item_mut(), "notify", channel);
    Ok(secrets)
}

pub(crate) fn change(
    draft: &mut Draft,
    name: &str,
    input: &Filled,
    random: u32,
) -> Result<Vec<NewSecret>> {
    let at = find(draft, name)?;
    write(&mut draft.document["notify"][at], input, random)
}

pub(crate) fn remove(draft: &mut Draft, name: &str) -> Result<()> {
    let at = find(draft, name)?;
    tree::remove(draft.document.as_item_mut(), "notify", at);
    if draft.config.notifies.len() == 1 {
        draft
            .notes
            .push("no channel remains, so an outage will send no alert".to_owned());
    }
    Ok(())
}

fn write(channel: &mut Item, input: &Filled, random: u32) -> Result<Vec<NewSecret>> {
    if input.is_changed("region") {
        let url = match input.get("region") {
            "eu" => PAGERDUTY_EU_URL,
            _ => PAGERDUTY_URL,
        };
        tree::set(channel, "webhook", Some(url.into()));
    }
    microsoft::write(channel, input);
    let own = write_common(channel, input, random)?;
    // The two secrets need different names.
    let of_proxy = proxy::write(channel, input, !random)?;
    Ok(own.into_iter().chain(of_proxy).collect())
}

fn write_common(channel: &mut Item, input: &Filled, random: u32) -> Result<Option<NewSecret>> {
    if input.is_changed("to") {
        tree::set_list(
            channel,
            "mail",
            recipients(input.get("to")),
            tree::plain,
            str::eq_ignore_ascii_case,
        );
    }
    let value = match (input.get("url").trim(), input.get("key").trim()) {
        ("", "") => input.get("password"),
        ("", key) => key,
        (url, _) => set_url(channel, url)?,
    };
    if input.is_changed("severity") {
        tree::rename(channel, "events", "severity");
    }
    for key in ["from", "user", "format", "severity"] {
        if input.is_changed(key) {
            tree::set(channel, key, input.toml(key));
        }
    }
    if input.is_changed("mailer") {
        tree::set(channel, "mailer", Some(mailer(input).into()));
    }
    if !value.is_empty() {
        return Ok(Some(NewSecret::set(channel, "secret", value, random)));
    }
    let has = |key| channel.get(key).is_some();
    if has("user") && !has("secret") {
        return Err(Place::Field("password").error("a user name needs a password"));
    }
    if input.is_changed("user") && !has("user") && !has("oauth") {
        tree::set(channel, "secret", None);
    }
    Ok(None)
}

/// The mail server with its port. A login needs STARTTLS, which servers offer on port 587.
pub(crate) fn mailer(input: &Filled) -> String {
    let has_login = ["user", "password", "tenant"]
        .iter()
        .any(|name| !input.get(name).is_empty());
    let port = if has_login { 587 } else { 25 };
    match input.get("mailer") {
        host if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{port}"),
        host if host.ends_with(']') || !host.contains(':') => format!("{host}:{port}"),
        whole => whole.to_owned(),
    }
}

/// Splits at commas and semicolons, except in a quoted name.
fn recipients(list: &str) -> Vec<Value> {
    let mut is_quoted = false;
    let parts = list.split(|c| {
        is_quoted ^= c == '"';
        !is_quoted && matches!(c, ',' | ';')
    });
    parts
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(Value::from)
        .collect()
}

/// Writes the scheme and the host, and returns the rest, which can contain a token.
fn set_url<'a>(channel: &mut Item, url: &'a str) -> Result<&'a str> {
    let field = Place::Field("url");
    if !ha_config::is_url(url) || url.contains(PLACEHOLDER) {
        return Err(field.error(
            "enter the whole URL, beginning with https:// or http://, without a user name",
        ));
    }
    let host = url.find("://").map_or(0, |at| at + 3);
    let end = url[host..]
        .find(['/', '?', '#'])
        .map_or(url.len(), |at| host + at);
    let (origin, rest) = url.split_at(end);
    let rest = rest.strip_prefix('/').unwrap_or(rest);
    let headers = channel.get("headers").and_then(Item::as_table_like);
    let mut values = headers
        .into_iter()
        .flat_map(|h| h.iter())
        .filter_map(|(_, v)| v.as_str());
    let has_other_use = values.any(|value| value.contains(PLACEHOLDER))
        || (channel.get("secret").is_some()
            && !tree::text(channel, "webhook").contains(PLACEHOLDER));
    drop(values);
    match (rest, has_other_use) {
        ("", true) => {}
        ("", false) => tree::set(channel, "secret", None),
        (_, true) => return Err(field.error("the channel's secret is a signing key or a header, so it cannot also hold the URL: change `webhook` with `ha-cli config edit`")),
        (_, false) => {}
    }
    let path = if rest.is_empty() { "" } else { PLACEHOLDER };
    tree::set(channel, "webhook", Some(format!("{origin}/{path}").into()));
    Ok(rest)
}
