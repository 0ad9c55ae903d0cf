//! Tests against mock controllers on the loopback address, for what Samba cannot be made to do.

use super::*;
use crate::account::SIGN_IN_WITHIN;
use crate::connection::HEAD_START;
use ha_core::model::directory::{Directory, DomainController, Sid};
use ldap3::asn1::parse_tag;
use rustls::pki_types::PrivatePkcs8KeyDer;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::advance;
use tokio_rustls::TlsAcceptor;

#[derive(Clone, Copy, PartialEq)]
enum Mock {
    /// Accepts every password, also an empty one.
    Healthy,
    HangsBeforeTls,
    HangsAfterTls,
    HangsAtBind,
    MalformedAtBind,
    BusyAfterBind,
    Refuses(&'static str),
    Anonymous,
    /// Lists only groups in the token, and gives this name for the bound account.
    Principal(&'static str),
    ChildDomain,
    /// Omits the NetBIOS name.
    GlobalCatalog,
    /// Gives every entry the SID `S-1-5-32-544`.
    Builtin,
    Expired,
    OtherName,
}

fn ber(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = u16::try_from(content.len()).unwrap().to_be_bytes();
    [&[tag, 0x82], &length[..], &content].concat()
}

fn result(tag: u8, code: u8, text: &str) -> Vec<u8> {
    ber(tag, &[&[0x0a, 1, code, 4, 0], &ber(4, &[text.as_bytes()])])
}

/// `S-1-5-21-1-2-3-RID`, which is valid UTF-8 for some RIDs.
fn sid(rid: u32) -> Vec<u8> {
    let parts = [21, 1, 2, 3, rid].map(u32::to_le_bytes).concat();
    [&[1, 5, 0, 0, 0, 0, 0, 5], &parts[..]].concat()
}

/// One entry answers every search, except one for another user.
fn entry(mock: Mock) -> Vec<u8> {
    let token = match mock {
        Mock::Anonymous => vec![vec![1, 1, 0, 0, 0, 0, 0, 5, 7, 0, 0, 0]],
        Mock::Principal(_) => vec![sid(1200)],
        _ => vec![sid(1100), sid(1200)],
    };
    let name = match mock {
        Mock::ChildDomain => "CN=Alice,DC=child,DC=example,DC=test",
        _ => "CN=Alice,DC=example,DC=test",
    };
    let principal = match mock {
        Mock::Principal(name) => vec![name.into()],
        _ => vec![],
    };
    let netbios_name = match mock {
        Mock::GlobalCatalog => vec![],
        _ => vec![b"CORP".to_vec()],
    };
    let own_sid = match mock {
        Mock::Builtin => vec![1, 2, 0, 0, 0, 0, 0, 5, 32, 0, 0, 0, 32, 2, 0, 0],
        _ => sid(1100),
    };
    let attributes = [
        ("msDS-PrincipalName", principal),
        (
            "configurationNamingContext",
            vec![b"CN=Configuration".to_vec()],
        ),
        ("nETBIOSName", netbios_name),
        ("defaultNamingContext", vec![b"DC=example,DC=test".to_vec()]),
        ("tokenGroups", token),
        ("objectSid", vec![own_sid]),
        ("sAMAccountName", vec![b"Alice".to_vec()]),
    ];
    let attributes = attributes.map(|(key, values)| {
        let values = Vec::from_iter(values.iter().flat_map(|value| ber(4, &[value])));
        ber(0x30, &[&ber(4, &[key.as_bytes()]), &ber(0x31, &[&values])])
    });
    ber(
        0x64,
        &[
            &ber(4, &[name.as_bytes()]),
            &ber(0x30, &[&attributes.concat()]),
        ],
    )
}

async fn serve(
    mock: Mock,
    tls: TlsAcceptor,
    stream: TcpStream,
    binds: Arc<AtomicUsize>,
) -> Option<()> {
    if mock == Mock::HangsBeforeTls {
        advance(HEAD_START).await;
        return std::future::pending().await;
    }
    let mut stream = tls.accept(stream).await.ok()?;
    let mut received = Vec::new();
    loop {
        received.push(stream.read_u8().await.ok()?);
        let Ok((_, request)) = parse_tag(&received) else {
            continue;
        };
        let text = String::from_utf8_lossy(&received);
        let seeks_other_user =
            text.contains("805306368") && !text.contains("-1100") && !text.contains("Alice");
        received.clear();
        let parts = request.expect_constructed()?;
        let id = ber(2, &[&parts[0].clone().expect_primitive()?]);
        let is_bind = parts[1].id == 0;
        binds.fetch_add(usize::from(is_bind), SeqCst);
        let responses = match mock {
            Mock::HangsAfterTls => vec![],
            Mock::BusyAfterBind if !is_bind && binds.load(SeqCst) > 0 => vec![result(0x65, 51, "")],
            _ if seeks_other_user => vec![result(0x65, 0, "")],
            _ if !is_bind => vec![entry(mock), result(0x65, 0, "")],
            Mock::HangsAtBind => vec![],
            Mock::MalformedAtBind => vec![ber(0x61, &[])],
            Mock::Refuses(code) => {
                let text = format!("80090308: AcceptSecurityContext error, data {code}, v4563\0");
                vec![result(0x61, 49, &text)]
            }
            _ => vec![result(0x61, 0, "")],
        };
        if responses.is_empty() {
            advance(SIGN_IN_WITHIN).await;
        }
        for response in responses {
            stream.write_all(&ber(0x30, &[&id, &response])).await.ok()?;
        }
    }
}

/// Keeps the paused clock from jumping to the next timeout while the test waits for a socket, which
/// tokio does not do during a blocking task. Only a hanging mock then advances the clock.
#[allow(clippy::disallowed_methods, reason = "the tasks end with the test")]
fn hold_the_clock() {
    let (alive, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv_timeout(Duration::from_secs(60)));
    tokio::spawn(async move {
        std::future::pending::<()>().await;
        drop(alive);
    });
}

/// Returns settings that trust the controllers, and the count of all their binds.
#[allow(clippy::disallowed_methods, reason = "the tasks end with the test")]
async fn start(mocks: &[Mock]) -> (Directory, Arc<AtomicUsize>) {
    hold_the_clock();
    let binds = Arc::new(AtomicUsize::new(0));
    let mut directory = Directory {
        domain: "example.test".to_owned(),
        servers: Vec::new(),
        ca: Vec::new(),
        groups: Vec::new(),
    };
    for &mock in mocks {
        let name = if mock == Mock::OtherName {
            "dc1.example.test"
        } else {
            "127.0.0.1"
        };
        let year = if mock == Mock::Expired { 2001 } else { 2100 };
        let mut fields = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        fields.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        let shown = fields.self_signed(&key).unwrap();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let config =
            rustls::ServerConfig::builder_with_provider(ha_certificates::crypto_provider())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![shown.der().clone()], key.into());
        let tls = TlsAcceptor::from(Arc::new(config.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        directory.ca.extend(shown.pem().bytes());
        directory.servers.push(DomainController {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
        });
        let binds = binds.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(mock, tls.clone(), stream, binds.clone()));
            }
        });
    }
    (directory, binds)
}

/// Returns the outcome and the number of binds.
async fn sign_in(mocks: &[Mock], password: &str) -> (Result<Account, SignInError>, usize) {
    let (directory, binds) = start(mocks).await;
    let connection = connect(&directory).await.unwrap();
    let outcome = connection
        .sign_in("alice@example.test", password, &[])
        .await;
    (outcome, binds.load(SeqCst))
}

#[tokio::test(start_paused = true)]
async fn hanging_controllers_are_skipped_without_a_password() {
    let mocks = [Mock::HangsBeforeTls, Mock::HangsAfterTls, Mock::Healthy];
    let (outcome, binds) = sign_in(&mocks, "secret").await;
    let account = outcome.unwrap();
    assert_eq!((account.name.as_str(), binds), ("Alice", 1));
    assert_eq!(account.sid.0, "S-1-5-21-1-2-3-1100");
    assert_eq!(account.groups, [Sid("S-1-5-21-1-2-3-1200".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn a_bind_without_a_verdict_is_not_repeated() {
    for (mock, expected) in [
        (Mock::HangsAtBind, Problem::TimedOut),
        (Mock::MalformedAtBind, Problem::InvalidResponse),
    ] {
        let (outcome, binds) = sign_in(&[mock, mock], "secret").await;
        let Err(SignInError::Failed(failure)) = outcome else {
            panic!("{outcome:?}");
        };
        assert_eq!((failure.problem, binds), (expected, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_the_bind_is_not_a_failed_bind() {
    let (outcome, _) = sign_in(&[Mock::BusyAfterBind], "secret").await;
    assert!(
        matches!(outcome, Err(SignInError::Unreadable(_))),
        "{outcome:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_controller_of_another_domain_is_not_used() {
    let (mut directory, _) = start(&[Mock::Healthy]).await;
    directory.domain = "other.test".to_owned();
    let outage = connect(&directory).await.err().unwrap().to_string();
    assert!(outage.contains("its domain is example.test"), "{outage}");
}

#[tokio::test(start_paused = true)]
async fn an_empty_password_is_never_sent() {
    let refused = Err(SignInError::Refused(Refusal::EmptyPassword));
    assert_eq!(sign_in(&[Mock::Healthy], "").await, (refused, 0));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_has_its_reason() {
    for (mock, reason, is_confirmed) in [
        (Mock::Refuses("52e"), Refusal::WrongCredentials, false),
        (Mock::Refuses("unknown"), Refusal::WrongCredentials, false),
        (Mock::Refuses("533"), Refusal::Disabled, true),
        (Mock::Refuses("773"), Refusal::PasswordExpired, true),
        (Mock::Refuses("775"), Refusal::Locked, true),
        (Mock::Refuses("51f"), Refusal::Other(1311), false),
        (
            Mock::Principal("EXAMPLE\\Alice"),
            Refusal::NotADomainUser,
            false,
        ),
        (Mock::Principal("Alice"), Refusal::NotADomainUser, false),
        (Mock::Principal("CORP\\PC$"), Refusal::NotADomainUser, false),
        (Mock::Anonymous, Refusal::NotADomainUser, false),
        (Mock::ChildDomain, Refusal::NotADomainUser, false),
    ] {
        let refused = Err(SignInError::Refused(reason));
        assert_eq!(sign_in(&[mock, mock], "secret").await, (refused, 1));
        assert_eq!(reason.confirms_account(), is_confirmed);
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_names_the_problem_of_each_controller() {
    let (mut directory, _) = start(&[Mock::HangsAfterTls, Mock::Expired, Mock::OtherName]).await;
    let (untrusted, _) = start(&[Mock::Healthy]).await;
    directory.servers.extend(untrusted.servers);
    let outage = connect(&directory).await.err().unwrap();
    assert!(outage.is_untrusted());
    let expected = [
        "timed out",
        "has expired",
        "its names (dc1.example.test)",
        "not trusted",
    ];
    for (index, text) in expected.iter().enumerate() {
        assert!(outage.0[index].to_string().contains(text), "{outage}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_certificate_is_read_without_a_bind() {
    let (directory, binds) = start(&[Mock::Healthy]).await;
    let shown = certificate(&directory.servers[0], &directory).await;
    assert!(shown.unwrap().until.to_string().starts_with("2100-01-01"));
    assert_eq!(binds.load(SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn the_token_need_not_list_the_account_itself() {
    for name in ["CORP\\Alice", "S-1-5-21-1-2-3-1100"] {
        let (outcome, _) = sign_in(&[Mock::Principal(name)], "secret").await;
        let (expected, _) = sign_in(&[Mock::Healthy], "secret").await;
        assert_eq!(outcome.unwrap(), expected.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_ca_is_not_blamed_on_the_controller() {
    let (mut directory, _) = start(&[Mock::Healthy]).await;
    directory.ca.drain(100..165);
    let outage = connect(&directory).await.err().unwrap();
    assert!(matches!(outage.0[0].problem, Problem::UnusableCa(_)));
    assert!(
        outage.to_string().contains("CA: a certificate is damaged"),
        "{outage}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_group_name_can_include_its_domain() {
    for (mock, name, expected) in [
        (Mock::Healthy, "corp\\Print", Ok(true)),
        (Mock::Healthy, "other.test\\Print", Ok(false)),
        (Mock::Healthy, "BUILTIN\\Print", Ok(false)),
        (Mock::Builtin, "Builtin\\Administrators", Ok(true)),
        (Mock::GlobalCatalog, "Example.test\\Print", Ok(true)),
        (
            Mock::GlobalCatalog,
            "CORP\\Print",
            Err(Problem::NoNetbiosName),
        ),
    ] {
        let (directory, _) = start(&[mock]).await;
        let connection = connect(&directory).await.unwrap();
        let groups = [name.to_owned()];
        let found = match connection.sign_in("CORP\\alice", "secret", &groups).await {
            Ok(account) => Ok(account.named_groups[0].is_some()),
            Err(SignInError::Unreadable(failure)) => Err(failure.problem),
            Err(other) => panic!("{other}"),
        };
        assert_eq!(found, expected, "{name}");
    }
}
