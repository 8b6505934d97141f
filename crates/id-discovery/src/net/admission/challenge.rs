//! A proof of the secret by releases that have no `Authenticate` request.
//!
//! Such a node never presents a proof on request, but it tells a caller's valid proof from random
//! bytes, which takes the secret too. Each round sends one valid proof among decoys. A proof depends
//! only on the two ids, so each round calls under a new key. It is valid only at the challenged id,
//! so no member can be made to respond in its place.

use std::{net::SocketAddr, time::Duration};

use futures::future::try_join_all;
use id_client::{FailKind, frame::read_frame};
use id_proto::{
    MembershipProof, Network, RpcRequest, RpcResponse, WhoamiRequest,
    iroh_base::{PublicKey, SecretKey},
};
use iroh::Endpoint;
use tokio::time::timeout;

use crate::net::plain_quic::PlainQuic;

/// Proofs per round, and rounds. Origin: a guess passes once in 2^48 attempts, each of which this
/// node has to start.
const N_PROOFS: usize = 64;
const N_ROUNDS: usize = 8;
/// Timeout of the whole challenge. Origin: a dozen round trips by satellite.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a handshake. Origin: QUIC retransmits after one second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum length of a response. Origin: several times an announcement with its envelope.
const MAX_RESPONSE_LEN: usize = 4096;

/// Challenges `peer`. Fails with [`FailKind::NotMember`] for a wrong response, and with
/// [`FailKind::Unsupported`] if the peer does not serve new keys at `addr`.
pub(super) async fn run(
    endpoint: &Endpoint,
    network: &Network,
    peer: PublicKey,
    addr: SocketAddr,
) -> Result<(), FailKind> {
    let quic = PlainQuic::bind(endpoint, addr).map_err(|_| FailKind::Unsupported)?;
    let verdict = async || match round(&quic, network, peer).await {
        Some(true) => Ok(()),
        Some(false) => Err(FailKind::NotMember),
        None => Err(FailKind::Unsupported),
    };
    // Nearly every outsider costs only the first round.
    verdict().await?;
    try_join_all((1..N_ROUNDS).map(|_| verdict())).await.map(drop)
}

/// Returns whether the peer accepts exactly the valid proof, or `None` if a request fails.
async fn round(quic: &PlainQuic, network: &Network, peer: PublicKey) -> Option<bool> {
    let (key, valid) = (SecretKey::generate(), rand::random_range(0..N_PROOFS));
    let mut proofs: Vec<MembershipProof> = (0..N_PROOFS).map(|_| rand::random()).collect();
    proofs[valid] = network.prove(&key.public(), &peer);
    let connection = timeout(CONNECT_TIMEOUT, quic.connect(&key, peer).ok()?).await.ok()?.ok()?;
    let requests = proofs.into_iter().map(async |it| accepts(&connection, it).await.ok_or(()));
    let accepted = try_join_all(requests).await.ok()?;
    Some(accepted.into_iter().enumerate().all(|(index, accepted)| accepted == (index == valid)))
}

async fn accepts(connection: &noq::Connection, proof: MembershipProof) -> Option<bool> {
    let request = RpcRequest::Whoami(WhoamiRequest { proof: Some(proof) }).encode();
    let (mut send, mut recv) = connection.open_bi().await.ok()?;
    // Encoding the bytes again prefixes them with their length, as in a frame.
    send.write_all(&postcard::to_stdvec(&request).ok()?).await.ok()?;
    drop(send);
    match RpcResponse::decode(&read_frame(&mut recv, MAX_RESPONSE_LEN).await.ok()??).ok()? {
        RpcResponse::Whoami(whoami) => Some(whoami.about.is_some()),
        _ => None,
    }
}
