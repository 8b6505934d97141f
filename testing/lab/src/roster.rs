//! Enlarges a roster, for measurements.

use std::path::PathBuf;

use anyhow::{Context, Result};
use id_discovery::{DataDir, daemon::enrolment};
use id_proto::{
    iroh_base::SecretKey,
    roster::{RecordAction, SignedRecord, Voucher},
};

#[derive(Debug, clap::Args)]
pub(crate) struct Members {
    /// The data directory of an operator's node, which must be stopped
    dir: PathBuf,
    /// How many members to add, each with a single-use invitation and a name
    n: usize,
}

impl Members {
    pub(crate) fn run(self) -> Result<()> {
        let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
        let roster =
            id_discovery::daemon::data_dir::roster(&self.dir, now).context("it has no roster")?;
        let (dir, id) = (DataDir::open(self.dir)?, roster.id());
        let (operator, mut records) = (dir.identity()?, Vec::new());
        for n in 0..self.n {
            let (invitation, node) = (SecretKey::generate(), SecretKey::generate());
            let (key, name) = (invitation.public(), Some(format!("machine-{n:05}")));
            let invite = RecordAction::Invite { key, name, expires: now + 3600, lease_secs: None };
            let voucher = Voucher::sign(&invitation, id, &node.public());
            let join = RecordAction::Join { voucher, name: Some(format!("host-{n:05}")) };
            records.push(SignedRecord::sign(id, invite, now, &operator)?);
            records.push(SignedRecord::sign(id, join, now, &node)?);
        }
        Ok(enrolment::import(&dir, roster, records)?)
    }
}
