//! Selection of the peer source: given nodes, the local node, or the gossip topic.

use anyhow::Result;
use id_client::id_proto::{Network, iroh_base::EndpointAddr};

use crate::{exit::CliError, local_node::LocalNode};

/// The source of peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// Query these nodes.
    Rpc(Vec<EndpointAddr>),
    /// Listen in the topic, joining through these nodes, or through the DHT if there are none.
    Gossip(Vec<EndpointAddr>),
}

/// The source that the caller requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// RPC if there is a node to query, else gossip.
    Either,
    Rpc,
    Gossip,
}

impl Source {
    /// Chooses the source. `node` is the start node's argument, and `more` are the bootstrap peers.
    pub(crate) fn choose(
        wanted: Wanted,
        node: Option<&[EndpointAddr]>,
        more: Vec<EndpointAddr>,
        local: &LocalNode,
        network: &Network,
    ) -> Result<Self> {
        let with_more = |first: &[EndpointAddr]| [first, &more].concat();
        match (wanted, node) {
            (Wanted::Gossip, Some(node)) => return Ok(Self::Gossip(with_more(node))),
            (_, Some([])) if more.is_empty() => {
                return Err(CliError::usage("the ticket names no peer").into());
            }
            (_, Some(node)) => return Ok(Self::Rpc(with_more(node))),
            _ => {}
        }
        match (wanted, local.in_network(network)?) {
            (Wanted::Gossip, addr) => Ok(Self::Gossip(with_more(addr.as_slice()))),
            (_, Some(addr)) => Ok(Self::Rpc(with_more(&[addr]))),
            (Wanted::Rpc, None) if more.is_empty() => {
                let error = local.missing();
                let hint = format!(
                    "{}; `peers --gossip` needs no node",
                    error.hint.as_deref().unwrap_or_default()
                );
                Err(error.with_hint(hint).into())
            }
            (Wanted::Rpc, None) => Ok(Self::Rpc(more)),
            (Wanted::Either, None) => Ok(Self::Gossip(more)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        exit::Exit,
        local_node::tests::{addr, idle, running},
    };

    fn choose(
        wanted: Wanted,
        node: Option<u8>,
        more: &[u8],
        local: fn() -> Result<LocalNode>,
    ) -> Result<Source> {
        let node = node.map(|seed| vec![addr(seed)]);
        let more = more.iter().copied().map(addr).collect();
        Source::choose(wanted, node.as_deref(), more, &local()?, &Network::public())
    }

    #[test]
    fn given_node_is_queried_by_default() {
        use Wanted::{Either, Gossip, Rpc};
        let both = vec![addr(2), addr(3)];
        assert_eq!(choose(Either, Some(2), &[3], running).unwrap(), Source::Rpc(both.clone()));
        assert_eq!(choose(Rpc, Some(2), &[3], running).unwrap(), Source::Rpc(both.clone()));
        assert_eq!(choose(Gossip, Some(2), &[3], running).unwrap(), Source::Gossip(both));
    }

    #[test]
    fn local_node_is_the_default() {
        use Wanted::{Either, Gossip, Rpc};
        let both = vec![addr(1), addr(3)];
        assert_eq!(choose(Either, None, &[3], running).unwrap(), Source::Rpc(both.clone()));
        assert_eq!(choose(Rpc, None, &[3], running).unwrap(), Source::Rpc(both.clone()));
        assert_eq!(choose(Gossip, None, &[3], running).unwrap(), Source::Gossip(both));
    }

    #[test]
    fn falls_back_to_gossip_without_local_node() {
        use Wanted::{Either, Gossip, Rpc};
        assert_eq!(choose(Either, None, &[], idle).unwrap(), Source::Gossip(vec![]));
        assert_eq!(choose(Gossip, None, &[3], idle).unwrap(), Source::Gossip(vec![addr(3)]));
        assert_eq!(choose(Rpc, None, &[3], idle).unwrap(), Source::Rpc(vec![addr(3)]));
        assert_eq!(Exit::of(&choose(Rpc, None, &[], idle).unwrap_err()), Exit::NoSource);
    }
}
