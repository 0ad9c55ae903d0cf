//! `support-bundle`: writes the diagnostics that `ha-admin-client` collects to a file.

use std::path::{Path, PathBuf};

use ha_admin_client::CallError;
use ha_admin_client::bundle::{self, Bundle};
use ha_core::base::time::Timestamp;
use ha_proto::control as pb;
use tokio_stream::StreamExt as _;

use super::Context;
use super::trust::new_file::NewFile;
use crate::client::Cluster;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::Progress;

pub(super) async fn run(ctx: &mut Context, file: Option<PathBuf>) -> Result<Exit, Failure> {
    let now = Timestamp(clock::unix_ms());
    let path = file.unwrap_or_else(|| bundle::file_name(now).into());
    let new_file = NewFile::create(&path)?;
    let (mut progress, mut bundle) = (Progress::new(&ctx.out), Bundle::new("ha-cli", now));
    progress.show("cluster", "status, configuration and events");
    bundle.add_cluster(&mut Agents(&mut ctx.cluster)).await;
    bundle.add_machine(|line| progress.show(line, line)).await;
    progress.clear();
    let text = bundle.finish();
    std::fs::write(&path, &text)?;
    new_file.keep();
    done(ctx, &path, text.len())
}

fn done(ctx: &Context, path: &Path, bytes: usize) -> Result<Exit, Failure> {
    if ctx.out.is_json() {
        let made = serde_json::json!({ "file": path, "bytes": bytes });
        ctx.out.json(&made)?;
    } else {
        ctx.out.line(&format!(
            "wrote {}; review it before sending. It has system data from this machine \
             only, so run this command on the other nodes too",
            path.display()
        ))?;
    }
    Ok(Exit::Done)
}

struct Agents<'a>(&'a mut Cluster);

impl bundle::Cluster for Agents<'_> {
    async fn status(&mut self) -> Result<pb::StatusReply, CallError> {
        self.0.status().await.map_err(CallError::from)
    }

    async fn explain_vip(&mut self) -> Result<pb::ExplainVipReply, CallError> {
        self.0
            .explain_vip(String::new())
            .await
            .map_err(CallError::from)
    }

    async fn failovers(&mut self) -> Result<pb::FailoversReply, CallError> {
        self.0.failovers(0).await.map_err(CallError::from)
    }

    async fn authorities(&mut self) -> Result<pb::AuthoritiesReply, CallError> {
        self.0.authorities().await.map_err(CallError::from)
    }

    async fn config_history(&mut self, version: u64) -> Result<pb::ConfigHistoryReply, CallError> {
        self.0
            .config_history(version)
            .await
            .map_err(CallError::from)
    }

    async fn events(&mut self) -> Result<Vec<pb::EventRecord>, CallError> {
        let events = self.0.events(0, String::new(), false, 0).await;
        let events: Result<_, Failure> = events?.collect().await;
        events.map_err(CallError::from)
    }
}
