//! Keeps a program from taking a daemon's files and settings into another network.

use id_proto::Network;

use crate::{
    runtime::node::enrolment::{EnrolAction, Request, Stored},
    store::data_dir::{DataDir, DataDirError, previous},
};

impl DataDir {
    /// Returns whether the directory has the blobs or saved settings of a private network other than
    /// `network`, which also has the `accepted` secrets.
    /// Recording `network` there would give them to its members, at the daemon's next start.
    ///
    /// # Errors
    ///
    /// Fails if the directory's identity or network is unreadable.
    #[doc(hidden)]
    pub fn has_foreign_belongings(
        &self,
        network: &Network,
        accepted: &[Network],
    ) -> Result<bool, DataDirError> {
        if !previous::has_belongings(self.path()) {
            return Ok(false);
        }
        let stored = Stored::read(self.path())?;
        Ok(stored.is_private()
            && stored.action_for(Request::Start(network, accepted)) != EnrolAction::Stay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blobs_of_another_private_network_are_foreign() {
        let [ours, theirs] = ["ours", "theirs"].map(|it| Network::derive("office", it).unwrap());
        let home = tempfile::tempdir().unwrap();
        let dir = DataDir::open(home.path().join("data")).unwrap();
        let is_foreign_to = |network| dir.has_foreign_belongings(network, &[]).unwrap();
        dir.save_network(&ours).unwrap();
        assert!(!is_foreign_to(&theirs));
        std::fs::create_dir(dir.path().join("blobs")).unwrap();
        assert_eq!([&ours, &theirs].map(is_foreign_to), [false, true]);
        dir.save_network(&Network::public()).unwrap();
        assert!(!is_foreign_to(&theirs));
    }
}
