//! Layer 2: the data directory, the blob store, and the files that operators write.

#[cfg(feature = "blobs")]
pub(crate) mod blobs;
pub mod data_dir;
pub(crate) mod id_list;
pub(crate) mod secret_file;
pub mod text;
