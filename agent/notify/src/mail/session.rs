//! The commands of one SMTP session (RFC 5321), each with a timeout and a classified error.

use super::{advice, starttls};
use crate::limited::LimitedStream;
use crate::outcome::{DeliveryError, FailureKind, Refusal};
use crate::timeouts::{Timeouts, connect_within, within};
use crate::tls::{self, Trust};
use crate::with_causes;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lettre::Address;
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS, Mechanism};
use lettre::transport::smtp::client::{
    AsyncSmtpConnection, AsyncTokioStream, Certificate, CertificateStore, TlsParameters,
};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt, Rset};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use lettre::transport::smtp::response::Response;
use std::error::Error as _;
use std::fmt::Display;
use std::time::Duration;

/// The port for SMTP with implicit TLS.
const IMPLICIT_TLS_PORT: u16 = 465;
/// The reply that asks for the next line of a login.
const CHALLENGE: u16 = 334;
/// The wait after a 4xx reply to a login. It prevents a burst of logins, but is short because the
/// reply does not mean a wrong password (RFC 4954, section 6) and a critical alert may be waiting.
const LOGIN_RETRY_AFTER: Duration = Duration::from_secs(60);
const PASSWORD_ADVICE: &str = "check the user name and the password";
const TOKEN_ADVICE: &str = "check that the application has SMTP.SendAsApp, a service principal in Exchange, and access to the sender's mailbox";

pub(super) struct Session {
    connection: AsyncSmtpConnection,
    timeouts: Timeouts,
    /// Why STARTTLS failed, if the session is in plain text for that reason.
    tls_failure: Option<String>,
}

impl Session {
    /// Connects, greets, and starts TLS as the table in [`super`] describes.
    pub(super) async fn connect(
        (host, port): (&str, u16),
        hello: &ClientId,
        with_login: bool,
        timeouts: Timeouts,
    ) -> Result<Session, DeliveryError> {
        let mut session = Session::open((host, port), hello, timeouts).await?;
        let is_offered = session.connection.can_starttls();
        if port == IMPLICIT_TLS_PORT || !(with_login || is_offered) {
            return Ok(session);
        }
        if !is_offered {
            return Err(DeliveryError::temporary(
                "STARTTLS is not offered, and a login is never sent unencrypted: use port 587 or 465, or remove `secret`",
            ));
        }
        let opportunistic = !with_login;
        let tls = tls_parameters(host, opportunistic)?;
        let started = session.connection.starttls(tls, hello);
        match within(timeouts.smtp_reply, started).await? {
            Ok(()) => Ok(session),
            // Opportunistic TLS failed, for example on an old protocol version. Use plain text.
            Err(e) if opportunistic => Ok(Session {
                tls_failure: Some(classify(&e).text),
                ..Session::open((host, port), hello, timeouts).await?
            }),
            Err(e) => {
                let trust = Trust::after(&e).ok_or_else(|| classify(&e))?;
                let again = within(
                    timeouts.smtp_reply,
                    starttls::connect((host, port), hello, &trust),
                );
                let stream = again.await.map_err(|_| classify(&e))??;
                Session::greet(stream, hello, timeouts).await
            }
        }
    }

    async fn open(
        (host, port): (&str, u16),
        hello: &ClientId,
        timeouts: Timeouts,
    ) -> Result<Session, DeliveryError> {
        let failed = |e: std::io::Error| DeliveryError::temporary(e.to_string());
        let stream = connect_within(timeouts.request, (host, port)).await?;
        let peer = stream.peer_addr().map_err(failed)?;
        let stream: Box<dyn AsyncTokioStream> = if port == IMPLICIT_TLS_PORT {
            let stream = tls::connect(stream, host, timeouts.request).await?;
            Box::new(LimitedStream::new(stream, peer))
        } else {
            Box::new(LimitedStream::new(stream, peer))
        };
        Session::greet(stream, hello, timeouts).await
    }

    async fn greet(
        stream: Box<dyn AsyncTokioStream>,
        hello: &ClientId,
        timeouts: Timeouts,
    ) -> Result<Session, DeliveryError> {
        let greeted = AsyncSmtpConnection::connect_with_transport(stream, hello);
        let greeted = within(timeouts.smtp_reply, greeted).await?;
        Ok(Session {
            connection: greeted.map_err(|e| classify(&e))?,
            timeouts,
            tls_failure: None,
        })
    }

    pub(super) fn supports_utf8_addresses(&self) -> bool {
        let server = self.connection.server_info();
        server.supports_feature(Extension::SmtpUtfEight)
    }

    pub(super) async fn log_in(&mut self, user: &str, password: &str) -> Result<(), DeliveryError> {
        let server = self.connection.server_info();
        if server.get_auth_mechanism(DEFAULT_MECHANISMS).is_none() {
            return Err(DeliveryError::new(
                FailureKind::LoginRefused,
                "neither AUTH PLAIN nor AUTH LOGIN is offered: use `oauth`, or remove `secret` for a relay without login",
            ));
        }
        let credentials = Credentials::new(user.to_owned(), password.to_owned());
        let login = self.connection.auth(DEFAULT_MECHANISMS, &credentials);
        let reply = within(self.timeouts.smtp_reply, login).await?;
        reply
            .map(drop)
            .map_err(|e| login_error(&e, PASSWORD_ADVICE))
    }

    /// Logs in with XOAUTH2. The token gets its own line, because it exceeds the 512 bytes that a
    /// command may have (RFC 4954, section 4).
    pub(super) async fn log_in_with_token(
        &mut self,
        user: &str,
        token: &str,
    ) -> Result<(), DeliveryError> {
        let server = self.connection.server_info();
        if !server.supports_auth_mechanism(Mechanism::Xoauth2) {
            return Err(DeliveryError::new(
                FailureKind::LoginRefused,
                "AUTH XOAUTH2 is not offered: check `mailer`, or remove `oauth`",
            ));
        }
        let response = xoauth2(user, token);
        // Some servers explain a refusal in a second challenge, and expect an empty line for it.
        for line in ["AUTH XOAUTH2", &response, ""] {
            let reply = self.command(format!("{line}\r\n")).await?;
            if !reply
                .map_err(|e| login_error(&e, TOKEN_ADVICE))?
                .has_code(CHALLENGE)
            {
                return Ok(());
            }
        }
        Err(DeliveryError::temporary("the XOAUTH2 login did not end"))
    }

    pub(super) async fn mail_from(
        &mut self,
        from: &Address,
        is_ascii: bool,
    ) -> Result<(), DeliveryError> {
        let parameters = if is_ascii {
            Vec::new()
        } else {
            let body = MailParameter::Body(MailBodyParameter::EightBitMime);
            vec![MailParameter::SmtpUtfEight, body]
        };
        let reply = self.command(Mail::new(Some(from.clone()), parameters));
        let reply = reply.await?;
        let refused = |e| {
            self.refusal(&e)
                .context(format_args!("sender {from} was refused"))
        };
        reply.map(drop).map_err(refused)
    }

    /// Returns the refusal of this recipient, or an error if the whole session has failed.
    pub(super) async fn recipient(
        &mut self,
        to: &Address,
    ) -> Result<Option<Refusal>, DeliveryError> {
        let Err(error) = self.command(Rcpt::new(to.clone(), Vec::new())).await? else {
            return Ok(None);
        };
        match code(&error) {
            // 421 closes the connection, and 530 demands a login.
            None | Some(421 | 530) => Err(self.refusal(&error)),
            Some(code) => Ok(Some(Refusal {
                recipient: to.to_string(),
                // Section 4.5.3.1.10: in this reply, 552 stands for 452, too many recipients.
                is_permanent: code >= 500 && code != 552,
                reply: classify(&error).text,
            })),
        }
    }

    pub(super) async fn start_data(&mut self) -> Result<(), DeliveryError> {
        let reply = self.command(Data).await?;
        reply.map(drop).map_err(|e| self.refusal(&e))
    }

    /// After a failed STARTTLS, 530 demands TLS and not a login (RFC 3207, section 4).
    fn refusal(&self, error: &SmtpError) -> DeliveryError {
        let refusal = classify(error);
        match &self.tls_failure {
            Some(why) if code(error) == Some(530) => {
                DeliveryError::temporary(format!("STARTTLS failed ({why}), then: {}", refusal.text))
            }
            _ => refusal,
        }
    }

    /// Sends the message and the final dot, and ends the session.
    pub(super) async fn finish(mut self, mail: &[u8]) -> Result<(), DeliveryError> {
        let reply = within(self.timeouts.smtp_data, self.connection.message(mail)).await?;
        self.quit().await;
        reply.map(drop).map_err(|e| classify(&e))
    }

    /// Abandons the transaction. The reply does not matter, because a delivery never needs RSET.
    pub(super) async fn reset(&mut self) {
        let _ = within(self.timeouts.close, self.connection.command(Rset)).await;
    }

    pub(super) async fn quit(&mut self) {
        let _ = within(self.timeouts.close, self.connection.quit()).await;
    }

    /// The outer error is a timeout.
    async fn command(
        &mut self,
        command: impl Display,
    ) -> Result<Result<Response, SmtpError>, DeliveryError> {
        within(self.timeouts.smtp_reply, self.connection.command(command)).await
    }
}

pub(super) fn xoauth2(user: &str, token: &str) -> String {
    STANDARD.encode(format!("user={user}\x01auth=Bearer {token}\x01\x01"))
}

fn code(error: &SmtpError) -> Option<u16> {
    error.status().map(u16::from)
}

fn reply_text(error: &SmtpError) -> String {
    error.source().map(ToString::to_string).unwrap_or_default()
}

fn tls_parameters(host: &str, opportunistic: bool) -> Result<TlsParameters, DeliveryError> {
    // The library's own store would miss certificates that the other channels trust.
    let mut builder = TlsParameters::builder(host.to_owned())
        .certificate_store(CertificateStore::None)
        .dangerous_accept_invalid_certs(opportunistic)
        .dangerous_accept_invalid_hostnames(opportunistic);
    if !opportunistic {
        for root in tls::roots()? {
            let root = Certificate::from_der(root.to_vec()).map_err(|e| classify(&e))?;
            builder = builder.add_root_certificate(root);
        }
    }
    builder.build().map_err(|e| classify(&e))
}

fn classify(error: &SmtpError) -> DeliveryError {
    let Some(code) = code(error) else {
        return match tls::cause(error) {
            Some(cause) => tls::handshake_error(cause),
            None => DeliveryError::temporary(with_causes(error)),
        };
    };
    let text = reply_text(error);
    let kind = match code {
        ..500 => FailureKind::Temporary,
        530 => FailureKind::LoginRefused,
        552 => FailureKind::TooLarge,
        // RFC 3463: the message is too big for the system.
        _ if text.starts_with("5.3.4 ") => FailureKind::TooLarge,
        _ => FailureKind::Permanent,
    };
    let failure = DeliveryError::new(kind, format!("{code} {text}"));
    match advice::for_reply(&text) {
        Some(advice) => failure.context(advice),
        None => failure,
    }
}

fn login_error(error: &SmtpError, usual_advice: &str) -> DeliveryError {
    let failure = classify(error);
    if failure.kind == FailureKind::Temporary {
        return DeliveryError {
            retry_after: code(error).map(|_| LOGIN_RETRY_AFTER),
            ..failure
        };
    }
    let refusal = DeliveryError::new(FailureKind::LoginRefused, failure.text);
    if advice::for_reply(&reply_text(error)).is_some() {
        return refusal;
    }
    refusal.context(format_args!("the login was refused ({usual_advice})"))
}
