use std::cell::Cell;

use id_proto::{
    iroh_base::{SecretKey, TransportAddr},
    roster::RosterId,
    version::META_ALPN,
};
use tokio::time::Instant;

use super::*;
use crate::testing::{announcement_with, id};

const MINUTE: Duration = Duration::from_secs(60);

async fn endpoint() -> Endpoint {
    let endpoint = crate::testing::endpoint().await;
    endpoint.set_alpns(vec![META_ALPN.to_vec()]);
    endpoint
}

fn search(peer: EndpointAddr) -> Search {
    let (hosts, dns_names, mdns) = Default::default();
    Search { peers: vec![peer], hosts, dns_names, mdns, timeout: MINUTE, progress: |_| {} }
}

#[tokio::test(start_paused = true)]
async fn only_a_busy_member_prolongs_the_search_and_is_tried_ever_less_often() {
    let endpoint = endpoint().await;
    for (is_busy, n_minutes, attempts) in [(true, 10, 80..130), (false, 1, 59..62)] {
        let (started_at, n_attempts) = (Instant::now(), &Cell::new(0));
        let ask = |_| async move {
            n_attempts.set(n_attempts.get() + 1);
            Err::<(), _>(if is_busy {
                EnrolError::Busy
            } else {
                EnrolError::Unreachable(EnrolError::Busy.to_string())
            })
        };
        let error = search(id(1).into()).run(&endpoint, ask).await.unwrap_err();
        assert!(matches!(error, EnrolError::Unreachable(why) if why.contains("busy")));
        assert_eq!(started_at.elapsed().as_secs(), n_minutes * 60);
        assert!(attempts.contains(&n_attempts.get()), "{n_attempts:?}");
    }
}

#[tokio::test]
async fn refused_handshake_is_repeated_and_not_taken_for_a_denial() {
    let (joiner, sponsor, roster) = (endpoint().await, endpoint().await, RosterId([1; 32]));
    let invitation = RosterInvitation { roster, key: SecretKey::generate(), peers: Vec::new() };
    let refuse = async {
        for _ in 0..3 {
            let incoming = sponsor.accept().await.unwrap();
            let mut alpns = incoming.decrypt().unwrap().alpns().unwrap();
            assert!(alpns.any(|it| it.unwrap() == roster.join_alpn(&sponsor.id())));
            incoming.refuse();
        }
    };
    let search = search(sponsor.addr());
    tokio::select! {
        () = refuse => {}
        ended = Box::pin(redeem(&joiner, None, (&invitation, &[]), None, &search)) => panic!("{ended:?}"),
    }
    tokio::join!(joiner.close(), sponsor.close());
}

#[test]
fn stand_in_shares_the_subnet_of_the_sponsor_of_a_large_network() {
    let addr = |n: u8| SocketAddr::from(([10, 0, n / 2, n], 4433));
    let at = |n: u8| {
        let key = SecretKey::from_bytes(&[n; 32]);
        announcement_with(&key, |it| it.addrs = vec![TransportAddr::Ip(addr(n))])
    };
    let peers: Vec<_> = (0..=LARGE as u8).map(at).collect();
    let sponsor = |n: usize| (peers[n].node_id, addr(n as u8));
    assert_eq!(stand_in(&peers, sponsor(2)), Some(peers[3].node_id));
    assert_eq!(stand_in(&peers, sponsor(LARGE)), None);
    assert_eq!(stand_in(&peers[..LARGE], sponsor(2)), None);
}
