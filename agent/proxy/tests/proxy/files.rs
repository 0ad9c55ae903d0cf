//! Tests the session limits, and descriptor exhaustion in a child process.

use crate::lab::*;
use ha_core::base::network::Network;
use ha_core::base::network_map::AccessList;
use ha_core::model::ClientLimit;
use ha_proxy::ProxyEvent;
use std::io::Write as _;
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

#[tokio::test]
async fn connections_above_sessions_max_are_shed_until_there_is_room() {
    let server_at = echo_server("a").await;
    let at = free_address().await;
    let routes = routes(frontend_at(at), backend_of(server_at));
    let mut lab = Lab::with(settings(2, 5), routes, TestBinder::new(true)).await;
    let mut clients = sessions(at, 5).await;
    for _ in 0..10 {
        expect_refused(at).await;
    }
    lab.event("shedding", |e| matches!(e, ProxyEvent::Shedding { .. }))
        .await;
    assert_eq!(lab.proxy.counters().shed, 10);
    for client in &mut clients {
        echoes(client).await;
    }
    drop(clients);
    lab.wait_idle().await;
    name_of(&mut connect(at).await).await;
    let checked = lab.proxy.self_check().await;
    checked.expect("an overloaded proxy passes the self-check");
    lab.event("recovery", |e| *e == ProxyEvent::Recovered).await;
}

#[tokio::test]
async fn a_denied_client_is_reset_and_counted_until_it_is_allowed() {
    let server_at = echo_server("a").await;
    let at = free_address().await;
    let settings = settings(2, 40);
    let blocked: std::net::IpAddr = [127, 0, 0, 66].into();
    let with = |deny: &[Network]| {
        let mut frontend = frontend_at(at);
        frontend.access = Arc::new(AccessList::of(&[], deny));
        routes(frontend, backend_of(server_at))
    };
    let denied = with(&[Network::of(blocked, 32)]);
    let lab = Lab::with(settings, denied, TestBinder::new(true)).await;
    let mut guest = connect(at).await;
    name_of(&mut guest).await;
    expect_refused_from(blocked, at).await;
    let count = || lab.proxy.counters().frontends["f"];
    assert_eq!(
        (count().denied.connections, count().denied.last),
        (1, Some(blocked))
    );
    assert_eq!(count().limited.connections, 0);
    // The slot is freed after the reset.
    until("the guest to be alone", || count().now == 1).await;
    lab.publish(with(&[]));
    let mut again = connect_from(blocked, at).await;
    name_of(&mut again).await;
}

/// One client must not be able to take all sessions of a node.
#[tokio::test]
async fn the_session_limit_applies_per_client() {
    let server_at = echo_server("a").await;
    let at = free_address().await;
    let settings = settings(2, 40);
    let with = |limit| {
        let mut frontend = frontend_at(at);
        frontend.spec.limit = limit;
        routes(frontend, backend_of(server_at))
    };
    // The default limit is a quarter of the sessions.
    let usual = with(ClientLimit::default());
    let lab = Lab::with(settings, usual, TestBinder::new(true)).await;
    let mut clients = sessions(at, 10).await;
    for _ in 0..3 {
        expect_refused(at).await;
    }
    let of_frontend = || lab.proxy.counters().frontends["f"];
    assert_eq!(of_frontend().now, 10);
    assert_eq!(of_frontend().limited.connections, 3);
    let greedy = clients[0].local_addr().unwrap().ip();
    assert_eq!(of_frontend().limited.last, Some(greedy));
    assert_eq!(lab.proxy.counters().shed, 0, "there is room");
    // Another client is admitted.
    let mut other = connect_from([127, 0, 0, 77].into(), at).await;
    name_of(&mut other).await;
    // Ending a session makes room for another.
    drop(clients.pop());
    until("its session to end", || of_frontend().now == 10).await;
    let mut again = connect(at).await;
    name_of(&mut again).await;
    // A configured limit overrides the default. Lowering it ends no session.
    let limit = |sessions| ClientLimit {
        sessions: Some(sessions),
        ..ClientLimit::default()
    };
    lab.publish(with(limit(11)));
    let mut eleventh = connect(at).await;
    name_of(&mut eleventh).await;
    expect_refused(at).await;
    lab.publish(with(limit(2)));
    expect_refused(at).await;
    clients.extend([again, eleventh, other]);
    for client in &mut clients {
        echoes(client).await;
    }
    // Without a limit, clients are not counted.
    lab.publish(with(ClientLimit::NONE));
    name_of(&mut connect(at).await).await;
}

/// Other code in the process takes every descriptor, including the proxy's spare one.
#[tokio::test]
async fn descriptor_exhaustion_causes_no_busy_loop_and_recovers() {
    let server_at = echo_server("a").await;
    let at = free_address().await;
    let mut child = child("the_child_whose_descriptors_are_taken", server_at, at);
    until("the child listens", || is_listening(at)).await;
    let mut before = connect(at).await;
    name_of(&mut before).await;
    let mut go = child.stdin.take().unwrap();
    go.write_all(b"take them\n").unwrap();
    // On a busy machine, the clients below would otherwise use the descriptors up first.
    let descriptors = format!("/proc/{}/fd", child.id());
    let are_taken = || std::fs::read_dir(&descriptors).unwrap().count() > 90;
    until("the child has taken the descriptors", are_taken).await;
    // Keep connecting: some connections wait in the backlog, and some are reset.
    let mut pending = Vec::new();
    for _ in 0..150 {
        pending.extend(timeout(BOUND, TcpStream::connect(at)).await.unwrap().ok());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    echoes(&mut before).await;
    drop(pending);
    let again = async { while try_name(at).await.is_none() {} };
    timeout(BOUND, again).await.expect("it accepts again");
    drop(go);
    assert!(child.wait().unwrap().success());
}

/// The CPU time of this process so far.
fn used() -> Duration {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the struct is large enough, and all zeros are a valid value.
    let usage = unsafe {
        assert_eq!(libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr()), 0);
        usage.assume_init()
    };
    let of = |t: libc::timeval| Duration::new(t.tv_sec as u64, t.tv_usec as u32 * 1000);
    of(usage.ru_utime) + of(usage.ru_stime)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "runs as the child of the test above"]
async fn the_child_whose_descriptors_are_taken() {
    let lab = lab_with_few_descriptors().await;
    let mut input = String::new();
    std::io::stdin().read_line(&mut input).unwrap();
    let (began, used_before) = (std::time::Instant::now(), used());
    let mut taken = Vec::new();
    while began.elapsed() < Duration::from_secs(1) {
        // Keep taking descriptors, including those that the proxy frees briefly.
        while let Ok(file) = std::fs::File::open("/dev/null") {
            taken.push(file);
        }
        std::thread::sleep(Duration::from_micros(200));
    }
    let checked = lab.proxy.self_check().await;
    let used = used() - used_before;
    assert!(taken.len() > 20, "{}", taken.len());
    drop(taken);
    checked.expect("an overloaded proxy passes the self-check");
    // Half of the budget is for this loop. A busy loop would use a whole CPU per worker.
    assert!(used < Duration::from_millis(700), "{used:?}");
    // The parent closes its end when it has seen enough.
    std::io::read_to_string(std::io::stdin()).unwrap();
    lab.proxy.shutdown();
}

const CHILD: &str = "HA_PROXY_TEST_FILES_CHILD";

fn child(test: &str, server_at: SocketAddr, at: SocketAddr) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            &format!("files::{test}"),
            "--ignored",
            "--nocapture",
        ])
        .env(CHILD, format!("{server_at} {at}"))
        .stdin(std::process::Stdio::piped())
        // The child's summary would count as that of another test.
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap()
}

/// In the child process, starts a proxy with two workers and a limit of 100 descriptors.
async fn lab_with_few_descriptors() -> Lab {
    let input = std::env::var(CHILD).expect("the parent test sets the variable");
    let (server_at, at) = input.split_once(' ').unwrap();
    let (server_at, at): (SocketAddr, SocketAddr) =
        (server_at.parse().unwrap(), at.parse().unwrap());
    let few = libc::rlimit {
        rlim_cur: 100,
        rlim_max: 100,
    };
    // SAFETY: `few` is a valid rlimit.
    assert_eq!(
        unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const few) },
        0
    );
    let settings = settings(2, 1000);
    let frontend = frontend(at.ip(), &[at.port()]);
    let routes = routes(frontend, backend_of(server_at));
    Lab::with(settings, routes, TestBinder::new(true)).await
}

/// The proxy runs in a child with few descriptors. The clients and the server run here.
#[tokio::test]
async fn without_file_descriptors_it_sheds_and_recovers() {
    let server_at = echo_server("a").await;
    let at = free_address().await;
    let child = child("the_child_with_few_file_descriptors", server_at, at);
    until("the child listens", || is_listening(at)).await;
    assert_sheds_and_recovers(child, at).await;
}

/// The proxy loses a spare descriptor if another thread takes it during a reset.
#[tokio::test]
async fn a_proxy_that_lost_its_spare_descriptors_still_sheds() {
    // A session takes two descriptors, so one of these limits leaves none over.
    for limit in [99, 100] {
        let server_at = echo_server("a").await;
        let at = free_address().await;
        let child = child("the_child_with_few_file_descriptors", server_at, at);
        until("the child listens", || is_listening(at)).await;
        let spares = || {
            let file = |fd| std::fs::read_link(format!("/proc/{}/fd/{fd}", child.id())).ok();
            let files = (3..100).filter_map(file);
            files.filter(|file| file == "/dev/null").count()
        };
        let before = spares();
        limit_descriptors(&child, 3);
        let waiting = connect(at).await;
        until("the four spares are lost", || spares() + 4 == before).await;
        limit_descriptors(&child, limit);
        drop(waiting);
        assert_sheds_and_recovers(child, at).await;
    }
}

fn limit_descriptors(child: &Child, to: u64) {
    let limit = libc::rlimit {
        rlim_cur: to,
        rlim_max: 100,
    };
    let (pid, old) = (child.id() as libc::pid_t, std::ptr::null_mut());
    // SAFETY: `limit` is a valid rlimit, and the old one is not requested.
    let result = unsafe { libc::prlimit(pid, libc::RLIMIT_NOFILE, &raw const limit, old) };
    assert_eq!(result, 0);
}

async fn assert_sheds_and_recovers(mut child: Child, at: SocketAddr) {
    let mut served = Vec::new();
    let mut reset = 0;
    // Each reset frees a spare descriptor for a moment, and the other worker may take it.
    let began = std::time::Instant::now();
    for _ in (0..5000).take_while(|n| *n < 120 || began.elapsed() < Duration::from_secs(2)) {
        let client = async {
            let mut client = TcpStream::connect(at).await?;
            client.read_u8().await.map(|_| client)
        };
        match timeout(BOUND, client).await.expect("an answer in time") {
            Ok(client) => served.push(client),
            Err(error) => {
                assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
                reset += 1;
            }
        }
    }
    assert!(
        served.len() > 20 && reset > 20,
        "{} served, {reset} reset",
        served.len()
    );
    for client in &mut served {
        echoes(client).await;
    }
    drop(served);
    let again = async { while try_name(at).await.is_none() {} };
    timeout(BOUND, again).await.expect("it recovers");
    drop(child.stdin.take());
    assert!(child.wait().unwrap().success());
}

#[tokio::test]
#[ignore = "runs as the child of the tests above"]
async fn the_child_with_few_file_descriptors() {
    let mut lab = lab_with_few_descriptors().await;
    lab.event("shedding", |e| matches!(e, ProxyEvent::Shedding { .. }))
        .await;
    let checked = lab.proxy.self_check().await;
    checked.expect("an overloaded proxy passes the self-check");
    lab.event("recovery", |e| *e == ProxyEvent::Recovered).await;
    // The parent closes its end when it has seen enough.
    std::io::read_to_string(std::io::stdin()).unwrap();
    assert!(lab.proxy.counters().shed > 20);
    lab.proxy.shutdown();
}
