//! The decisions of a node that is in one network per accepted secret.

pub(crate) mod freshness;
mod leases;
mod merger;
mod switch;
mod syncer;

pub(crate) use self::{
    leases::Leases,
    merger::Merger,
    switch::{Switch, SwitchStep, inheritance, likely_members, opens_link, takeover_size},
    syncer::Syncer,
};
