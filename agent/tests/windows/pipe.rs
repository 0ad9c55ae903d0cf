//! The named pipe of the local API.

use ha_os::ipc::{self, ADMIN_GROUP, Listener};
use ha_os::users;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

#[test]
fn all_spellings_of_a_path_share_one_pipe() {
    let name = |path: &str| ipc::pipe_name(Path::new(path));
    let usual = name(r"C:\ProgramData\ha-agent\control.sock");
    assert_eq!(usual, r"\\.\pipe\ha-agent-75ec2cbf219e68a0");
    assert_eq!(name("c:/programdata/HA-Agent/./control.sock"), usual);
    assert_eq!(name(r"\\?\C:\ProgramData\ha-agent\control.sock"), usual);
    assert_ne!(name(r"C:\ProgramData\ha-agent\data\control.sock"), usual);
    assert_eq!(name(r"\\.\pipe\Mine"), r"\\.\pipe\Mine");
}

#[tokio::test]
async fn a_pipe_has_one_listener_and_is_absent_without_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("control.sock");
    assert!(!ipc::exists(&path));
    assert_eq!(
        ipc::connect(&path).await.unwrap_err().kind(),
        ErrorKind::NotFound
    );
    let _listener = Listener::bind(&path, ADMIN_GROUP).unwrap();
    assert!(ipc::exists(&path) && !ipc::is_access_denied(&path));
    let second = Listener::bind(&path, ADMIN_GROUP).unwrap_err();
    assert_eq!(second.kind(), ErrorKind::AddrInUse, "{second}");
    Listener::bind(&dir.path().join("other.sock"), "Users").unwrap();
}

#[tokio::test]
async fn concurrent_clients_are_identified_despite_a_silent_one() {
    const CLIENTS: u8 = 8;
    const SIZE: usize = 200_000;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("control.sock");
    let listener = Listener::bind(&path, ADMIN_GROUP).unwrap();
    // This client leaves before it is accepted.
    assert!(!ipc::is_access_denied(&path));
    let server = async {
        for _ in 0..CLIENTS {
            let (mut stream, user) = listener.accept().await.unwrap();
            assert_eq!(user, users::current());
            let mut request = vec![0; SIZE];
            stream.read_exact(&mut request).await.unwrap();
            // The reply must arrive whole although the stream is dropped at once.
            stream.write_all(&request).await.unwrap();
        }
    };
    let client = async |n: u8| {
        let (mut stream, mut reply) = (ipc::connect(&path).await.unwrap(), Vec::new());
        stream.write_all(&vec![n; SIZE]).await.unwrap();
        stream.read_to_end(&mut reply).await.unwrap();
        assert!(
            reply == vec![n; SIZE],
            "client {n} got {} bytes",
            reply.len()
        );
    };
    let clients = async {
        let _silent = ipc::connect(&path).await.unwrap();
        futures_util::future::join_all((0..CLIENTS).map(client)).await;
    };
    let both = async { tokio::join!(server, clients) };
    tokio::time::timeout(Duration::from_secs(9), both)
        .await
        .unwrap();
}

#[test]
fn users_have_a_sid_and_a_qualified_name() {
    let user = users::current();
    assert!(user.to_string().starts_with("S-1-5-"), "{user}");
    assert!(users::name_blocking(user).contains('\\'));
    assert_eq!(
        users::account("anybody").unwrap_err().kind(),
        ErrorKind::Unsupported
    );
}
