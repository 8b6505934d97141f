//! The pages and limits of `ListPeers`.

use id_proto::Extensions;

use super::*;

/// [`call`] fails on a response above the size limit.
#[tokio::test]
async fn table_is_split_into_full_pages() {
    let n_peers = 1000;
    served(peers(n_peers, long), async |served| {
        let connection = served.connect().await;
        let pages = pages(call(&connection, &list_peers(u32::MAX)).await);
        let more: Vec<_> = pages.iter().map(|page| page.more).collect();
        let expected: Vec<_> = (1..=pages.len()).map(|i| i < pages.len()).collect();
        assert_eq!(more, expected);
        assert!(pages.len() >= n_peers as usize * 400 / MAX_RESPONSE_LEN, "{}", pages.len());
        for page in &pages[..pages.len() - 1] {
            let len = MetaResponse::Peers(page.clone()).encode().len();
            assert!(len > MAX_RESPONSE_LEN - 600, "a page of {len} bytes isn't full");
        }

        let ids = listed(&pages);
        let (own, others) = ids.split_first().unwrap();
        assert_eq!(*own, served.router.endpoint().id());
        assert_eq!(others.len(), n_peers as usize);
        assert!(others.is_sorted());
    })
    .await;
}

#[tokio::test]
async fn max_entries_is_respected() {
    let n_peers = 300;
    served(peers(n_peers, long), async |served| {
        let connection = served.connect().await;
        for max_entries in [0, 1, 2, 150, 300, 301, 302, u32::MAX] {
            let pages = pages(call(&connection, &list_peers(max_entries)).await);
            assert_eq!(listed(&pages).len(), max_entries.min(n_peers + 1) as usize);
            assert!(!pages.last().unwrap().more);
        }
    })
    .await;
}

/// The client requests a page's tags while the rest of the table, three times its window, is unread.
#[tokio::test]
async fn large_table_does_not_block_the_requests_for_its_tags() {
    let (mut table, n_tagged) = (peers(8000, long), 40);
    let tags = id_proto::Tags::new([("notes", "n".repeat(1000))]).unwrap();
    table.extend((1..=n_tagged).map(|seed| {
        let key = SecretKey::from_bytes(&[seed; 32]);
        SignedAnnouncement::sign_with(
            sign(&key, short).statement().clone(),
            Extensions::new(&tags),
            &key,
        )
        .unwrap()
    }));
    table.sort_by_key(|peer| peer.node_id);
    let n_entries = table.len() + 1;
    served(table, async |served| {
        let listed: Vec<_> = served.client().list_peers(served.addr()).try_collect().await.unwrap();
        let tagged = listed.iter().filter(|it| it.announcement.tag("notes").is_some());
        assert_eq!((listed.len(), tagged.count()), (n_entries, n_tagged.into()));
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn stalled_reader_times_out_alone() {
    served(peers(20_000, long), async |served| {
        let connection = served.connect().await;
        // Unread streams must not exhaust the connection's window.
        connection.set_receive_window(u32::MAX.into());
        let mut unread = Vec::new();
        for _ in 0..MAX_REQUESTS {
            let (mut send, recv) = connection.open_bi().await.unwrap();
            send.write_all(&list_peers(u32::MAX)).await.unwrap();
            unread.push((send, recv));
        }
        let started = Instant::now();
        assert_lives(&served.connect().await).await;
        assert!(started.elapsed() < PAGE_TIMEOUT);
        // The first connection's slots stay occupied until its requests time out.
        timeout(TIMEOUT, assert_lives(&connection)).await.unwrap();
        assert!(started.elapsed() >= PAGE_TIMEOUT);
    })
    .await;
}
