//! Keeps a password or URL in memory from its form until the change is confirmed, so that no page
//! contains it and an abandoned change stores nothing.

use crate::form::Form;
use crate::request::PageRequest;
use ha_config_edit::{PROXY_PASSWORD, REPEATED_PASSPHRASE, SECRET_FIELDS};
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tonic::Status;

/// The oldest value is dropped first.
const HELD_MAX: usize = 32;
const LIFETIME: Duration = Duration::from_secs(30 * 60);

struct Held {
    key: String,
    user: String,
    value: String,
    until: Instant,
}

fn all() -> MutexGuard<'static, VecDeque<Held>> {
    static ALL: Mutex<VecDeque<Held>> = Mutex::new(VecDeque::new());
    lock(&ALL)
}

/// The hidden field that refers to the held value of the secret field `name`.
pub fn field(name: &str) -> &'static str {
    match name {
        PROXY_PASSWORD => "held.proxy",
        REPEATED_PASSPHRASE => "held.repeat",
        _ => "held",
    }
}

/// Returns the submitted form with a reference in place of each secret. Drops expired values.
pub fn conceal(request: &PageRequest<'_>) -> Result<Form, Status> {
    let (mut form, now) = (request.form.clone(), request.host.now());
    all().retain(|held| held.until > now);
    for name in SECRET_FIELDS
        .into_iter()
        .filter(|name| !request.form.exact(name).is_empty())
    {
        let key = request.new_id()?;
        let mut all = all();
        all.push_front(Held {
            key: key.clone(),
            user: request.caller.visitor.name.clone(),
            value: form.exact(name).to_owned(),
            until: now + LIFETIME,
        });
        all.truncate(HELD_MAX);
        form.set(name, "");
        form.set(field(name), &key);
    }
    Ok(form)
}

/// The value, unless it has expired or was entered on another node.
pub fn get(request: &PageRequest<'_>, key: &str) -> Option<String> {
    let is_own = |held: &&Held| held.key == key && held.user == request.caller.visitor.name;
    all().iter().find(is_own).map(|held| held.value.clone())
}

pub fn forget(key: &str) {
    all().retain(|held| held.key != key);
}
