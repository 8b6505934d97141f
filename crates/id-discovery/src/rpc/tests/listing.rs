//! The pages, limits and memory of `ListPeers`.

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
            let len = RpcResponse::Peers(page.clone()).encode().len();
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

/// Set in the child process of [`large_table_is_served_in_bounded_memory`], which isolates the
/// measurement from other tests.
const ALONE: &str = "ID_NODE_TEST_ALONE";

#[cfg(target_os = "linux")]
#[test]
#[ignore = "long"]
fn large_table_is_served_in_bounded_memory() {
    let name = "rpc::tests::listing::large_table_is_served_in_bounded_memory";
    if std::env::var_os(ALONE).is_some() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        return runtime.block_on(list_100_000());
    }
    let mut alone = Command::new(std::env::current_exe().unwrap());
    let alone =
        alone.args(["--exact", name, "--ignored", "--nocapture"]).env(ALONE, "1").output().unwrap();
    let said = String::from_utf8_lossy(&alone.stdout);
    println!("{said}{}", String::from_utf8_lossy(&alone.stderr));
    assert!(alone.status.success() && said.contains("extra peak"));
}

async fn list_100_000() {
    const MIB: u64 = 1 << 20;
    const PROMISED: u64 = 64 * MIB;
    let n_peers = 100_000;
    served(peers(n_peers, long), async |served| {
        let before = memory("VmRSS");
        fs::write("/proc/self/clear_refs", "5").unwrap();
        let started = Instant::now();
        let client = served.client().with_timeout(Duration::from_secs(300));
        let mut entries = Box::pin(client.list_peers(served.addr()));
        let (mut n_entries, mut n_bytes) = (0, 0);
        while let Some(entry) = entries.try_next().await.unwrap() {
            n_entries += 1;
            n_bytes += entry.announcement.bytes().len() as u64;
        }
        let extra = memory("VmHWM").saturating_sub(before);
        println!(
            "{n_entries} entries, {} MiB, in {:?}; extra peak of both sides: {:.1} MiB over {} MiB",
            n_bytes / MIB,
            started.elapsed(),
            extra as f64 / MIB as f64,
            before / MIB,
        );
        assert_eq!(n_entries, n_peers + 1);
        assert!(n_bytes > u64::from(n_peers) * (MAX_SIGNED_LEN as u64 - 100));
        assert!(extra <= PROMISED);
        assert!(extra < n_bytes / 2, "a side holds the whole answer");
    })
    .await;
}

/// Returns a value of `/proc/self/status`, in bytes.
fn memory(what: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(what)?.strip_prefix(':'));
    let kib = line.unwrap().trim().strip_suffix(" kB").unwrap();
    kib.parse::<u64>().unwrap() * 1024
}
