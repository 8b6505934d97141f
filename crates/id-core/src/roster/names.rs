//! Assigns each name to at most one member.

use std::{collections::BTreeMap, ops::RangeInclusive};

pub use id_proto::name_key;
use id_proto::{iroh_base::PublicKey, limits::MAX_NAME_LEN};

/// The number of hex digits of the node id in a generated name. Origin: 99 of 100 networks with
/// 10,000 members then have no collision. The member that loses a collision has no name.
const SUFFIX_LEN: usize = 8;
/// The fewest hex digits with which a name can be mistaken for a node id. Origin: `id-cli` accepts
/// no shorter prefix of an id.
const MIN_PREFIX_LEN: usize = 4;

/// A member's claim to a name. The smallest claim wins.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    /// Names that an operator chose take precedence.
    pub(super) is_self_chosen: bool,
    /// The time of the operator's record. A member's own timestamp could be backdated.
    pub(super) time: u64,
    pub(super) node: PublicKey,
    pub(super) name: String,
}

/// Returns the name of each node. The loser of a conflict gets its id appended.
pub(super) fn assign(mut claims: Vec<Claim>) -> Vec<(PublicKey, String)> {
    claims.sort();
    let mut owners = BTreeMap::new();
    let mut take = |claim: &Claim| *owners.entry(name_key(&claim.name)).or_insert(claim.node);
    let (mut won, lost): (Vec<_>, Vec<_>) = claims.into_iter().partition(|it| take(it) == it.node);
    let renamed = lost.into_iter().map(|it| Claim { name: with_id(&it.name, &it.node), ..it });
    won.extend(renamed.filter(|it| take(it) == it.node));
    won.into_iter().map(|it| (it.node, it.name)).collect()
}

/// Appends the start of `node` to `name`, which is shortened to fit.
pub fn with_id(name: &str, node: &PublicKey) -> String {
    let name = &name[..name.floor_char_boundary(MAX_NAME_LEN - SUFFIX_LEN - 1)];
    let id = u32::from_be_bytes(*node.as_bytes().first_chunk().expect("an id has 32 bytes"));
    format!("{name}-{id:0SUFFIX_LEN$x}")
}

/// Returns whether `name` may be the result of [`with_id`].
pub(super) fn has_id(name: &str, node: &PublicKey) -> bool {
    name.ends_with(&with_id("", node))
}

/// Returns the ids that start with `name`, if it can be read as the prefix of one.
pub(super) fn ids_starting_with(name: &str) -> Option<RangeInclusive<[u8; 32]>> {
    let digits: Vec<_> = name_key(name).chars().map(|it| it.to_digit(16)).collect::<Option<_>>()?;
    let padded = |pad: u32| {
        let digit = |at: usize| digits.get(at).copied().unwrap_or(pad) as u8;
        std::array::from_fn(|at| digit(2 * at) << 4 | digit(2 * at + 1))
    };
    (digits.len() >= MIN_PREFIX_LEN).then(|| padded(0)..=padded(0xf))
}
