//! The stored inputs of a target: `corpus/NAME.bin`, two lists of byte strings in postcard.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::Target;

/// The stored inputs of one target.
#[derive(Debug, Default)]
pub struct Corpus {
    /// The inputs that `examples/seeds.rs` writes.
    pub seeds: Vec<Vec<u8>>,
    /// The inputs that fuzzing has found.
    pub found: Vec<Vec<u8>>,
}

impl Corpus {
    /// Reads the corpus of `target`. That of a new target is empty.
    pub fn load(target: &Target) -> io::Result<Self> {
        let bytes = match fs::read(path(target)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            bytes => bytes?,
        };
        let (seeds, found) = postcard::from_bytes(&bytes).map_err(io::Error::other)?;
        Ok(Self { seeds, found })
    }

    /// Replaces the corpus of `target`.
    pub fn save(&self, target: &Target) -> io::Result<()> {
        let bytes = postcard::to_stdvec(&(&self.seeds, &self.found)).map_err(io::Error::other)?;
        fs::write(path(target), bytes)
    }

    /// Returns all inputs.
    pub fn inputs(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.found.iter().chain(&self.seeds)
    }
}

fn path(target: &Target) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("corpus/{}.bin", target.name))
}
