//! Health checks and actions: services, ICMP, programs and scripts.
//!
//! The test program is also the service and the checked program; see [`helper`].

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests fail by panicking and read the clock"
)]

use ha_core::model::check::{CheckKind, CheckResult, CheckStatus};
use ha_health_check::{Action, ActionOutput, CheckContext};
use ha_os::windows::wide;
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use windows_sys::Win32::System::Services as scm;

const WITHIN: Duration = Duration::from_secs(30);
/// Makes the test program run only [`helper`]. The role follows as a filter that matches no test.
const HELPER: [&str; 4] = ["--ignored", "--exact", "--nocapture", "checks::helper"];

pub fn helper_command(role: &str) -> Vec<String> {
    let program = std::env::current_exe().unwrap().display().to_string();
    let arguments = HELPER.into_iter().chain([role]).map(str::to_owned);
    [program].into_iter().chain(arguments).collect()
}

#[test]
#[ignore = "other tests run it as a service or a checked program"]
fn helper() {
    let role = std::env::args().next_back().unwrap();
    let write = |bytes: &[u8]| std::io::stderr().write_all(bytes).unwrap();
    match role.split_once('=') {
        Some(("service", "linger")) => {
            run_as_service(); // Longer than the removal of a file retries.
            sleep(Duration::from_secs(3));
        }
        Some(("service", _)) => run_as_service(),
        Some(("bytes", hex)) => write(&from_hex(hex)),
        Some(("exit", code)) => std::process::exit(code.parse().unwrap()),
        Some(("sleep", _)) => sleep(WITHIN * 2),
        Some(("parent", address)) => {
            let child = helper_command(&format!("child={address}"));
            Command::new(&child[0]).args(&child[1..]).status().unwrap();
        }
        Some(("child", address)) => {
            let _alive = TcpStream::connect(address).unwrap();
            sleep(WITHIN * 2);
        }
        _ => {}
    }
}

fn from_hex(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// Takes a while to start and to stop. With the role `service=hang`, it takes long to stop.
fn run_as_service() {
    static STOP: AtomicBool = AtomicBool::new(false);

    unsafe extern "system" fn control(code: u32) {
        STOP.fetch_or(code == scm::SERVICE_CONTROL_STOP, SeqCst);
    }

    unsafe extern "system" fn main(_: u32, _: *mut *mut u16) {
        // SAFETY: the name ends with a zero. Windows ignores it for a service with its own process.
        let handle = unsafe { scm::RegisterServiceCtrlHandlerW([0].as_ptr(), Some(control)) };
        let report = |state| {
            let status = scm::SERVICE_STATUS {
                dwServiceType: scm::SERVICE_WIN32_OWN_PROCESS,
                dwCurrentState: state,
                dwControlsAccepted: u32::from(state == scm::SERVICE_RUNNING),
                dwWaitHint: 10_000,
                ..Default::default()
            };
            // SAFETY: the handle is valid and the status outlives the call.
            unsafe { scm::SetServiceStatus(handle, &raw const status) };
        };
        report(scm::SERVICE_START_PENDING);
        sleep(Duration::from_millis(200));
        report(scm::SERVICE_RUNNING);
        for _ in 0..6000 {
            if STOP.load(SeqCst) {
                break;
            }
            sleep(Duration::from_millis(10));
        }
        report(scm::SERVICE_STOP_PENDING);
        let hangs = std::env::args().any(|argument| argument == "service=hang");
        sleep(Duration::from_millis(if hangs { 4000 } else { 200 }));
        report(scm::SERVICE_STOPPED);
    }

    let mut name = [0];
    let entry = scm::SERVICE_TABLE_ENTRYW {
        lpServiceName: name.as_mut_ptr(),
        lpServiceProc: Some(main),
    };
    // SAFETY: the table ends with an empty entry and outlives the call.
    unsafe { scm::StartServiceCtrlDispatcherW([entry, Default::default()].as_ptr()) };
}

/// A service whose name has a space and a dollar sign. Dropping it deletes it.
struct TestService {
    name: String,
    handles: [scm::SC_HANDLE; 2],
}

impl TestService {
    fn install(role: &str) -> TestService {
        let name = format!("HA Test${role}{}", std::process::id());
        TestService::named(name, &helper_command(&format!("service={role}")))
    }

    fn named(name: String, words: &[String]) -> TestService {
        // Under wine, connections that open at the same time do not recognise each other's handles.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _turn = ONE_AT_A_TIME.lock();

        let command = wide(format!("\"{}\" {}", words[0], words[1..].join(" ")));
        let (key, display) = (wide(&name), wide(format!("{name} (displayed)")));
        // SAFETY: the strings end with a zero and outlive the calls. The others are optional.
        let handles = unsafe {
            let manager = scm::OpenSCManagerW(null(), null(), scm::SC_MANAGER_ALL_ACCESS);
            let service = scm::CreateServiceW(
                manager,
                key.as_ptr(),
                display.as_ptr(),
                scm::SERVICE_ALL_ACCESS,
                scm::SERVICE_WIN32_OWN_PROCESS,
                scm::SERVICE_DEMAND_START,
                scm::SERVICE_ERROR_NORMAL,
                command.as_ptr(),
                null(),
                null_mut(),
                null(),
                null(),
                null(),
            );
            [service, manager]
        };
        assert!(!handles[0].is_null(), "{}", std::io::Error::last_os_error());
        TestService { name, handles }
    }

    async fn control(&self, verb: &str, within: Duration) -> CheckResult {
        let command = ha_health_check::service_command(&self.name, verb).unwrap();
        run(command, within).await.result
    }
}

impl Drop for TestService {
    fn drop(&mut self) {
        let mut status = scm::SERVICE_STATUS::default();
        // SAFETY: both handles are open and are not used again.
        unsafe {
            scm::ControlService(self.handles[0], scm::SERVICE_CONTROL_STOP, &raw mut status);
            scm::DeleteService(self.handles[0]);
            scm::CloseServiceHandle(self.handles[0]);
            scm::CloseServiceHandle(self.handles[1]);
        }
    }
}

pub async fn run(command: Vec<String>, timeout: Duration) -> ActionOutput {
    let context = CheckContext::new([Action {
        name: "a".to_owned(),
        command,
        service: None,
        ports: Vec::new(),
        by_hand: false,
        user: None,
        directory: None,
        timeout,
    }]);
    let variables = [("HA_SERVER", "print 1".to_owned())];
    let running = context.run_with_output("a", &variables, timeout);
    running.await.unwrap()
}

async fn run_script(path: &Path, text: &str, arguments: &[&str]) -> ActionOutput {
    std::fs::write(path, text).unwrap();
    let words = [path.to_str().unwrap()].into_iter();
    let words = words.chain(arguments.iter().copied());
    run(words.map(str::to_owned).collect(), WITHIN).await
}

#[tokio::test]
async fn a_service_is_started_restarted_and_stopped_and_its_check_follows() {
    let (service, context) = (TestService::install("plain"), CheckContext::default());
    let name = &service.name;
    let down = context.service(name, WITHIN).await;
    assert_eq!(down.to_string(), format!("PROCERR: {name} is stopped"));
    assert!(down.certain);
    for verb in ["start", "start", "restart"] {
        let done = service.control(verb, WITHIN).await;
        assert!(done.passed(), "{verb}: {done}");
        assert!(context.service(name, WITHIN).await.passed(), "{verb}");
    }
    let restart_noticed = timeout(WITHIN, context.changed()).await;
    assert!(restart_noticed.is_ok());
    assert!(context.service(name, WITHIN).await.passed());
    let quiet = timeout(Duration::from_millis(300), context.changed()).await;
    assert!(quiet.is_err(), "a running service wakes no check");
    for _ in 0..2 {
        let done = service.control("stop", WITHIN).await;
        assert!(done.passed(), "{done}");
        assert_eq!(context.service(name, WITHIN).await, down);
    }
    assert!(timeout(WITHIN, context.changed()).await.is_ok());
}

#[tokio::test]
async fn a_service_that_does_not_stop_in_time_is_named() {
    let service = TestService::install("hang");
    assert!(service.control("start", WITHIN).await.passed());
    let late = service.control("stop", Duration::from_secs(1)).await;
    assert_eq!(late.status, CheckStatus::ProcTout, "{late}");
    assert!(late.text.contains(&service.name), "{late}");
    // A start waits for the pending stop.
    let started = service.control("start", WITHIN).await;
    assert!(started.passed(), "{started}");
}

#[tokio::test]
async fn a_wrong_service_name_is_explained_and_not_certain() {
    let (service, context) = (TestService::install("named"), CheckContext::default());
    let missing = context.service("cups.service", WITHIN).await;
    assert!(missing.text.contains("cups.service not found"), "{missing}");
    let displayed = format!("{} (displayed)", service.name);
    let displayed = context.service(&displayed, WITHIN).await;
    let advice = format!("use the service name {}", service.name);
    assert!(displayed.text.ends_with(&advice), "{displayed}");
    assert!(!missing.certain && !displayed.certain && !displayed.passed());
    let command = ha_health_check::service_command("cups", "restart").unwrap();
    let refused = run(command, WITHIN).await.result;
    assert!(refused.text.contains("cups not found"), "{refused}");
}

#[tokio::test]
async fn this_machine_answers_a_ping() {
    let to = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let probe = CheckKind::Icmp.probe(to, None, WITHIN).unwrap();
    let found = ha_health_check::probe(probe, Arc::default()).await;
    assert!(found.passed(), "{found}");
}

#[tokio::test]
async fn a_batch_file_gets_literal_arguments_and_the_system_environment() {
    let directory = tempfile::tempdir().unwrap();
    let script = "@echo off\r\necho %1\r\necho [%HA_SERVER%]\r\n\
        if defined SystemRoot if defined PATHEXT exit /b 3\r\n";
    let path = directory.path().join("my check.cmd");
    let done = run_script(&path, script, &["a & exit 9"]).await;
    assert_eq!(done.result.code, Some(3), "{done:?}");
    assert!(
        done.output.starts_with("\"a & exit 9\"\n[print 1]\n"),
        "{done:?}"
    );
    let refused = run_script(&path, script, &["a\nexit 9"]).await.result;
    assert_eq!((refused.status, refused.code), (CheckStatus::ProcErr, None));
}

#[tokio::test]
#[ignore = "wine has no PowerShell and no ICMPv6"]
async fn powershell_scripts_and_ipv6_pings_work() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("my check.ps1");
    let argument = "$(exit 9); 'a' b";
    let done = run_script(&path, "$args[0]\r\nexit 3\r\n", &[argument]).await;
    assert_eq!((done.result.code, done.output.trim()), (Some(3), argument));
    let to = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);
    let probe = CheckKind::Icmp.probe(to, None, WITHIN).unwrap();
    let found = ha_health_check::probe(probe, Arc::default()).await;
    assert!(found.passed(), "{found}");
}

#[tokio::test]
async fn output_in_the_oem_code_page_is_readable() {
    // The letter has the same byte in code pages 437 and 850.
    let done = run(helper_command("bytes=4772817065720d0a"), WITHIN).await;
    assert!(done.output.ends_with("\nGrüper\n"), "{done:?}");
}

#[tokio::test]
async fn a_status_code_of_windows_is_shown_in_hexadecimal() {
    let code = 0xc000_0135_u32 as i32;
    let done = run(helper_command(&format!("exit={code}")), WITHIN).await;
    assert_eq!(done.result.status, CheckStatus::ProcErr);
    assert!(done.result.text.contains("0xc0000135"), "{done:?}");
}

#[tokio::test]
async fn a_timeout_ends_the_whole_process_tree() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let role = format!("parent={}", listener.local_addr().unwrap());
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    let done = run(helper_command(&role), Duration::from_secs(5)).await;
    assert_eq!(done.result.status, CheckStatus::ProcTout, "{done:?}");
    let (mut grandchild, _) = timeout(WITHIN, listener.accept()).await.unwrap().unwrap();
    let ended = timeout(WITHIN / 3, grandchild.read(&mut [0])).await;
    assert!(ended.is_ok(), "the grandchild still runs");
}

#[test]
fn the_program_of_a_stopped_agent_can_be_deleted() {
    use ha_os::service;
    if service::query().unwrap() != service::Status::NotInstalled {
        return eprintln!("skipped: this machine has an agent");
    }
    let dir = tempfile::tempdir().unwrap();
    let (program, mut words) = (
        dir.path().join("agent.exe"),
        helper_command("service=linger"),
    );
    std::fs::copy(&words[0], &program).unwrap();
    words[0] = program.display().to_string();
    let _service = TestService::named(service::NAME.to_owned(), &words);
    service::start().unwrap();
    assert!(std::fs::remove_file(&program).is_err());
    service::stop().unwrap();
    ha_os::fs::remove_file(&program).unwrap();
}
