//! Keeps the credential of the host's administrator, which `quorate_controller::hosts` describes.

use std::time::Duration;

use quorate_controller::hosts::{add_credential, needs_credential};

use super::EnrolError;
use super::EnrolError::Unavailable;
use crate::Node;
use crate::effects::{Effect, File, HostCredential, Query, Signature};
use crate::waiting::first;

/// The longest sleep, because the wall clock may jump.
const SLEEP_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);

impl Node {
    pub(crate) async fn keep_host_folder(&self) {
        if self.config.is_worker {
            _ = self.write(File::HostFolder(None)).await;
            return;
        }
        let mut logged = None;
        loop {
            let changed = first(self.records_change(), self.placement_change());
            let error = self.update_host_folder().await.err();
            match &error {
                None => _ = self.timeout(SLEEP_MAX, changed).await,
                Some(Unavailable(_)) => {}
                Some(cause) => {
                    if error != logged {
                        tracing::warn!(%cause, "cannot keep the folder of this host's administrator");
                    }
                    self.sleep(SLEEP_MAX).await;
                }
            }
            logged = error;
            self.sleep(PAUSE).await;
        }
    }

    async fn update_host_folder(&self) -> Result<(), EnrolError> {
        self.authority()?;
        let held = self.ask(|done| Effect::Query(Query::HostCredential(done))).await;
        let (records, issuers) = self.authority()?;
        let known = self.local_state();
        let view = known.view();
        if !needs_credential(view, held.as_deref(), &issuers.clients) {
            return Ok(());
        }
        let HostCredential { credential, number, files } =
            self.ask(|done| Effect::Sign(Signature::Host(records, done))).await?;
        self.propose(add_credential(view, held.as_deref(), credential, number)).await?;
        Ok(self.write(File::HostFolder(Some(files))).await?)
    }
}
