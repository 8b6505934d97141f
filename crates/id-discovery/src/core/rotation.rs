//! The decisions of a node whose secret or roster changes.

pub(crate) mod freshness;
mod leases;
mod switch;
mod syncer;

pub(crate) use self::{
    leases::Leases,
    switch::{Follow, Switch, opens_link},
    syncer::Syncer,
};
