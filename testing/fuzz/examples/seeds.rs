//! Writes the seed inputs of every fuzz target into `testing/fuzz/corpus`. The seeds are the
//! documented examples of every wire type, and examples of user input. Run it when a wire type
//! gains a variant: `cargo run -p id-fuzz --example seeds`.

#[path = "../../../crates/id-proto/tests/vectors/mod.rs"]
#[expect(dead_code, reason = "only the bytes are of use here")]
mod vectors;

use std::io;

use id_fuzz::{
    ABOUT, ADMISSION_FILE, ANNOUNCEMENT, ANSWER, CONFIG, Corpus, DHT_RECORD, DHT_REPLY, DNS_QUERY,
    DNS_RECORD, EXPLANATION, GATE, GOSSIP_FRAME, GOSSIP_MESSAGE, INTRODUCERS_REPORT, KEYRING,
    LEAVE, MDNS_PACKET, PEER_ARGUMENT, PEER_ENTRY, PORTABLE_VALUE, RANGE_SUMMARY, RECEIPT,
    REMEMBERED_PEERS, REQUEST, RESPONSE, ROSTER_CHANGE, ROSTER_FILE, ROSTER_INVITATION,
    ROSTER_MERGE, ROSTER_RECORD, RUNTIME_FILE, SERVICE_DECLARATION, SERVICE_MESSAGE, SNAPSHOT_ITEM,
    STATUS_REPORT, SYNC_RESPONSE, TAG_SET, TARGETS, TARGETS_FILE, TICKET, Target, WATCH_ITEM,
};
use id_node::untrusted::{mdns_answer, targets_file};
use id_proto::{Network, iroh_base::SecretKey};
use vectors::Vector;

fn main() -> io::Result<()> {
    let seeds = seeds();
    for target in TARGETS {
        let of_target = seeds.iter().filter(|(name, _)| *name == target.name);
        let seeds = of_target.map(|(_, input)| input.clone()).collect();
        Corpus { seeds, ..Corpus::load(target)? }.save(target)?;
    }
    Ok(())
}

type Seed = (&'static str, Vec<u8>);

fn seeds() -> Vec<Seed> {
    // Each target gets one input that no target accepts, followed by examples of its own format.
    let mut seeds: Vec<Seed> = TARGETS.iter().map(|target| (target.name, vec![255; 3])).collect();
    seeds.extend(statements());
    seeds.extend(rpc_messages());
    seeds.extend(names());
    seeds.extend(files());
    seeds.extend(gate_scripts());
    seeds.extend(roster());
    seeds.extend(histories());
    seeds.extend(frames());
    seeds.extend(services());
    seeds.extend(of(TAG_SET, &[&vectors::TAG_SET]));
    seeds.extend(of(ANNOUNCEMENT, &[&vectors::DIGEST_ANNOUNCEMENT]));
    seeds.extend(of(REQUEST, &[&vectors::REQUEST_TAGS, &vectors::REQUEST_RECONCILE]));
    seeds.extend(of(REQUEST, &[&vectors::REQUEST_SNAPSHOT, &vectors::REQUEST_SNAPSHOT_HELD]));
    seeds.extend(of(RANGE_SUMMARY, &[&vectors::RANGE_SUMMARY]));
    let items = [
        &vectors::SNAPSHOT_HELD,
        &vectors::SNAPSHOT_AGE,
        &vectors::SNAPSHOT_STATUS,
        &vectors::SNAPSHOT_STATE,
    ];
    seeds.extend(of(SNAPSHOT_ITEM, &items));
    seeds.extend(of(REQUEST, &[&vectors::REQUEST_WATCH]));
    let items = [&vectors::WATCH_STATUS, &vectors::WATCH_PEER, &vectors::WATCH_MISSED];
    seeds.extend(of(WATCH_ITEM, &items));
    seeds.extend(of(REQUEST, &[&vectors::REQUEST_ROLL_CALL, &vectors::REQUEST_RECEIPT]));
    seeds.extend(of(RECEIPT, &[&vectors::RECEIPT]));
    seeds.push((PORTABLE_VALUE.name, b"\x81\x80\x80\x80\x80\x00\x01\x01a\x00\x01\x07\x00".into()));
    seeds
}

fn of(target: Target, vectors: &[&Vector]) -> Vec<Seed> {
    vectors.iter().map(|vector| (target.name, vector.bytes())).collect()
}

/// Returns one gossip frame of each kind, and one notice of each.
fn frames() -> Vec<Seed> {
    let (peer, hash) = (SecretKey::from_bytes(&[4; 32]).public(), *blake3::hash(&[]).as_bytes());
    let (id, receipt) = (peer.as_bytes(), vectors::RECEIPT.bytes());
    let frames: [&[&[u8]]; _] = [
        &[&[0, 0, 1, 8, 0, 1, 0, 8, 8, 8, 8, 7]],
        &[&[0, 1], id, &[0, 3]],
        &[&[0, 2], id, &[1], id, &[0, 3]],
        &[&[0, 3, 1], id, &[0]],
        &[&[0, 4, 0, 0]],
        &[&[0, 5, 1, 0]],
        &[&[1, 0], &hash, &[0, 0, 1]],
        &[&[1, 1]],
        &[&[1, 2, 1], &hash, &[1]],
        &[&[1, 3, 1], &hash, &[1]],
        &[&[1, 3, 0, 0, 2]],
        &[&[1, 3, 0, 1, 1], id],
        &[&[1, 3, 0, 2]],
        &[&[1, 3, 0, 3, 0, 10, 0, 0, 7, 0xd1, 0x22, 1]],
        &[&[1, 3, 0, 4, 1]],
        &[&[1, 3, 0, 10], &[7; 16], &[0xbb; 16]],
        &[&[1, 3, 0, 11], &[7; 16], &[1, 0x84, 1], &receipt],
    ];
    frames.iter().map(|parts| (GOSSIP_FRAME.name, parts.concat())).collect()
}

fn statements() -> Vec<Seed> {
    [
        of(
            ANNOUNCEMENT,
            &[
                &vectors::ANNOUNCEMENT,
                &vectors::BARE_ANNOUNCEMENT,
                &vectors::KEYRING_ANNOUNCEMENT,
                &vectors::TIMEOUT_ANNOUNCEMENT,
            ],
        ),
        of(KEYRING, &[&vectors::KEYRING]),
        of(LEAVE, &[&vectors::LEAVE]),
        of(
            GOSSIP_MESSAGE,
            &[&vectors::GOSSIP_ANNOUNCE, &vectors::GOSSIP_LEAVE, &vectors::GOSSIP_RETRACT],
        ),
        of(PEER_ENTRY, &[&vectors::ENTRY_OWN, &vectors::ENTRY_GOSSIP, &vectors::ENTRY_TOLD]),
        of(ABOUT, &[&vectors::ABOUT]),
        of(STATUS_REPORT, &[&vectors::STATUS]),
        vec![(STATUS_REPORT.name, oversized_status_report())],
        of(INTRODUCERS_REPORT, &[&vectors::INTRODUCERS]),
        of(EXPLANATION, &[&vectors::EXPLANATION, &vectors::EXPLANATION_GONE]),
    ]
    .concat()
}

/// Returns a status report with two lists of empty items that exceed the length limit. Its third
/// list claims even more items, but contains none.
fn oversized_status_report() -> Vec<u8> {
    let neighbours = [&[0, 0, 0, 0x80, 0x20][..], &[0; 4096]].concat();
    let channels = [&[0, 0x80, 0x20][..], &[0; 2 * 4096]].concat();
    [neighbours, channels, vec![0x80, 0x40]].concat()
}

fn rpc_messages() -> Vec<Seed> {
    let responses = [
        &vectors::RESPONSE_ERROR,
        &vectors::RESPONSE_WHOAMI,
        &vectors::RESPONSE_WHOAMI_STRANGER,
        &vectors::RESPONSE_PEERS,
        &vectors::RESPONSE_PEERS_EMPTY,
        &vectors::RESPONSE_STATUS,
        &vectors::RESPONSE_INTRODUCERS,
        &vectors::RESPONSE_EXPLANATION,
        &vectors::RESPONSE_DISCOVERED,
        &vectors::RESPONSE_BLOBS,
        &vectors::RESPONSE_BLOB,
        &vectors::RESPONSE_CHANGED,
    ];
    let requests = [
        &vectors::REQUEST_WHOAMI,
        &vectors::REQUEST_LIST_PEERS,
        &vectors::REQUEST_STATUS,
        &vectors::REQUEST_INTRODUCERS,
        &vectors::REQUEST_EXPLAIN,
        &vectors::REQUEST_DISCOVER,
        &vectors::REQUEST_PUT,
        &vectors::REQUEST_GET,
        &vectors::REQUEST_GET_HASH,
        &vectors::REQUEST_LIST,
        &vectors::REQUEST_DELETE,
        &vectors::REQUEST_RENAME,
        &vectors::REQUEST_COPY,
        &vectors::REQUEST_FIND,
        &vectors::REQUEST_STATES,
        &vectors::REQUEST_FORGET,
        &vectors::REQUEST_KEYRING,
        &vectors::REQUEST_SECRETS_ADD,
        &vectors::REQUEST_SECRETS_USE,
        &vectors::REQUEST_SECRETS_REMOVE,
        &vectors::REQUEST_SECRETS_EXCLUDE,
        &vectors::REQUEST_AUTHENTICATE,
        &vectors::REQUEST_SYNC,
        &vectors::REQUEST_SYNC_NOTICE,
        &vectors::REQUEST_JOIN,
        &vectors::REQUEST_CHANGE_ROSTER,
    ];
    let mut seeds = [of(REQUEST, &requests), of(RESPONSE, &responses)].concat();
    let answers = responses.map(|response| framed(&response.bytes()));
    for (question, answer) in [1, 0, 0, 4, 255, 1, 2, 3].into_iter().zip(answers) {
        seeds.push((ANSWER.name, [&[question], answer.as_slice()].concat()));
    }
    // The first byte, 3, selects `Explain`. The target expects an explanation about peer 1, which
    // is also the responder.
    let explanation = [&[5][..], &framed(&vectors::EXPLANATION.bytes())].concat();
    seeds.push((ANSWER.name, [&[3], framed(&explanation).as_slice()].concat()));
    seeds.push((ANSWER.name, [&[200], vectors::FRAMED_RESPONSES.bytes().as_slice()].concat()));
    let discovered = framed(&vectors::RESPONSE_DISCOVERED.bytes());
    seeds.push((ANSWER.name, [&[254], discovered.as_slice()].concat()));
    for (question, response) in [
        (253, &vectors::RESPONSE_BLOB),
        (252, &vectors::RESPONSE_CHANGED),
        (251, &vectors::RESPONSE_BLOBS),
    ] {
        let answer = framed(&response.bytes());
        seeds.push((ANSWER.name, [&[question], answer.as_slice()].concat()));
    }
    seeds
}

fn framed(bytes: &[u8]) -> Vec<u8> {
    // The length is a varint: seven bits in each byte, the lowest first.
    let prefix = match bytes.len() {
        len @ ..0x80 => vec![len as u8],
        len => vec![len as u8 | 0x80, (len >> 7) as u8],
    };
    [prefix, bytes.to_vec()].concat()
}

fn services() -> [Seed; 7] {
    let query = |name: &[u8]| {
        let (header, opt) = (b"\0\x07\x01\0\0\x01\0\0\0\0\0\x01", b"\0\0\x29\x04\xd0\0\0\0\0\0\0");
        (DNS_QUERY.name, [header, name, b"\x06office\x08internal\0\0\x21\0\x01", opt].concat())
    };
    let declaration = "ssh=22;web=[::1]:80,check=/up,interval=1s,allow=a,allow=@b,forward=false";
    [
        query(b"\x04_web\x04_tcp\x07service"),
        query(b"\x03ash\x04node"),
        (SERVICE_DECLARATION.name, declaration.into()),
        (
            SERVICE_DECLARATION.name,
            "a=db.lan:1,check=/,status=200-399,host=a,tls=true,timeout=1s".into(),
        ),
        (SERVICE_MESSAGE.name, b"\x03web".into()),
        (SERVICE_MESSAGE.name, b"\x01\x01a\x03web".into()),
        (SERVICE_MESSAGE.name, b"\x02\0\x7f\0\0\x01\x50\x03web\x02\x01\x01a\x02\x01b".into()),
    ]
}

fn names() -> Vec<Seed> {
    let id = SecretKey::from_bytes(&[1; 32]).public();
    let arguments = [
        id.to_string(),
        format!("{id}@192.0.2.7:4433,[2001:db8::1]:4433"),
        format!("{id}, {id}@192.0.2.7:4433, {}", vectors::TICKET_STRING),
        vectors::TICKET_INVITATION_STRING.to_owned(),
    ];
    let mut seeds = of(TICKET, &[&vectors::TICKET, &vectors::TICKET_INVITATION]);
    seeds.push((TICKET.name, vectors::TICKET_STRING.into()));
    for argument in arguments {
        seeds.push((PEER_ARGUMENT.name, argument.clone().into()));
        seeds.push((DNS_RECORD.name, argument.into()));
    }
    let addrs = ["192.0.2.7:4433", "192.0.2.8:4433", "[2001:db8::1]:4434"];
    let addrs = addrs.map(|addr| addr.parse().expect("an address"));
    let answer = mdns_answer(&Network::public(), &id, &addrs).expect("an answer can be made");
    seeds.push((MDNS_PACKET.name, answer));
    let question = b"\0\0\0\0\0\x01\0\0\0\0\0\0\x10_id-316384d01f67\x04_udp\x05local\0\0\x0c\0\x01";
    seeds.push((MDNS_PACKET.name, question.to_vec()));
    seeds
}

fn files() -> Vec<Seed> {
    let id = SecretKey::from_bytes(&[1; 32]).public();
    let tag = Network::public().tag();
    let announcement = vectors::ANNOUNCEMENT.bytes();
    let bare = vectors::BARE_ANNOUNCEMENT.bytes();
    let remembered = [&[0, 2][..], &framed(&announcement), &framed(&bare)].concat();
    // The same target also parses the keyring file.
    let kept_keyring =
        [&[0][..], &framed(id.as_bytes()), &framed(&vectors::KEYRING.bytes())].concat();
    let runtime = format!(
        r#"{{"node_id":"{id}","addrs":["127.0.0.1:4433","[::1]:4433"],"pid":1,"topic":"t","network_tag":"{tag}"}}"#
    );
    let neighbours = [&[9][..], id.as_bytes()].concat();
    let record = [&[2][..], &[0; 32 * 7]].concat();
    let targets = ["192.0.2.7:9479", "[2001:db8::1]:80"];
    let targets = targets.map(|addr| (id, addr.parse().expect("an address")));
    vec![
        // The target adds the checksum.
        (TARGETS_FILE.name, targets_file(&targets).split_off(32)),
        (REMEMBERED_PEERS.name, remembered),
        (REMEMBERED_PEERS.name, kept_keyring),
        (RUNTIME_FILE.name, runtime.into()),
        (CONFIG.name, CONFIG_OF_EVERYTHING.into()),
        (CONFIG.name, "bootstrap = \"a,b\"\nrelay = \"https://r.example\"\nnmae = 1".into()),
        (CONFIG.name, "name = '''\nx'''\nannounce-interval = 0x1e\n[relay]\n".into()),
        (DHT_REPLY.name, DHT_RESPONSE.into()),
        (DHT_REPLY.name, "d1:eli302e3:olde1:t4:wxyz1:y1:ee".into()),
        (DHT_RECORD.name, neighbours),
        (DHT_RECORD.name, record),
        (DHT_RECORD.name, [&[1][..], &[0; 200]].concat()),
    ]
}

const DHT_RESPONSE: &str = "d1:rd2:id20:abcdefghij01234567895:nodes26:abcdefghij0123456789abcdef\
    3:seqi7e3:sig64:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\
    5:token3:abc1:v5:value6:valuesl6:abcdefee1:t4:wxyz1:y1:re";

const CONFIG_OF_EVERYTHING: &str = r#"
data-dir = "/var/lib/id"
ephemeral = false
name = "cellar"
topic = "office"
topic-secret = "s"
topic-secret-file = "/etc/id/secret"
bootstrap = ["a@192.0.2.7:4433", "idticket"]
no-gossip = false
no-dht = true
dht-bootstrap = ["dht.example:6881"]
no-mdns = true
no-blobs = true
allow-write = []
bootstrap-dns = ["peers.example.org"]
relay = "disabled"
no-relay = true
bind = "0.0.0.0:4433"
announce-addrs = "auto"
announce-interval = 30
log-format = "json"
admin = []
dht-server = "192.0.2.7:6881"
serve-relay = true
relay-rate = 30
advertise = ["hub.example.org:4433"]
service = ["ssh=22,check=none,allow=@admins", "web=[::1]:8080,check=/healthz,interval=1s"]
dns = "127.0.0.1:5353"
http = "127.0.0.1:9100"
failure-timeout = "5s"
remember-gone = 72

[tag]
role = "db"
"#;

/// Returns event scripts for the `gate` target. id-core's `membership/fuzz.rs`
/// defines the first byte of each step.
fn gate_scripts() -> Vec<Seed> {
    // A neighbour connects and forwards a peer's announcement. The peer later announces itself
    // again, and leaves.
    let script = [
        &[11, 1, 0][..],
        &[2, 2, 0, 0, 0, 0, 0, 3, 4, 1],
        &[9, 0, 8],
        &[3, 2, 64, 0, 64, 0, 0, 3, 4, 1],
        &[5, 3, 0, 0, 0, 0, 0, 2, 31, 10, 0, 1],
        &[8, 4, 0, 0, 0, 0, 0, 2, 4, 70, 0, 3, 1],
        &[9, 255, 255],
        &[6, 2, 2, 255, 0, 255, 0, 0, 3, 4],
        &[7, 2, 255, 15, 255, 15, 0, 1],
        &[12, 0, 1],
        &[13, 3],
        &[10, 0, 255],
        &[11, 1, 1],
    ];
    let gossip = vectors::GOSSIP_LEAVE.bytes();
    let raw = [&[0, gossip.len() as u8][..], &gossip, &[1]].concat();
    // The operator imports an announcement twice, and then invalid bytes. Finally, a peer that is
    // not an operator attempts an import.
    let handed = [
        &[14, 0, 1, 2, 0, 0, 0, 0, 0, 3, 4][..],
        &[14, 0, 1, 2, 0, 0, 0, 0, 0, 3, 4],
        &[14, 0, 0, 2, 7, 7],
        &[14, 1, 1, 3, 0, 0, 0, 0, 0, 3, 4],
    ];
    vec![(GATE.name, script.concat()), (GATE.name, raw), (GATE.name, handed.concat())]
}

fn roster() -> Vec<Seed> {
    let records = [
        &vectors::RECORD_FOUND,
        &vectors::RECORD_ADMIT,
        &vectors::RECORD_ADD_OPERATOR,
        &vectors::RECORD_INVITE,
        &vectors::RECORD_JOIN,
        &vectors::RECORD_REMOVE_OPERATOR,
        &vectors::RECORD_REVOKE,
    ];
    let changes = [
        &vectors::CHANGE_ADOPT,
        &vectors::CHANGE_ADMIT,
        &vectors::CHANGE_INVITE,
        &vectors::CHANGE_REVOKE,
        &vectors::CHANGE_ADD_OPERATOR,
        &vectors::CHANGE_REMOVE_OPERATOR,
    ];
    let id = blake3::hash(&vectors::RECORD_FOUND.bytes());
    let stored = records.map(|record| framed(&record.bytes())).concat();
    let join = framed(&vectors::RECORD_JOIN.bytes());
    let item = |bytes: Vec<u8>| [&(bytes.len() as u16).to_le_bytes()[..], &bytes].concat();
    let [header, record, keyring] =
        [&vectors::SYNC_HEADER, &vectors::SYNC_RECORD, &vectors::SYNC_KEYRING]
            .map(|it| item(it.bytes()));
    let chunk = |chunk: &[u8], is_last: u8| item([&[2][..], &framed(chunk), &[is_last]].concat());
    let whole = vectors::KEYRING.bytes();
    let chunks = [chunk(&whole[..100], 0), chunk(&whole[100..], 1)].concat();
    let others = vec![
        (ROSTER_INVITATION.name, vectors::TICKET_ROSTER.bytes()),
        (ROSTER_INVITATION.name, format!("\"{}\"\r\n", vectors::TICKET_ROSTER_STRING).into()),
        (ROSTER_FILE.name, [&[0][..], id.as_bytes(), &stored].concat()),
        (
            ADMISSION_FILE.name,
            [&[0][..], id.as_bytes(), &framed(b"orchard"), &join, &join].concat(),
        ),
        (ADMISSION_FILE.name, [&[1][..], id.as_bytes(), &framed(b"orchard"), &[0, 0]].concat()),
        (SYNC_RESPONSE.name, [&header[..], &record, &keyring].concat()),
        (SYNC_RESPONSE.name, [&header[..], &item(vec![3]), &chunks].concat()),
        (SYNC_RESPONSE.name, [header, keyring.repeat(6)].concat()),
    ];
    [of(ROSTER_RECORD, &records), of(ROSTER_CHANGE, &changes), others].concat()
}

/// Returns roster histories for three nodes. `merge.rs` defines the meaning of the bytes.
fn histories() -> Vec<Seed> {
    // Two operators remove each other, and a third that one of them appointed revokes a member.
    let removals = [
        [2, 0, 1, 0, 0, 7],
        [1, 0, 3, 1, 1, 7],
        [2, 1, 2, 2, 0, 6],
        [3, 0, 1, 3, 255, 1],
        [4, 1, 0, 3, 255, 2],
        [4, 2, 3, 4, 0, 6],
    ];
    // Three nodes use a single-use invitation, and two a reusable one that is revoked.
    let invitations = [
        [5, 0, 7, 0, 1, 7],
        [6, 1, 7, 1, 0, 1],
        [6, 2, 7, 1, 0, 2],
        [6, 3, 7, 1, 0, 4],
        [5, 0, 6, 0, 131, 7],
        [6, 4, 6, 2, 0, 1],
        [6, 4, 6, 19, 0, 2],
        [6, 5, 6, 2, 0, 4],
        [4, 0, 6, 3, 1, 1],
    ];
    let seed = |hours: u8, steps: &[[u8; 6]]| {
        (ROSTER_MERGE.name, [&[hours], steps.as_flattened()].concat())
    };
    vec![seed(0, &removals), seed(1, &invitations), seed(200, &invitations[..8])]
}
