//! How 0.1 applied a command to the facts.
//!
//! The log also contains commands that 0.1 rejected, so the replay needs the rules of that release.
//! The event texts are stored data: they must match the texts in a 0.1 snapshot.

use crate::TARGET;
use crate::records::{OldCommand, OldTrustCommand, event};
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::Timestamp;
use ha_core::model::{AdminState, Backend, ClusterConfig, Member, Server};
use ha_core::state::command::{AdminChange, AdminTarget, DrainEnd, HealthChange};
use ha_core::state::events::{EventLog, EventRecord};
use ha_core::state::trust::{AuthorityRecord, JoinTicket, RotationStage, TokenRecord, UserRecord};
use ha_core::state::{
    AdminRecord, ConfigVersion, Facts, HealthRecord, MaintenanceLock, OwnerRecord,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const EVENTS_MAX: usize = 2000;
const EVENT_TEXT_MAX: usize = 2000;
const HISTORY_MAX: usize = 11;
const REMOVED_MAX: usize = 1024;
const TOKENS_MAX: usize = 64;
const USERS_MAX: usize = 256;

/// Returns the new facts, or `None` if 0.1 rejected or ignored the command.
pub fn apply(facts: &Facts, at: Timestamp, by: &str, command: OldCommand) -> Option<Facts> {
    let mut change = Change {
        facts: facts.clone(),
        at,
        by: by.to_owned(),
    };
    change.apply(command)?;
    Some(change.facts)
}

/// A working copy of the facts. It is discarded when a method returns `None`.
struct Change {
    facts: Facts,
    at: Timestamp,
    /// The author of the command's events. It is empty for the cluster's own observations.
    by: String,
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

impl Change {
    fn apply(&mut self, command: OldCommand) -> Option<()> {
        let facts = &mut self.facts;
        match command {
            OldCommand::Found { cluster_id, timing } => {
                require(facts.cluster_id == NodeId::default())?;
                (facts.cluster_id, facts.timing, facts.active_version) =
                    (cluster_id, timing, TARGET);
            }
            OldCommand::Restore(backup) => self.restore(*backup)?,
            OldCommand::Configure {
                config,
                text,
                expect,
            } => {
                require(expect.is_none_or(|version| version == facts.config_version))?;
                require(
                    facts.config_version == 0 || comparable(&config) != comparable(&facts.config),
                )?;
                self.configure(config, text);
            }
            OldCommand::Rollback(version) => {
                let earlier = match version {
                    Some(version) => facts.history.iter().find(|h| h.version == version),
                    None => facts.history.iter().rev().nth(1),
                };
                let earlier = earlier?.clone();
                self.configure(earlier.config, earlier.text);
            }
            OldCommand::SetAdmin {
                target,
                order,
                force,
            } => self.set_admin(&target, order, force)?,
            OldCommand::Lock {
                owner,
                purpose,
                expires,
            } => self.lock(owner, purpose, expires)?,
            OldCommand::Unlock(owner) => {
                facts.maintenance.take_if(|lock| lock.owner == owner)?;
                self.event("admin", "the maintenance lock is given back");
            }
            OldCommand::DrainEnded { target, began, end } => self.end_drain(&target, began, end)?,
            OldCommand::Health(changes) => self.set_health(changes),
            OldCommand::Bind(_) => return None,
            OldCommand::AddMember(member) => self.add_member(member)?,
            OldCommand::Admit { member, ticket } => self.admit(member, &ticket)?,
            OldCommand::RemoveMember(node) => {
                let member = Arc::make_mut(&mut facts.members).remove(&node)?;
                facts.node_admin.remove(&node);
                facts.owner.take_if(|vip_owner| vip_owner.node == node);
                self.revoke_node(node);
                self.event("member", &format!("{} left the cluster", member.name));
            }
            OldCommand::Trust(command) => {
                let text = self.change_trust(command)?;
                self.event("trust", &text);
            }
            OldCommand::UpdateMember(member) => {
                require(*facts.members.get(&member.id)? != member)?;
                let Member {
                    name,
                    version,
                    listen,
                    ..
                } = &member;
                self.by.clear();
                self.event(
                    "member",
                    &format!("{name} started, version {version}, at {listen}"),
                );
                self.store_member(member)?;
            }
            OldCommand::Owner {
                node,
                epoch,
                reason,
            } => {
                require(facts.owner.as_ref().is_none_or(|h| h.epoch <= epoch))?;
                let name = &facts.members.get(&node)?.name;
                let text = format!("{name} holds the virtual IP, epoch {epoch}: {reason}");
                facts.owner = Some(OwnerRecord {
                    node,
                    epoch,
                    since: self.at,
                    reason,
                });
                self.by.clear();
                self.event("holder", &text);
            }
            OldCommand::Note { kind, text } => self.event(&kind, &text),
        }
        Some(())
    }

    fn event(&mut self, kind: &str, text: &str) {
        let what = match (0..=EVENT_TEXT_MAX).rev().find_map(|end| text.get(..end)) {
            Some(start) if start.len() < text.len() => event(kind, &format!("{start} ...")),
            _ => event(kind, text),
        };
        // `EventLog::add` would truncate long texts differently.
        let log = &self.facts.events;
        let seq = log.last_seq() + 1;
        let record = EventRecord {
            seq,
            at: self.at,
            by: self.by.clone(),
            what,
        };
        let kept = log.kept().skip((log.len() + 1).saturating_sub(EVENTS_MAX));
        self.facts.events = Arc::new(EventLog::of(seq, kept.cloned().chain([record])));
    }

    fn restore(&mut self, backup: Facts) -> Option<()> {
        require(self.facts.cluster_id == NodeId::default())?;
        self.facts = Facts {
            health: Arc::default(),
            node_admin: BTreeMap::new(),
            owner: None,
            maintenance: None,
            ..backup
        };
        for node in std::mem::take(&mut self.facts.members).keys() {
            self.revoke_node(*node);
        }
        Arc::make_mut(&mut self.facts.trust).tokens.clear();
        self.event(
            "member",
            "the cluster was restored from a backup: nodes join anew",
        );
        Some(())
    }

    fn configure(&mut self, config: Arc<ClusterConfig>, text: String) {
        let facts = &mut self.facts;
        let mut ids = BTreeMap::new();
        for backend in &config.backends {
            for server in &backend.servers {
                let key = (backend.name.clone(), server.name.clone());
                let id = facts.server_ids.get(&key).copied().unwrap_or_else(|| {
                    facts.next_server_id += 1;
                    ServerId(facts.next_server_id)
                });
                ids.insert(key, id);
            }
        }
        let kept: BTreeSet<ServerId> = ids.values().copied().collect();
        facts.server_admin.retain(|id, _| kept.contains(id));
        Arc::make_mut(&mut facts.health).retain(|id, _| kept.contains(id));
        facts.server_ids = Arc::new(ids);
        facts.config = config.clone();
        facts.config_version += 1;
        let version = facts.config_version;
        let history = Arc::make_mut(&mut facts.history);
        history.push_back(ConfigVersion {
            retiming: None,
            version,
            at: self.at,
            by: self.by.clone(),
            text,
            config,
        });
        if history.len() > HISTORY_MAX {
            history.pop_front();
        }
        self.event("config", &format!("configuration {version} applied"));
    }

    fn set_health(&mut self, changes: Vec<HealthChange>) {
        self.by.clear();
        for HealthChange {
            server,
            up,
            warms,
            why,
        } in changes
        {
            let Some(name) = self.server_name(server) else {
                continue;
            };
            let was_up = self.facts.health.get(&server).map(|h| h.up);
            if was_up.unwrap_or(true) != up {
                let state = if up { "UP" } else { "DOWN" };
                self.event("health", &format!("server {name} is {state}: {}", why.code));
            }
            if was_up != Some(up) {
                let record = HealthRecord {
                    up,
                    warms,
                    since: self.at,
                    why,
                };
                Arc::make_mut(&mut self.facts.health).insert(server, record);
            }
        }
    }

    fn set_admin(&mut self, target: &AdminTarget, order: AdminChange, force: bool) -> Option<()> {
        let mut text = format!(
            "{} is set to {}",
            self.target_name(target)?,
            order.state.word()
        );
        if !order.reason.is_empty() {
            text = format!("{text}: {}", order.reason);
        }
        let usable_before = self.usable_backends();
        let record = AdminRecord {
            state: order.state,
            sticky: order.sticky,
            deadline: order.deadline,
            then: order.then,
            ended: None,
            since: self.at,
            by: self.by.clone(),
            reason: order.reason,
        };
        self.store_admin(target, &record);
        if order.state != AdminState::Ready && !force {
            require(self.may_lock(&order.lock))?;
            if let AdminTarget::Node(node) = target {
                require(self.facts.node_admin.keys().all(|other| other == node))?;
            }
            require(usable_before.is_subset(&self.usable_backends()))?;
        }
        self.event("admin", &text);
        Some(())
    }

    fn end_drain(&mut self, target: &AdminTarget, began: Timestamp, end: DrainEnd) -> Option<()> {
        let name = self.target_name(target)?;
        let drain = match target {
            AdminTarget::Node(node) => self.facts.node_admin.get(node)?.clone(),
            AdminTarget::Servers(ids) => self.facts.server_admin.get(ids.first()?)?.clone(),
        };
        require(drain.state == AdminState::Drain && drain.since == began && drain.ended.is_none())?;
        let how = match end {
            DrainEnd::Empty => "no session is left",
            DrainEnd::Deadline => "its deadline passed, the sessions that were left are cut",
        };
        self.by.clear();
        let record = if let Some(state) = drain.then {
            self.event(
                "admin",
                &format!("{name} is drained ({how}) and set to {}", state.word()),
            );
            AdminRecord {
                state,
                since: self.at,
                by: drain.by,
                reason: drain.reason,
                ..AdminRecord::default()
            }
        } else {
            self.event("admin", &format!("{name} is drained: {how}"));
            AdminRecord {
                ended: Some(end),
                deadline: None,
                ..drain
            }
        };
        self.store_admin(target, &record);
        Some(())
    }

    /// Stores an admin state. A ready node or server has no record.
    fn store_admin(&mut self, target: &AdminTarget, record: &AdminRecord) {
        let Facts {
            node_admin,
            server_admin,
            ..
        } = &mut self.facts;
        match target {
            AdminTarget::Node(node) => drop(node_admin.insert(*node, record.clone())),
            AdminTarget::Servers(ids) => {
                server_admin.extend(ids.iter().map(|id| (*id, record.clone())))
            }
        }
        node_admin.retain(|_, r| r.state != AdminState::Ready);
        server_admin.retain(|_, r| r.state != AdminState::Ready);
    }

    fn usable_backends(&self) -> BTreeSet<String> {
        let facts = &self.facts;
        let is_usable = |backend: &Backend, server: &Server| {
            let node = server
                .node
                .as_ref()
                .and_then(|name| facts.member_named(name));
            server.weight > 0
                && node.is_none_or(|node| !facts.node_admin.contains_key(&node.id))
                && facts
                    .server_id(&backend.name, &server.name)
                    .is_some_and(|id| {
                        !facts.server_admin.contains_key(&id)
                            && facts.health.get(&id).is_none_or(|h| h.up)
                    })
        };
        let backends = facts.config.backends.iter();
        backends
            .filter(|b| b.servers.iter().any(|s| is_usable(b, s)))
            .map(|b| b.name.clone())
            .collect()
    }

    fn may_lock(&self, owner: &str) -> bool {
        let lock = self.facts.maintenance.as_ref();
        lock.is_none_or(|lock| lock.owner == owner || lock.expires <= self.at)
    }

    fn lock(&mut self, owner: String, purpose: String, expires: Timestamp) -> Option<()> {
        require(self.may_lock(&owner))?;
        let renewed = self.facts.maintenance.take_if(|lock| lock.owner == owner);
        if renewed.is_none() {
            require(self.facts.node_admin.is_empty())?;
            self.event(
                "admin",
                &format!("the maintenance lock is taken: {purpose}"),
            );
        }
        let since = renewed.map_or(self.at, |lock| lock.since);
        self.facts.maintenance = Some(MaintenanceLock {
            owner,
            purpose,
            by: self.by.clone(),
            since,
            expires,
        });
        Some(())
    }

    fn server_name(&self, id: ServerId) -> Option<String> {
        let (backend, server) = self.facts.server_name(id)?;
        Some(format!("{backend}/{server}"))
    }

    fn target_name(&self, target: &AdminTarget) -> Option<String> {
        Some(match target {
            AdminTarget::Node(node) => format!("node {}", self.facts.members.get(node)?.name),
            AdminTarget::Servers(ids) => {
                let names: Option<Vec<_>> = ids.iter().map(|id| self.server_name(*id)).collect();
                format!("server {}", names?.join(", "))
            }
        })
    }

    fn admit(&mut self, member: Member, ticket: &JoinTicket) -> Option<()> {
        let trust = Arc::make_mut(&mut self.facts.trust);
        let token = trust.tokens.get_mut(&ticket.token)?;
        require(token.secret == ticket.secret && token.role == member.role)?;
        require(!is_spent(token, self.at) && !trust.removed.contains_key(&member.id))?;
        token.used = Some((member.id, ticket.key));
        self.by = format!("token {} of {}", ticket.token, token.by);
        self.add_member(member)
    }

    fn add_member(&mut self, member: Member) -> Option<()> {
        if let Some(known) = self.facts.members.get(&member.id) {
            return require(*known == member);
        }
        let text = format!(
            "{} ({}) joins at {}",
            member.name,
            member.role.word(),
            member.listen
        );
        self.event("member", &text);
        self.store_member(member)
    }

    fn store_member(&mut self, member: Member) -> Option<()> {
        let members = Arc::make_mut(&mut self.facts.members);
        members.remove(&member.id);
        require(
            members
                .values()
                .all(|m| m.name != member.name && m.listen != member.listen),
        )?;
        members.insert(member.id, member);
        Some(())
    }

    fn revoke_node(&mut self, node: NodeId) {
        let removed = &mut Arc::make_mut(&mut self.facts.trust).removed;
        removed.insert(node, self.at);
        if removed.len() > REMOVED_MAX
            && let Some((_, oldest)) = removed.iter().map(|(id, at)| (*at, *id)).min()
        {
            removed.remove(&oldest);
        }
    }

    /// Returns the text of the event.
    fn change_trust(&mut self, command: OldTrustCommand) -> Option<String> {
        let (at, by) = (self.at, self.by.clone());
        let trust = Arc::make_mut(&mut self.facts.trust);
        Some(match command {
            OldTrustCommand::Introduce {
                fingerprint,
                certificate,
                cross,
                sealed_key,
            } => {
                let (stage, text) = match trust.authorities.len() {
                    0 => (RotationStage::Signing, "signs"),
                    1 => (RotationStage::Spreading, "is made known to every node"),
                    _ => return None,
                };
                trust.generation += 1;
                trust.authorities.push(AuthorityRecord {
                    fingerprint,
                    certificate,
                    cross,
                    sealed_key,
                    stage,
                    since: at,
                });
                format!("authority {} {text}", fingerprint.short())
            }
            OldTrustCommand::Advance(fingerprint) => {
                require(trust.authority(fingerprint)?.stage == RotationStage::Spreading)?;
                trust.generation += 1;
                for ca in &mut trust.authorities {
                    ca.stage = if ca.fingerprint == fingerprint {
                        RotationStage::Signing
                    } else {
                        RotationStage::Leaving
                    };
                    ca.since = at;
                }
                format!(
                    "authority {} signs from now on, the one before it is still believed",
                    fingerprint.short()
                )
            }
            OldTrustCommand::Retire(fingerprint) => {
                require(trust.authority(fingerprint)?.stage != RotationStage::Signing)?;
                trust.generation += 1;
                trust.authorities.retain(|ca| ca.fingerprint != fingerprint);
                trust.authorities.iter_mut().for_each(|ca| ca.cross.clear());
                format!("authority {} is not believed any more", fingerprint.short())
            }
            OldTrustCommand::MakeToken {
                id,
                secret,
                role,
                expires,
            } => {
                if trust.tokens.len() >= TOKENS_MAX {
                    let spent = trust.tokens.iter().filter(|(_, token)| is_spent(token, at));
                    let (_, oldest) = spent.map(|(id, token)| (token.made, id.clone())).min()?;
                    trust.tokens.remove(&oldest);
                }
                let token = TokenRecord {
                    secret,
                    role,
                    expires,
                    made: at,
                    by,
                    used: None,
                    revoked: false,
                };
                trust.tokens.insert(id.clone(), token);
                format!("token {id} for one {} was made", role.word())
            }
            OldTrustCommand::RevokeToken(id) => {
                trust.tokens.get_mut(&id)?.revoked = true;
                format!("token {id} was revoked")
            }
            OldTrustCommand::AddUser { name, access, key } => {
                let user = UserRecord {
                    groups: Vec::new(),
                    password: None,
                    sessions: Default::default(),
                    access,
                    journal: false,
                    key,
                    since: at,
                    by,
                };
                trust.users.insert(name.clone(), user);
                require(trust.users.len() <= USERS_MAX)?;
                format!("{name} may enter as {}", access.word())
            }
            OldTrustCommand::RemoveUser(name) => {
                trust.users.remove(&name)?;
                format!("{name} may not enter any more")
            }
        })
    }
}

fn is_spent(token: &TokenRecord, now: Timestamp) -> bool {
    token.revoked || token.used.is_some() || token.expires <= now
}

/// 0.1 did not count a different order of backends as a change.
fn comparable(config: &ClusterConfig) -> ClusterConfig {
    let mut sorted = config.clone();
    sorted.backends.sort_by(|a, b| a.name.cmp(&b.name));
    sorted
}
