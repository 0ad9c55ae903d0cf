//! Binds as a user, and reads that user's account and groups.

use crate::connection::{Connection, guarded};
use crate::error::{Failure, Problem, Refusal, SignInError};
use crate::search::{self, Entry};
use futures_util::future::try_join_all;
use ha_core::model::directory::Sid;
use ldap3::{Scope, ldap_escape};
use std::time::Duration;

/// The timeout for the bind and all searches together.
pub(crate) const SIGN_IN_WITHIN: Duration = Duration::from_secs(5);
/// Windows allows 1024 SIDs in a token.
const SIDS_MAX: usize = 2048;
const INVALID_CREDENTIALS: u32 = 49;
const IS_USER: &str = "(sAMAccountType=805306368)";
/// A distribution group is in no token, so a mapping for it would never match.
const IS_SECURITY_GROUP: &str = "(|(sAMAccountType=268435456)(sAMAccountType=536870912))";

/// A user whose password the directory has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub sid: Sid,
    /// `sAMAccountName`, in the directory's spelling.
    pub name: String,
    /// `userPrincipalName`.
    pub principal_name: Option<String>,
    /// The user's security groups, including nested ones.
    pub groups: Vec<Sid>,
    /// The SID for each requested group name, if the domain has such a security group.
    pub named_groups: Vec<Option<Sid>>,
}

impl Connection {
    /// Verifies the password and looks up `group_names`. The call consumes the connection, because
    /// a repeated bind would count twice towards the domain's lockout threshold.
    pub async fn sign_in(
        mut self,
        name: &str,
        password: &str,
        group_names: &[String],
    ) -> Result<Account, SignInError> {
        // Windows treats this as an anonymous bind, and reports success.
        if password.is_empty() {
            return Err(SignInError::Refused(Refusal::EmptyPassword));
        }
        let mut is_bound = false;
        let work = async {
            let result = self.ldap.simple_bind(name, password).await?;
            if result.rc == INVALID_CREDENTIALS {
                return Ok(Err(Refusal::from_diagnostic(&result.text)));
            }
            result.success()?;
            is_bound = true;
            let account = self.read_account(group_names).await?;
            Ok(account.ok_or(Refusal::NotADomainUser))
        };
        let outcome = guarded(SIGN_IN_WITHIN, Box::pin(work)).await;
        let server = self.server;
        match outcome {
            Ok(verdict) => verdict.map_err(SignInError::Refused),
            Err(problem) if is_bound => Err(SignInError::Unreadable(Failure { server, problem })),
            Err(problem) => Err(SignInError::Failed(Failure { server, problem })),
        }
    }

    /// Asks the controller whom it has authenticated, so the typed name never enters a filter.
    async fn read_account(&self, group_names: &[String]) -> Result<Option<Account>, Problem> {
        let root = search::root(&self.ldap, "tokenGroups").await?;
        let token = root.values("tokenGroups");
        if token.len() > SIDS_MAX {
            return Err(Problem::InvalidResponse);
        }
        let mut groups = Vec::from_iter(token.into_iter().filter_map(search::decode_sid));
        let of_domains = groups.iter().filter(|sid| sid.0.starts_with("S-1-5-21-"));
        let any_sid: String = of_domains.map(|sid| format!("(objectSid={sid})")).collect();
        // The token is anonymous, and may not search.
        if any_sid.is_empty() {
            return Ok(None);
        }
        // Samba lists the account's own SID among the groups, and names it nowhere else.
        let user = match self.find(&format!("(&{IS_USER}(|{any_sid}))")).await? {
            Some(user) => Some(user),
            None => self.bound_principal().await?,
        };
        let Some(user) = user else {
            return Ok(None);
        };
        let sid = user.sid().ok_or(Problem::InvalidResponse)?;
        groups.retain(|group| *group != sid);
        let lookups = Vec::from_iter(group_names.iter().map(|name| self.group_sid(name)));
        Ok(Some(Account {
            sid,
            name: user
                .text("sAMAccountName")
                .ok_or(Problem::InvalidResponse)?,
            principal_name: user.text("userPrincipalName"),
            groups,
            named_groups: try_join_all(lookups).await?,
        }))
    }

    /// Windows names the bound account as `DOMAIN\user` or by its SID (MS-ADTS, 3.1.1.3.2.38).
    async fn bound_principal(&self) -> Result<Option<Entry>, Problem> {
        let Some(name) = search::root_text(&self.ldap, "msDS-PrincipalName").await? else {
            return Ok(None);
        };
        match Sid::parse(&name) {
            Some(sid) => self.find(&format!("(&{IS_USER}(objectSid={sid}))")).await,
            None if name.contains('\\') => self.find_named(IS_USER, &name).await,
            None => Ok(None),
        }
    }

    async fn group_sid(&self, name: &str) -> Result<Option<Sid>, Problem> {
        let (name, sid_prefix) = match name.split_once('\\') {
            Some((domain, name)) if domain.eq_ignore_ascii_case("BUILTIN") => (name, "S-1-5-32-"),
            Some((domain, name)) if domain.eq_ignore_ascii_case(&self.domain()) => (name, ""),
            _ => (name, ""),
        };
        let group = self.find_named(IS_SECURITY_GROUP, name).await?;
        let sid = group.and_then(|group| group.sid());
        Ok(sid.filter(|sid| sid.0.starts_with(sid_prefix)))
    }

    /// Finds `name` or `DOMAIN\name` among the entries that match the filter `kind`.
    async fn find_named(&self, kind: &str, name: &str) -> Result<Option<Entry>, Problem> {
        let name = match name.split_once('\\') {
            None => name,
            Some((domain, name)) if self.has_netbios_name(domain).await? => name,
            // Another domain's account must not be mistaken for its namesake in this one.
            Some(_) => return Ok(None),
        };
        let name = ldap_escape(name);
        self.find(&format!("(&{kind}(sAMAccountName={name}))"))
            .await
    }

    /// A domain's NetBIOS name need not resemble its DNS name, so this reads the forest's list.
    async fn has_netbios_name(&self, name: &str) -> Result<bool, Problem> {
        let configuration = search::root_text(&self.ldap, "configurationNamingContext").await?;
        let configuration = configuration.ok_or(Problem::InvalidResponse)?;
        let partitions = format!("CN=Partitions,{configuration}");
        let filter = format!("(nCName={})", ldap_escape(&self.base));
        let entry = search::one(
            &self.ldap,
            &partitions,
            Scope::OneLevel,
            &filter,
            &["nETBIOSName"],
        )
        .await?;
        let own = entry.and_then(|entry| entry.text("nETBIOSName"));
        // A global catalog serves only some attributes.
        let own = own.ok_or(Problem::NoNetbiosName)?;
        Ok(own.eq_ignore_ascii_case(name))
    }

    async fn find(&self, filter: &str) -> Result<Option<Entry>, Problem> {
        let attributes = ["objectSid", "sAMAccountName", "userPrincipalName"];
        let found =
            search::one(&self.ldap, &self.base, Scope::Subtree, filter, &attributes).await?;
        // A global catalog also finds the entries of child domains, whose names may be the same.
        Ok(found.filter(|entry| entry.is_in_domain(&self.base)))
    }
}
