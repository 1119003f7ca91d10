//! An operator turns authentication off and on under load. A run with this fault starts with a secured cluster.

use anyhow::Result;
use gfs_proto::leader::Master;
use gfs_proto::pb::change_access_request::Change;
use gfs_proto::pb::{ChangeAccessRequest, CloseAccess};
use gfs_tests::ROOT_GROUP;
use rand::RngExt;

use super::{Nemesis, WHOLE_TIMEOUT};

/// How long clients work between two changes.
const BETWEEN_MS: std::ops::Range<u64> = 100..800;

impl Nemesis<'_> {
    pub(super) async fn change_access(&mut self) -> Result<()> {
        let masters = self.cluster.channel_to(ROOT_GROUP).await?;
        let changes = [
            Change::Open(true),
            Change::Close(CloseAccess::default()),
            Change::RenewPasses(true),
            Change::PlainData(self.dice.random()),
        ];
        for change in changes {
            self.recorder.nemesis(&format!("change access: {change:?}"))?;
            let request = ChangeAccessRequest { change: Some(change), anyway: true, ..Default::default() };
            let call = |master: Master| async move { Ok(master.access().change(request).await?) };
            masters.call(WHOLE_TIMEOUT, call).await?;
            self.struck();
            self.wait(BETWEEN_MS).await;
        }
        Ok(())
    }
}
