//! Tests of authentication, and of every permission for every kind of caller.

use super::*;
use crate::grpc::methods::{TABLE, permission_for};
use ha_core::model::CERTIFICATE_LIFETIME;
use ha_core::state::Facts;
use ha_core::state::trust::UserRecord;
use ha_trust::authority::{Authority, SealKey, request};
use ha_trust::identity::CertificateClaims;
use ha_trust::keyring::Keyring;
use ha_trust::store::TrustStore;

const CONSENSUS: &str = include_str!("../../../../proto/consensus.proto");
const CONTROL: &str = include_str!("../../../../proto/control.proto");

fn rpcs() -> Vec<String> {
    let of = |service: &str, text: &str| {
        let rpcs = text.lines().filter_map(|l| l.trim().strip_prefix("rpc "));
        let names = rpcs.filter_map(|rpc| rpc.split('(').next());
        Vec::from_iter(names.map(|name| format!("{service}/{name}")))
    };
    [of("Consensus", CONSENSUS), of("Control", CONTROL)].concat()
}

#[test]
fn the_table_lists_each_rpc_exactly_once() {
    let (mut in_table, mut asked): (Vec<&str>, Vec<String>) =
        (TABLE.iter().map(|(n, _)| *n).collect(), rpcs());
    in_table.sort_unstable();
    asked.sort_unstable();
    assert_eq!(in_table, asked);
    assert_eq!(
        permission_for("/ha.control.v1.Control/SetState"),
        Some(Permission::Access(Access::Operator))
    );
    assert_eq!(
        permission_for("/ha.consensus.v1.Consensus/Lease"),
        Some(Permission::Member)
    );
    for wrong in [
        "/ha.control.v1.Control/Nothing",
        "",
        "/",
        "Control",
        "/ha.control.v1.Control/Status/more",
    ] {
        assert_eq!(permission_for(wrong), None, "{wrong}");
    }
}

/// An independent copy of the permissions. The columns are: unauthenticated, viewer, operator,
/// admin, local, member, and forwarded viewer, operator and admin.
const CELLS: &str = "
    Consensus/AppendEntries   -----m---
    Consensus/Vote            -----m---
    Consensus/PreVote         -----m---
    Consensus/TransferLeader  -----m---
    Consensus/InstallSnapshot -----m---
    Consensus/Lease           -----m---
    Consensus/Heartbeats      -----m---
    Consensus/Release         -----m---
    Consensus/Merge           -----m---
    Consensus/Evidence        -----m---
    Consensus/JobList         -----m---
    Consensus/Jobs            -----m---
    Consensus/CarryOver       -----m---
    Consensus/History         -----m---
    Consensus/Beacon          -----m---
    Consensus/Meet            svoalmVOA
    Control/Numbers           -----m---
    Control/ClosedPorts       -----m---
    Control/ShareConnections  -----m---
    Control/Join              svoalmVOA
    Control/Reach             svoalmVOA
    Control/Renew             -voal-VOA
    Control/Status            -voal-VOA
    Control/Stats             -voal-VOA
    Control/ConfigHistory     -voal-VOA
    Control/Diff              -voal-VOA
    Control/Sessions          -voal-VOA
    Control/Whereis           -voal-VOA
    Control/Events            -voal-VOA
    Control/ExplainVip        -voal-VOA
    Control/Authorities       -voal-VOA
    Control/Devices           -voal-VOA
    Control/Tables            -voal-VOA
    Control/Failovers         -voal-VOA
    Control/Outages           -voal-VOA
    Control/ReportOutages     -----m---
    Control/Journal           -voal-VOA
    Control/JournalOfNode     -----m---
    Control/DirectSessionsOfNode -----m---
    Control/EndDirectSessionsOfNode -----m---
    Control/Copies            --oal--OA
    Control/CopyOfNode        -----m---
    Control/Endpoints         -voal-VOA
    Control/Offers            -voal-VOA
    Control/OffersOfNode      -----m---
    Control/EraseJournal      ---al---A
    Control/EndSessions       --oal--OA
    Control/EnableWebUi       ---al---A
    Control/DisableWebUi      ---al---A
    Control/WebUiStatus       --oal--OA
    Control/WebUiOnNode       -----m---
    Control/PageLink          -voal-VOA
    Control/Page              -voal-VOA
    Control/Maintain          --oal--OA
    Control/PreviewMaintenance -voal-VOA
    Control/SetState          --oal--OA
    Control/Adjust            --oal--OA
    Control/Unbind            --oal--OA
    Control/Pin               --oal--OA
    Control/Rebalance         --oal--OA
    Control/Unpin             --oal--OA
    Control/Lock              --oal--OA
    Control/PrepareShutdown   --oal--OA
    Control/Plan              --oal--OA
    Control/MoveLeader        --oal--OA
    Control/DrillSurvey       ---al---A
    Control/DrillStep         ---al---A
    Control/DrillResult       ---al---A
    Control/DrillOnNode       -----m---
    Control/StoreDrillReport  ---al---A
    Control/DrillReports      -voal-VOA
    Control/ClearCounters     --oal--OA
    Control/Apply             ---al---A
    Control/CheckConfigOnNode -----m---
    Control/Rollback          ---al---A
    Control/RemoveMember      ---al---A
    Control/PromoteMember     ---al---A
    Control/Backup            ---al---A
    Control/Recover           ---al---A
    Control/ServeAlone        ---al---A
    Control/AuditBundle       -voal-VOA
    Control/CreateToken       ---al---A
    Control/Tokens            ---al---A
    Control/RevokeToken       ---al---A
    Control/AddUser           ---al---A
    Control/Users             ---al---A
    Control/SetUser           ---al---A
    Control/ChangePassword    -voal-VOA
    Control/RecordSignIns     -----m---
    Control/RemoveUser        ---al---A
    Control/RotateAuthority   ---al---A
    Control/RetireAuthority   ---al---A
    Control/SetSecret         ---al---A
    Control/Secrets           ---al---A
    Control/RemoveSecret      ---al---A
    Control/Notifies          -voal-VOA
    Control/NotifyAttempts    -voal-VOA
    Control/NotifyAttemptsOfNode -----m---
    Control/NotifyTest        --oal--OA
    Control/NotifyEnded       -----m---
    Control/Audit             -voal-VOA
";

#[test]
fn permissions_match_the_expected_matrix() {
    let user = |access| Caller::User("alice".into(), access);
    let forwarded = |access| Caller::Forwarded(NodeId::from_random(1), access);
    let callers = [
        Caller::Anonymous,
        user(Access::Viewer),
        user(Access::Operator),
        user(Access::Admin),
        Caller::Local("root".into(), Access::Admin),
        Caller::Member(NodeId::from_random(1)),
        forwarded(Access::Viewer),
        forwarded(Access::Operator),
        forwarded(Access::Admin),
    ];
    let mut cells = 0;
    for line in CELLS.lines().map(str::trim).filter(|l| !l.is_empty()) {
        let (rpc, letters) = line.split_once(' ').unwrap();
        let needed = permission_for(&format!("/ha.v1.{rpc}")).unwrap();
        for (caller, letter) in callers.iter().zip(letters.trim().chars()) {
            let answer = authorize(caller, needed);
            assert_eq!(
                answer.is_ok(),
                letter != '-',
                "{rpc} by {caller:?}: {answer:?}"
            );
            cells += 1;
        }
    }
    assert_eq!(cells, TABLE.len() * callers.len());
}

#[test]
fn a_local_socket_grants_only_its_own_level() {
    for (level, letters) in Access::ALL.into_iter().zip(["v--", "vo-", "voa"]) {
        let caller = Caller::Local("root".into(), level);
        for (needed, letter) in Access::ALL.into_iter().zip(letters.chars()) {
            let answer = authorize(&caller, Permission::Access(needed));
            assert_eq!(answer.is_ok(), letter != '-', "{level:?} asks {needed:?}");
        }
    }
}

#[test]
fn attribution_does_not_repeat_the_account() {
    let local = |claimed: &str| {
        let principal = Principal {
            directory: None,
            caller: Caller::Local("root".into(), Access::Admin),
            from: None,
            shows: ClientCredential::Local("root".into(), Access::Admin),
            named: None,
        };
        principal.by(claimed, "node-1")
    };
    for (claimed, by) in [
        ("", "root on node-1"),
        ("uid 0@vm", "root on node-1"),
        ("root@vm", "root on node-1"),
        ("alice@vm", "alice (root on node-1)"),
    ] {
        assert_eq!(local(claimed), by);
    }
}

struct Fixture {
    authority: Authority,
    live: Arc<TrustSnapshot>,
    facts: Facts,
}

const NOW: Timestamp = Timestamp(1_800_000_000_000);

fn fixture() -> Fixture {
    let cluster = NodeId::from_random(9);
    let authority = Authority::generate(cluster, NOW).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (key, asked) = request().unwrap();
    let certificate = authority.sign(&asked, &node(1), cluster, NOW, CERTIFICATE_LIFETIME);
    Keyring {
        generation: 1,
        authorities: vec![authority.certificate().to_vec()],
        crosses: Vec::new(),
        certificate: certificate.unwrap(),
        key: key.serialize_der().into(),
        seal: SealKey::generate().unwrap(),
    }
    .save(dir.path())
    .unwrap();
    let live = TrustStore::open(dir.path()).unwrap().live();
    Fixture {
        authority,
        live,
        facts: Facts::default(),
    }
}

fn node(number: u128) -> Subject {
    Subject::Node(NodeId::from_random(number))
}

fn user_record(access: Access, journal: bool, key: Digest) -> UserRecord {
    UserRecord {
        groups: Vec::new(),
        password: None,
        sessions: Default::default(),
        access,
        journal,
        key,
        since: NOW,
        by: String::new(),
    }
}

/// Issues a certificate, and returns it with the digest of its key.
fn issue(authority: &Authority, subject: &Subject, cluster: u128) -> (ClientCredential, Digest) {
    let (cluster, (_, request)) = (NodeId::from_random(cluster), request().unwrap());
    let certificate = authority.sign(&request, subject, cluster, NOW, CERTIFICATE_LIFETIME);
    let identity = CertificateClaims::of(&certificate.unwrap()).unwrap();
    let key = identity.key;
    (ClientCredential::Certificate(Arc::new(identity)), key)
}

impl Fixture {
    fn authenticate(&self, shows: &ClientCredential, now: Timestamp) -> Result<Caller, String> {
        authenticate(shows, &self.live, &self.facts, now).map_err(|s| s.text)
    }

    #[track_caller]
    fn assert_refused(&self, shows: &ClientCredential, now: Timestamp, reason: &str) {
        let error = self.authenticate(shows, now).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }

    fn trust(&mut self) -> &mut TrustState {
        Arc::make_mut(&mut self.facts.trust)
    }

    /// Makes `alice` an operator with this key, and returns her previous record.
    fn set_alice(&mut self, key: Digest) -> Option<UserRecord> {
        let record = user_record(Access::Operator, false, key);
        self.trust().users.insert("alice".into(), record)
    }
}

#[test]
fn a_node_is_authenticated_until_it_is_removed() {
    let mut fixture = fixture();
    let (two, _) = issue(&fixture.authority, &node(2), 9);
    assert_eq!(
        fixture.authenticate(&two, NOW),
        Ok(Caller::Member(NodeId::from_random(2)))
    );
    fixture.assert_refused(&two, NOW + CERTIFICATE_LIFETIME, "expired");
    let removed = &mut fixture.trust().removed;
    assert_eq!(removed.insert(NodeId::from_random(2), NOW), None);
    fixture.assert_refused(&two, NOW, "removed");
    let other = Authority::generate(NodeId::from_random(9), NOW).unwrap();
    let (foreign, _) = issue(&other, &node(3), 9);
    fixture.assert_refused(&foreign, NOW, "authority");
    let (elsewhere, _) = issue(&fixture.authority, &node(3), 8);
    assert!(
        fixture.authenticate(&elsewhere, NOW).is_err(),
        "a certificate of another cluster"
    );
}

#[test]
fn a_forwarded_user_is_checked_again() {
    let mut fixture = fixture();
    let (member, key) = (NodeId::from_random(2), Digest([5; 32]));
    assert!(fixture.set_alice(key).is_none());
    let ask = |fixture: &Fixture, access: Option<&str>, named: Option<String>| {
        forwarded_user(member, access, named.as_deref(), &fixture.facts.trust)
    };
    assert_eq!(ask(&fixture, None, None).unwrap(), None);
    assert_eq!(
        ask(&fixture, Some("admin"), None).unwrap(),
        Some(Caller::Forwarded(member, Access::Admin)),
        "a local account has no user name"
    );
    assert_eq!(
        ask(&fixture, Some("operator"), Some(format!("alice {key}"))).unwrap(),
        Some(Caller::Forwarded(member, Access::Operator))
    );
    for (access, named) in [
        ("admin", format!("alice {key}")),
        ("operator", format!("alice {}", Digest([6; 32]))),
        ("operator", format!("bob {key}")),
        ("king", format!("alice {key}")),
        ("operator", "alice".into()),
    ] {
        assert!(
            ask(&fixture, Some(access), Some(named.clone())).is_err(),
            "{access} {named}"
        );
    }
    fixture.trust().users.clear();
    assert!(
        ask(&fixture, Some("operator"), Some(format!("alice {key}"))).is_err(),
        "removed, although the forwarding member does not know yet"
    );
}

#[test]
fn only_a_users_newest_certificate_is_accepted() {
    let mut fixture = fixture();
    let alice = |access| Subject::User {
        name: "alice".into(),
        access,
    };
    let (first, first_key) = issue(&fixture.authority, &alice(Access::Operator), 9);
    let (second, second_key) = issue(&fixture.authority, &alice(Access::Operator), 9);
    assert!(
        fixture.authenticate(&first, NOW).is_err(),
        "the user does not exist yet"
    );
    fixture.set_alice(first_key);
    assert_eq!(
        fixture.authenticate(&first, NOW),
        Ok(Caller::User("alice".into(), Access::Operator))
    );
    fixture.set_alice(second_key);
    fixture.assert_refused(&first, NOW, "newer");
    assert!(fixture.authenticate(&second, NOW).is_ok());
    let (more, key) = issue(&fixture.authority, &alice(Access::Admin), 9);
    fixture.set_alice(key);
    assert!(
        fixture.authenticate(&more, NOW).is_err(),
        "the certificate's role must match the user's"
    );
    fixture.trust().users.clear();
    fixture.assert_refused(&second, NOW, "no longer has access");
    assert_eq!(
        fixture.authenticate(&ClientCredential::Nothing, NOW),
        Ok(Caller::Anonymous)
    );
}

/// The role does not matter: only users with the permission, and local admins.
#[test]
fn the_connection_history_needs_its_own_permission() {
    let user = |access, journal| user_record(access, journal, Digest([1; 32]));
    let users = [
        ("officer".to_owned(), user(Access::Viewer, true)),
        ("alice".to_owned(), user(Access::Admin, false)),
    ];
    let trust = TrustState {
        users: users.into(),
        ..TrustState::default()
    };
    let forwarded = |access| Caller::Forwarded(NodeId::from_random(1), access);
    let local = |access| Caller::Local("root".into(), access);
    let named = |name: &str, access| Caller::User(name.into(), access);
    for (caller, name, may) in [
        (named("officer", Access::Viewer), Some("officer"), true),
        (named("alice", Access::Admin), Some("alice"), false),
        (forwarded(Access::Viewer), Some("officer"), true),
        (forwarded(Access::Admin), Some("alice"), false),
        (forwarded(Access::Admin), None, true),
        (forwarded(Access::Operator), None, false),
        (local(Access::Admin), None, true),
        (local(Access::Viewer), None, false),
        // An anonymous scraper has a name but no credential.
        (named("officer", Access::Viewer), None, false),
    ] {
        let answer = may_read_journal(&caller, name, &trust);
        assert_eq!(answer.is_ok(), may, "{caller:?} {name:?}");
    }
}
