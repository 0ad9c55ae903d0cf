//! Creates the topic services and starts their background tasks.

use crate::actions::hooks;
use crate::admin::sessions::SessionService;
use crate::audit::log::AuditLog;
use crate::audit::{self, AuditService};
use crate::backup::{self, BackupStatus, Backups};
use crate::closed_ports::ClosedPorts;
use crate::conditions::{self, ConditionWatch};
use crate::config::ConfigService;
use crate::context::Context;
use crate::counters::CounterService;
use crate::counters::rejections::report_rejections;
use crate::counters::sync::CounterSync;
use crate::cross_checks::{self, CrossChecks};
use crate::dns;
use crate::drill::{self, Drills};
use crate::failovers::{self, Failovers};
use crate::journal::{JournalService, LocalJournal};
use crate::membership::{Membership, meet};
use crate::node_checks::NodeChecks;
use crate::notify::{self, Notifications};
use crate::observations::Observations;
use crate::outage_history::OutageHistory;
use crate::sign_in::SignIns;
use crate::stats::StatsService;
use crate::status::StatusService;
use crate::status::certificates::{self, CertificateMonitor};
use crate::tickle::Tickles;
use crate::trust::renewal;
use crate::web_access::WebAccess;
use crate::work_queue::WorkQueue;
use ha_config::BackupConfig;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The shared context, and the topics that have state of their own.
pub struct Api {
    pub cx: Arc<Context>,
    pub closed_ports: Arc<ClosedPorts>,
    pub cross_checks: Arc<CrossChecks>,
    pub drills: Drills,
    pub node_checks: Arc<NodeChecks>,
    pub sign_ins: Arc<SignIns>,
    pub tickles: Arc<Tickles>,
    pub web_access: Arc<WebAccess>,
    pub(crate) audit: AuditService,
    pub(crate) backups: Arc<Backups>,
    pub(crate) outage_history: Arc<OutageHistory>,
    pub(crate) config: ConfigService,
    pub(crate) counters: Arc<CounterService>,
    pub(crate) failovers: Arc<Failovers>,
    pub(crate) journal: Arc<JournalService>,
    pub(crate) membership: Membership,
    pub(crate) notify: Arc<Notifications>,
    pub(crate) sessions: SessionService,
    pub(crate) stats: StatsService,
    pub(crate) status: Arc<StatusService>,
    certificates: Arc<CertificateMonitor>,
    pub(crate) condition_watch: Arc<ConditionWatch>,
    data_dir: PathBuf,
}

impl Api {
    /// Creates the services without starting a task or touching the disk.
    pub fn new(cx: Context, data_dir: &Path, journal: Arc<LocalJournal>) -> Arc<Api> {
        let cx = Arc::new(cx);
        crate::trust::secrets::share_with_checks(&cx);
        let (searches, observations) =
            (Arc::<WorkQueue>::default(), Arc::<Observations>::default());
        let counters = Arc::new(CounterService::new(cx.clone(), observations.clone()));
        let condition_watch = Arc::new(ConditionWatch::new(
            cx.clone(),
            observations.clone(),
            data_dir,
        ));
        let notify = Arc::new(Notifications::new(cx.clone(), condition_watch.clone()));
        let certificates = Arc::new(CertificateMonitor::new(cx.clone()));
        let tickles = Arc::new(Tickles::new(cx.clone()));
        let web_access = Arc::new(WebAccess::new(cx.clone()));
        let node_checks = Arc::new(NodeChecks::new(cx.clone()));
        let outage_history = Arc::new(OutageHistory::new(
            cx.clone(),
            counters.clone(),
            condition_watch.clone(),
            data_dir,
        ));
        Arc::new(Api {
            audit: AuditService::new(cx.clone(), Arc::new(AuditLog::of(data_dir))),
            backups: Arc::new(Backups::new(cx.clone(), outage_history.clone())),
            closed_ports: Arc::new(ClosedPorts::new(cx.clone())),
            drills: Drills::new(cx.clone()),
            config: ConfigService::new(cx.clone(), node_checks.clone()),
            node_checks,
            cross_checks: Arc::new(CrossChecks::new(cx.clone(), searches.clone())),
            failovers: Arc::new(Failovers::new(
                cx.clone(),
                counters.clone(),
                observations,
                outage_history.clone(),
                condition_watch.clone(),
                tickles.clone(),
            )),
            journal: Arc::new(JournalService::new(cx.clone(), journal.clone(), searches)),
            membership: Membership::new(cx.clone()),
            sessions: SessionService::new(cx.clone()),
            sign_ins: Arc::new(SignIns::new(cx.clone(), data_dir)),
            stats: StatsService::new(cx.clone(), counters.clone(), journal, tickles.clone()),
            status: Arc::new(StatusService::new(
                cx.clone(),
                counters.clone(),
                notify.clone(),
                certificates.clone(),
                condition_watch.clone(),
                web_access.clone(),
            )),
            data_dir: data_dir.to_owned(),
            outage_history,
            web_access,
            tickles,
            counters,
            notify,
            certificates,
            condition_watch,
            cx,
        })
    }

    /// Loads the saved counters and starts the background tasks. Call it once, before serving.
    pub fn start(&self, backups: Option<BackupConfig>, status: BackupStatus) -> BackgroundTasks {
        let cx = || self.cx.clone();
        let counter_sync = CounterSync::load(self.counters.clone(), &self.data_dir);
        self.sign_ins.sessions.load();
        self.outage_history.load();
        self.spawn("availability", self.outage_history.clone().run());
        self.spawn("sign-ins", self.sign_ins.clone().run());
        self.spawn("erasures", self.journal.clone().run());
        self.spawn("renewal", renewal::renew_certificates(cx()));
        self.spawn("cross-checks", cross_checks::report_changes(cx()));
        self.spawn("hooks", hooks::assign_hook_turns(cx()));
        self.spawn(
            "audit-log",
            audit::append_events(cx(), self.audit.log.clone()),
        );
        let reporter = self.status.clone();
        let sources = notify::Sources {
            cx: cx(),
            status: Arc::new(move || {
                let reporter = reporter.clone();
                Box::pin(async move { reporter.problems().await.ok() })
            }),
            outage_history: self.outage_history.clone(),
        };
        self.spawn("notify", notify::run_notifier(self.notify.clone(), sources));
        let notify = self.notify.clone();
        let send = move |alert| notify.send_directly(alert);
        let notify = self.notify.clone();
        let watch = conditions::watch_conditions(self.condition_watch.clone(), send, move || {
            notify.conditions()
        });
        self.spawn("conditions", watch);
        let backups = backups.unwrap_or_else(|| BackupConfig::default_in(&self.data_dir));
        self.spawn(
            "backup",
            backup::write_scheduled_backups(self.backups.clone(), backups, status),
        );
        self.spawn("drills", drill::clean_up_abandoned_drills(cx()));
        self.spawn("rebalance", crate::rebalance::run_rebalancer(cx()));
        self.spawn("dns", dns::resolve_server_names(cx()));
        let monitor = certificates::monitor_certificates(self.certificates.clone());
        self.spawn("certificates", monitor);
        self.spawn("web-access", self.web_access.clone().monitor());
        self.spawn("former", meet::notify_former_members(cx()));
        self.spawn("announce", meet::announce_address(cx()));
        self.spawn("removed", meet::stop_if_removed(cx()));
        self.spawn("recheck", meet::recheck_membership(cx()));
        self.spawn("counters", counter_sync.clone().run());
        self.spawn("rejections", report_rejections(self.counters.clone()));
        self.spawn(
            "failovers",
            failovers::record_failovers(self.failovers.clone()),
        );
        BackgroundTasks {
            outage_history: self.outage_history.clone(),
            counter_sync,
            notify: self.notify.clone(),
            sign_ins: self.sign_ins.clone(),
        }
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.cx.env.tasks.spawn(name, Box::pin(task));
    }
}

/// The background tasks that have work to finish at shutdown.
pub struct BackgroundTasks {
    outage_history: Arc<OutageHistory>,
    counter_sync: Arc<CounterSync>,
    notify: Arc<Notifications>,
    sign_ins: Arc<SignIns>,
}

impl BackgroundTasks {
    /// Saves the counters and outages, reports sign-ins and waits for notifications in flight, for
    /// at most two seconds.
    pub async fn flush(&self) {
        tokio::join!(
            self.counter_sync.flush(),
            Box::pin(self.outage_history.save()),
            // Unboxed, this future nests too deeply for the compiler.
            Box::pin(self.sign_ins.finish()),
            notify::finish_deliveries(&self.notify)
        );
    }
}
