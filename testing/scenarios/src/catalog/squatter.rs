//! Somebody overwrites the topic's places in the DHT twice a second. On the public network whoever
//! knows the topic finds them; of a private one they know the name only.

use anyhow::Result;

use super::agreed_since;
use crate::{report::Finding, world::World};

const HOSTS: [usize; 3] = [1, 2, 3];
/// Where it runs.
const SQUATTER: usize = 4;

const PUBLIC: &[&str] = &[];
/// A private network doesn't use the DHT by itself.
const PRIVATE: &[&str] = &["--topic", "office", "--topic-secret", "blue", "--no-dht=false"];
/// What an outsider knows of it.
const NAME_OF_PRIVATE: &[&str] = &["--topic", "office"];

pub(super) fn public(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    meet(world, PUBLIC, Some(PUBLIC))
}

pub(super) fn public_with_mdns(world: &mut World) -> Result<Finding> {
    meet(world, PUBLIC, Some(PUBLIC))
}

pub(super) fn private_in_peace(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    meet(world, PRIVATE, None)
}

pub(super) fn private(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    meet(world, PRIVATE, Some(NAME_OF_PRIVATE))
}

fn meet(world: &mut World, flags: &[&str], squatter: Option<&[&str]>) -> Result<Finding> {
    world.start_dht()?;
    if let Some(knows) = squatter {
        world.start_squatter(SQUATTER, knows)?;
    }
    let started_at = world.start_together(&HOSTS, flags)?;
    agreed_since(world, &HOSTS, started_at)
}
