//! The counterpart of `permissions` for systems without Unix modes. Files inherit the access rules
//! of their folder.

use std::{
    fs::{File, Metadata, OpenOptions},
    io,
    path::Path,
};

use id_client::id_proto::FileMode;

pub(crate) fn mode_to_store(_: &Metadata) -> Option<FileMode> {
    None
}

#[derive(Debug)]
pub(super) struct Allowed;

impl Allowed {
    pub(super) fn new(_: FileMode, _: &Path) -> Self {
        Self
    }

    pub(super) fn on_create(&self, _: &mut OpenOptions) {}

    pub(super) fn apply_to_part(&self, _: &File) -> io::Result<()> {
        Ok(())
    }

    pub(super) fn apply(&self, _: &File) -> io::Result<bool> {
        Ok(true)
    }
}
