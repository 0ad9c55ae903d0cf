//! The devices of a site and what an event costs them. Each server has one device of each kind in use.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use ha_tests::client::{Session, connect_from};
use ha_tests::netns::Topology;
use ha_tests::peer::{HTTP_PORT, PORT};
use ha_tests::{sys, wait};
use serde::Serialize;

pub const INTERVAL: Duration = Duration::from_millis(250);
/// A gap between replies up to this long is jitter, and does not count as downtime.
pub const NORMAL_GAP: Duration = Duration::from_millis(500);
const SLOW_INTERVAL: Duration = Duration::from_secs(3);
/// The bytes that a job sends in each interval.
const PAGE: usize = 1000;
/// A short job takes 3 s, so it ends before the deadline of a drain.
const SHORT_JOB_PAGES: usize = 12;
const PATIENCE: Duration = Duration::from_secs(15);
const REQUEST_PATIENCE: Duration = Duration::from_secs(5);
const SHORT_PATIENCE: Duration = Duration::from_secs(3);
/// Outlasts the checks, so that only a reset ends a wait sooner.
const LONG_PATIENCE: Duration = Duration::from_secs(45);
/// Service is steady after this long without a gap above `MAX_GAP`.
const STEADY: Duration = Duration::from_secs(5);
const MAX_GAP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Opens short connections, which overlap.
    Polling,
    /// Polls slowly, stays connected and prints.
    Busy,
    /// Holds a connection, and opens one more at a time.
    Connecting,
    /// The same, but it gives a new connection up before the connect timeout.
    Impatient,
    /// Has one connection for small requests, and waits until that ends.
    Holding,
    /// Has one connection with a job, and waits until that ends.
    Printing,
    /// Sends one short job after another, each on a new connection.
    ShortJobs,
    /// Sends a request on each new connection, without waiting for the server's greeting.
    Requesting,
    /// Connects only before and after the event.
    Idle,
}

pub const ROUTINE: &[Kind] = &[Kind::Polling, Kind::Busy, Kind::Idle];
pub const WITH_SHORT_JOBS: &[Kind] = &[Kind::Polling, Kind::ShortJobs, Kind::Idle];
/// One device alone cannot show that a server hangs.
pub const SIGNING_IN: &[Kind] = &[Kind::Requesting, Kind::Requesting, Kind::Printing];
/// A busy device is left out: its polls move it, which hides the waits of its other connections.
pub const EVERY_KIND: &[Kind] = &[
    Kind::Polling,
    Kind::Connecting,
    Kind::Impatient,
    Kind::Holding,
    Kind::Printing,
    Kind::Idle,
];

#[derive(Serialize)]
pub struct Impact {
    /// The total downtime of the worst device.
    pub downtime_s: f64,
    /// The mean of the active devices' total downtimes.
    pub mean_downtime_s: f64,
    /// The total downtime of the worst device of each kind.
    pub downtime_s_by_kind: BTreeMap<Kind, f64>,
    pub cut_jobs: usize,
    /// Resets of the connections that carry only small requests.
    pub reconnects: usize,
    pub moved_devices: usize,
}

#[derive(Default)]
struct Record {
    last_reply: Option<Instant>,
    steady_for: Duration,
    downtime: Duration,
    cut_jobs: usize,
    reconnects: usize,
    has_moved: bool,
}

#[derive(Clone)]
struct Route {
    namespace: String,
    source: IpAddr,
    vip: IpAddr,
}

impl Route {
    fn open(&self, port: u16) -> Result<Session, String> {
        self.open_with(port, PATIENCE)
    }

    fn open_with(&self, port: u16, patience: Duration) -> Result<Session, String> {
        let stream = self.connect(port).ok_or("cannot connect")?;
        Session::over(stream, patience).map_err(|error| error.to_string())
    }

    fn request(&self) -> Option<Session> {
        let mut stream = self.connect(PORT)?;
        stream.set_write_timeout(Some(REQUEST_PATIENCE)).ok()?;
        stream.write_all(b"card\n").ok()?;
        Session::over(stream, REQUEST_PATIENCE).ok()
    }

    fn connect(&self, port: u16) -> Option<TcpStream> {
        let connect = || connect_from(self.source, SocketAddr::new(self.vip, port));
        sys::in_netns(&self.namespace, connect).ok().flatten()
    }
}

struct Device {
    kind: Kind,
    route: Route,
    first_server: String,
    record: Mutex<Record>,
}

impl Device {
    fn start(self: &Arc<Device>) {
        let activities: &[fn(Weak<Device>)] = match self.kind {
            Kind::Polling => &[|device| poll(device, INTERVAL)],
            Kind::Busy => &[|device| poll(device, SLOW_INTERVAL), stay_connected, print],
            Kind::Connecting => &[|device| connect(device, PATIENCE), stay_connected],
            Kind::Impatient => &[|device| connect(device, SHORT_PATIENCE), stay_connected],
            Kind::Holding => &[stay_connected],
            Kind::Printing => &[print],
            Kind::ShortJobs => &[print_short_jobs],
            Kind::Requesting => &[send_requests],
            Kind::Idle => &[],
        };
        for &activity in activities {
            let device = Arc::downgrade(self);
            spawn(move || activity(device));
        }
    }

    fn open_lasting(&self) -> Option<Session> {
        let patience = if self.kind == Kind::Busy {
            PATIENCE
        } else {
            LONG_PATIENCE
        };
        self.route.open_with(HTTP_PORT, patience).ok()
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("no device thread panics")
    }

    fn note_reply(&self, session: &Session) {
        let mut record = self.record();
        let now = Instant::now();
        let gap = now - record.last_reply.replace(now).unwrap_or(now);
        if gap > NORMAL_GAP {
            record.downtime += gap - INTERVAL;
        }
        record.has_moved |= session.server != self.first_server;
        record.steady_for += gap;
        if gap > MAX_GAP {
            record.steady_for = Duration::ZERO;
        }
    }

    fn is_steady(&self) -> bool {
        let record = self.record();
        record.steady_for >= STEADY && record.last_reply.is_some_and(|at| at.elapsed() <= MAX_GAP)
    }
}

/// Polls overlap, so that one that hangs does not hide the recovery.
fn poll(device: Weak<Device>, interval: Duration) {
    while let Some(route) = device.upgrade().map(|device| device.route.clone()) {
        let device = device.clone();
        spawn(move || {
            if let (Ok(session), Some(device)) = (route.open(PORT), device.upgrade()) {
                device.note_reply(&session);
            }
        });
        sleep(interval);
    }
}

fn connect(device: Weak<Device>, patience: Duration) {
    while let Some(device) = device.upgrade() {
        if let Ok(session) = device.route.open_with(PORT, patience) {
            device.note_reply(&session);
        }
        sleep(INTERVAL);
    }
}

fn send_requests(device: Weak<Device>) {
    while let Some(device) = device.upgrade() {
        if let Some(session) = device.route.request() {
            device.note_reply(&session);
        }
        sleep(INTERVAL);
    }
}

fn stay_connected(device: Weak<Device>) {
    let mut held: Option<Session> = None;
    while let Some(device) = device.upgrade() {
        if held.take_if(|session| session.ping().is_err()).is_some() {
            device.record().reconnects += 1;
        }
        held = held.or_else(|| device.open_lasting());
        // The other kinds are measured by their new connections.
        if let (Some(session), Kind::Busy | Kind::Holding) = (&held, device.kind) {
            device.note_reply(session);
        }
        sleep(INTERVAL);
    }
}

/// Sends a job that outlasts the event, and begins another one if it is cut.
fn print(device: Weak<Device>) {
    let page = "x".repeat(PAGE);
    let mut job: Option<Session> = None;
    while let Some(device) = device.upgrade() {
        if job
            .take_if(|session| session.echo(&page).is_err())
            .is_some()
        {
            device.record().cut_jobs += 1;
        }
        job = job.or_else(|| device.open_lasting());
        if let (Some(session), Kind::Printing) = (&job, device.kind) {
            device.note_reply(session);
        }
        sleep(INTERVAL);
    }
}

fn print_short_jobs(device: Weak<Device>) {
    let page = "x".repeat(PAGE);
    while let Some(device) = device.upgrade() {
        let Ok(mut job) = device.route.open(HTTP_PORT) else {
            sleep(INTERVAL);
            continue;
        };
        for _ in 0..SHORT_JOB_PAGES {
            sleep(INTERVAL);
            if job.echo(&page).is_err() {
                device.record().cut_jobs += 1;
                break;
            }
            device.note_reply(&job);
        }
    }
}

/// The threads hold weak references, so they end after this is dropped.
#[derive(Default)]
pub struct Devices {
    active: Vec<Arc<Device>>,
    idle: Vec<Arc<Device>>,
}

impl Devices {
    /// Returns when the service is steady. The devices are behind the gateway, or on the nodes'
    /// segment if there is a second client machine.
    pub fn start(topology: &Topology, vip: IpAddr, kinds: &[Kind], timeout: Duration) -> Devices {
        let (client, network, mut hosts) = match topology.clients() {
            [_, local] => {
                local.sh("ip route add local 10.77.0.128/26 dev lo");
                (local, 77, 129..=190)
            }
            _ => (topology.client(1), 78, 1..=100),
        };
        let servers = topology.nodes().iter().filter(|node| node.is_on()).count();
        let mut devices = Devices::default();
        while devices.all().count() < kinds.len() * servers {
            let host = hosts.next().expect("each server gets its devices");
            let route = Route {
                namespace: client.namespace().into(),
                source: IpAddr::from([10, network, 0, host]),
                vip,
            };
            let first_server = wait::until("a server", timeout, || route.open(PORT)).server;
            let earlier = devices
                .all()
                .filter(|d| d.first_server == first_server)
                .count();
            let Some(&kind) = kinds.get(earlier) else {
                continue;
            };
            let device = Arc::new(Device {
                kind,
                route,
                first_server,
                record: Mutex::default(),
            });
            device.start();
            if kind == Kind::Idle {
                devices.idle.push(device);
            } else {
                devices.active.push(device);
            }
        }
        devices.wait_until_steady(timeout);
        for mut record in devices.all().map(|device| device.record()) {
            assert!(!record.has_moved, "a device moved before the event");
            (record.downtime, record.cut_jobs) = (Duration::ZERO, 0);
            record.reconnects = 0;
        }
        devices
    }

    /// Waits for steady service, and then connects the idle devices.
    pub fn finish(&self, timeout: Duration) -> Impact {
        self.wait_until_steady(timeout);
        for device in &self.idle {
            device.record().last_reply = Some(Instant::now());
            let open = || device.route.open(PORT);
            device.note_reply(&wait::until("an idle device's server", timeout, open));
        }
        let downtime = |device: &Arc<Device>| device.record().downtime.as_secs_f64();
        let total: f64 = self.active.iter().map(downtime).sum();
        let mut downtime_s_by_kind = BTreeMap::new();
        for device in self.all() {
            let worst = downtime_s_by_kind.entry(device.kind).or_insert(0.0);
            *worst = downtime(device).max(*worst);
        }
        Impact {
            downtime_s_by_kind,
            downtime_s: self.all().map(downtime).fold(0.0, f64::max),
            mean_downtime_s: total / self.active.len() as f64,
            cut_jobs: self.all().map(|device| device.record().cut_jobs).sum(),
            reconnects: self.all().map(|device| device.record().reconnects).sum(),
            moved_devices: self.all().filter(|d| d.record().has_moved).count(),
        }
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Device>> {
        self.active.iter().chain(&self.idle)
    }

    fn wait_until_steady(&self, timeout: Duration) {
        sleep(STEADY);
        wait::until("steady service", timeout, || {
            match self.active.iter().filter(|d| !d.is_steady()).count() {
                0 => Ok(()),
                count => Err(format!("{count} devices without it")),
            }
        });
    }
}
