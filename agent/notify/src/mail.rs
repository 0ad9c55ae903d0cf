//! Sends email through an SMTP relay.
//!
//! | Case | Encryption |
//! |---|---|
//! | port 465 | implicit TLS, with certificate verification |
//! | with a login | mandatory STARTTLS, with certificate verification |
//! | otherwise | STARTTLS if offered, unverified, because the alternative is plain text |

mod advice;
mod content;
mod session;
mod starttls;

use crate::message::Message;
use crate::outcome::{Delivered, DeliveryError, FailureKind, Refusal, edit_texts};
use crate::proxy::HttpProxy;
use crate::redact::redact;
use crate::timeouts::{Timeouts, within};
use crate::{Sender, host_and_port, oauth};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use content::mailbox;
use ha_core::model::ChannelOptions;
use lettre::message::Mailbox;
use lettre::transport::smtp::extension::ClientId;
use session::Session;
use std::net::IpAddr;
use zeroize::Zeroizing;

const NO_UTF8: &str = "the address is not ASCII, and the server does not support SMTPUTF8";

/// Returns whether `text` is a valid email address, with or without a name.
pub fn is_address(text: &str) -> bool {
    mailbox(text).is_ok()
}

/// The settings of an email channel.
pub(crate) struct MailChannel<'a> {
    pub from: &'a str,
    pub to: &'a [String],
    pub mailer: &'a str,
    pub user: Option<&'a str>,
    pub options: &'a ChannelOptions,
}

#[derive(Clone, Copy)]
enum Login<'a> {
    Password(&'a str),
    Token(&'a str),
}

impl Login<'_> {
    /// The secret, and each line in which the server receives it.
    fn secret_texts(self, user: &str) -> Zeroizing<Vec<String>> {
        Zeroizing::new(match self {
            Login::Password(password) => {
                let plain = Zeroizing::new(format!("\0{user}\0{password}"));
                vec![
                    password.to_owned(),
                    STANDARD.encode(password),
                    STANDARD.encode(&*plain),
                ]
            }
            Login::Token(token) => vec![token.to_owned(), session::xoauth2(user, token)],
        })
    }
}

/// Without a message, the session ends once the server has accepted the sender and all recipients.
pub(crate) async fn send(
    message: Option<&Message>,
    channel: &MailChannel<'_>,
    sender: Sender<'_>,
    timeouts: Timeouts,
) -> Result<Delivered, DeliveryError> {
    let from = mailbox(channel.from)?;
    let user = channel.user.map_or(from.email.to_string(), str::to_owned);
    let options = channel.options;
    let proxy = HttpProxy::of(options, sender.proxy_password);
    let token = match (&options.oauth, sender.secret) {
        (Some(client), Some(secret)) => {
            Some(oauth::token(client, secret, proxy, timeouts.request).await?)
        }
        _ => None,
    };
    let login = match &token {
        Some(token) => Some(Login::Token(&token.value)),
        None => sender.secret.map(Login::Password),
    };
    let account = login.map(|login| (user.as_str(), login));
    let mut result = transfer(message, channel, account, sender.address, timeouts).await;
    if let Some(login) = login {
        edit_texts(&mut result, |text| redact(text, &login.secret_texts(&user)));
    }
    if let Some(token) = &token
        && let Err(error) = &mut result
        && error.kind == FailureKind::LoginRefused
    {
        token.forget();
        // The token may only have been revoked. The next attempt gets a new one.
        if token.is_cached {
            error.kind = FailureKind::Temporary;
        }
    }
    result.map_err(|error| error.context(format_args!("mail server {}", channel.mailer)))
}

async fn transfer(
    message: Option<&Message>,
    channel: &MailChannel<'_>,
    login: Option<(&str, Login<'_>)>,
    own_address: IpAddr,
    timeouts: Timeouts,
) -> Result<Delivered, DeliveryError> {
    let server = host_and_port(channel.mailer)?;
    let from = mailbox(channel.from)?;
    let to = channel.to.iter().map(|text| mailbox(text));
    let to = to.collect::<Result<Vec<_>, _>>()?;
    let hello = match own_address {
        IpAddr::V4(own) => ClientId::Ipv4(own),
        IpAddr::V6(own) => ClientId::Ipv6(own),
    };
    let prepare = async {
        let mut session = Session::connect(server, &hello, login.is_some(), timeouts).await?;
        let opened = async {
            match login {
                Some((user, Login::Password(password))) => session.log_in(user, password).await?,
                Some((user, Login::Token(token))) => session.log_in_with_token(user, token).await?,
                None => {}
            }
            match message {
                Some(message) => open_transaction(&mut session, message, &from, &to)
                    .await
                    .map(Some),
                None => test_addresses(&mut session, &from, &to)
                    .await
                    .map(|()| None),
            }
        };
        match opened.await {
            Ok(transaction) => Ok((session, transaction)),
            Err(error) => {
                session.quit().await;
                Err(error)
            }
        }
    };
    let (mut session, transaction) = within(timeouts.session, prepare).await??;
    let Some((mail, refused)) = transaction else {
        session.quit().await;
        return Ok(Delivered::default());
    };
    session.finish(&mail).await?;
    Ok(Delivered { refused })
}

/// Sends MAIL, RCPT and DATA. Returns the data to send, and the recipients that will not get it.
async fn open_transaction(
    session: &mut Session,
    message: &Message,
    from: &Mailbox,
    to: &[Mailbox],
) -> Result<(Vec<u8>, Vec<Refusal>), DeliveryError> {
    let (usable, mut refused) = usable_recipients(session, from, to)?;
    let mail = content::build(message, from, &usable)?;
    refused.extend(send_envelope(session, from, &usable, mail.is_ascii()).await?);
    if refused.len() == to.len() {
        return Err(all_refused(&refused));
    }
    session.start_data().await?;
    Ok((mail, refused))
}

/// Sends MAIL, RCPT and RSET, because a relay refuses only once it knows the addresses. One
/// permanently refused recipient fails the test, as that person would miss every alert.
async fn test_addresses(
    session: &mut Session,
    from: &Mailbox,
    to: &[Mailbox],
) -> Result<(), DeliveryError> {
    let (usable, mut refused) = usable_recipients(session, from, to)?;
    let mut addresses = usable.iter().copied().chain([from]);
    let is_ascii = addresses.all(|mailbox| mailbox.email.to_string().is_ascii());
    refused.extend(send_envelope(session, from, &usable, is_ascii).await?);
    session.reset().await;
    if refused.len() == to.len() {
        return Err(all_refused(&refused));
    }
    refused.retain(|refusal| refusal.is_permanent);
    if refused.is_empty() {
        return Ok(());
    }
    Err(refusal_error(&refused).context("a recipient was refused"))
}

/// Separates the recipients whose addresses the server supports from the others.
fn usable_recipients<'a>(
    session: &Session,
    from: &Mailbox,
    to: &'a [Mailbox],
) -> Result<(Vec<&'a Mailbox>, Vec<Refusal>), DeliveryError> {
    let utf8 = session.supports_utf8_addresses();
    let is_usable = |mailbox: &&Mailbox| utf8 || mailbox.email.to_string().is_ascii();
    if !is_usable(&from) {
        return Err(DeliveryError::permanent(NO_UTF8).context(&from.email));
    }
    let (usable, unusable): (Vec<_>, Vec<_>) = to.iter().partition(is_usable);
    let refusal = |mailbox: &Mailbox| Refusal {
        recipient: mailbox.email.to_string(),
        is_permanent: true,
        reply: NO_UTF8.to_owned(),
    };
    let refused: Vec<Refusal> = unusable.into_iter().map(refusal).collect();
    if usable.is_empty() {
        return Err(all_refused(&refused));
    }
    Ok((usable, refused))
}

/// Sends MAIL and RCPT. Returns the refused recipients.
async fn send_envelope(
    session: &mut Session,
    from: &Mailbox,
    to: &[&Mailbox],
    is_ascii: bool,
) -> Result<Vec<Refusal>, DeliveryError> {
    session.mail_from(&from.email, is_ascii).await?;
    let mut refused = Vec::new();
    for mailbox in to {
        refused.extend(session.recipient(&mailbox.email).await?);
    }
    Ok(refused)
}

fn all_refused(refused: &[Refusal]) -> DeliveryError {
    refusal_error(refused).context("every recipient was refused")
}

/// Nobody has the message, so it can be repeated if any refusal is temporary.
fn refusal_error(refused: &[Refusal]) -> DeliveryError {
    let kind = if refused.iter().all(|r| r.is_permanent) {
        FailureKind::Permanent
    } else {
        FailureKind::Temporary
    };
    let each = refused
        .iter()
        .map(|r| format!("{}: {}", r.recipient, r.reply));
    DeliveryError::new(kind, each.collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::tests::message;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    /// An endless line must not exhaust the memory of the VIP owner.
    #[tokio::test]
    async fn an_endless_server_reply_is_aborted() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap().to_string();
        let notification = message(&["server b/s is DOWN: L4CON"]);
        let to = ["ops@example.org".to_owned()];
        let sender = Sender {
            address: [127, 0, 0, 1].into(),
            secret: None,
            proxy_password: None,
        };
        let channel = MailChannel {
            from: "ha@example.org",
            to: &to,
            mailer: &at,
            user: None,
            options: &ChannelOptions::default(),
        };
        let sending = send(Some(&notification), &channel, sender, Timeouts::DEFAULT);
        let flooding = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            while stream.write_all(&[b'2'; 4096]).await.is_ok() {}
        };
        let (result, ()) = tokio::join!(sending, flooding);
        let error = result.unwrap_err().text;
        assert!(error.contains("SMTP response too large"), "{error}");
    }
}
