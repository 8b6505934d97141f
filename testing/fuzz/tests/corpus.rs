//! Feeds the committed corpus to every target, and inputs at the limits, on any compiler.

use std::{env, fs, panic};

use id_fuzz::{Corpus, MAX_HELD, Outcome, TARGETS, Target};
use id_proto::{
    Keyring, KeyringSecret, SecretState, SignedKeyring,
    iroh_base::SecretKey,
    limits::{MAX_KEYRING_VERSION, MAX_SECRETS, MAX_TOPIC_LEN},
};

fn corpus(target: &Target) -> Vec<Vec<u8>> {
    Corpus::load(target).unwrap().inputs().cloned().collect()
}

#[test]
fn every_target_has_inputs_that_it_understands_and_inputs_that_it_refuses() {
    for target in TARGETS {
        let outcomes: Vec<_> = corpus(target).iter().map(|input| target.feed(input).0).collect();
        let name = target.name;
        assert!(outcomes.contains(&Outcome::Understood), "{name} understands none of its corpus");
        assert!(outcomes.contains(&Outcome::Refused), "{name} refuses none of its corpus");
    }
}

#[test]
fn corpus_has_one_file_per_target() {
    let files = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/corpus")).unwrap();
    assert_eq!(files.count(), TARGETS.len());
}

#[test]
#[ignore = "long"]
fn beginnings_of_inputs_are_fed_too() {
    for target in TARGETS {
        for input in corpus(target).iter().filter(|input| input.len() <= 1024) {
            for len in (0..input.len()).step_by(7) {
                target.feed(&input[..len]);
            }
        }
    }
}

/// As long as is read, and a little longer: one byte over and over, and the corpus over and over.
#[test]
#[ignore = "long"]
fn the_longest_inputs_stay_within_the_memory_that_an_input_may_take() {
    for target in TARGETS {
        let bytes = b"\0\x01\n \"'0a,[{\x7f\x80\xff".iter().map(|byte| vec![*byte]);
        let patterns = bytes.chain(Corpus::load(target).unwrap().seeds);
        for pattern in patterns {
            for prefix in [&[][..], &pattern] {
                let room = target.max_len.saturating_sub(prefix.len());
                let repeated = pattern.iter().copied().cycle().take(room);
                let input: Vec<u8> = prefix.iter().copied().chain(repeated).collect();
                for len in [target.max_len - 16, target.max_len] {
                    target.feed(&input[..len.min(input.len())]);
                }
            }
        }
    }
}

/// Feeds seeded mutations of the corpus, where libFuzzer is not installed. `FUZZ_RUNS` sets their
/// number for each target, and `FUZZ_TARGETS` the targets, separated by commas.
#[test]
#[ignore = "long"]
fn mutations_of_the_corpus_are_fed_too() {
    let n_runs: u64 = env::var("FUZZ_RUNS").map_or(200, |it| it.parse().unwrap());
    let chosen = env::var("FUZZ_TARGETS").ok();
    let is_chosen = |it: &&Target| chosen.iter().all(|all| all.split(',').any(|n| n == it.name));
    for target in TARGETS.iter().filter(is_chosen) {
        let mut random = blake3::Hasher::new().update(target.name.as_bytes()).finalize_xof();
        let mut below = |n: usize| {
            let mut bytes = [0; 4];
            random.fill(&mut bytes);
            u32::from_le_bytes(bytes) as usize % n
        };
        let mut pool = corpus(target);
        let (n_seeds, mut n_understood) = (pool.len(), 0);
        for _ in 0..n_runs {
            let mut input = pool[below(pool.len())].clone();
            for _ in 0..=below(4) {
                mutate(&mut input, &pool[below(pool.len())], &mut below);
            }
            input.truncate(target.max_len);
            let fed = panic::catch_unwind(|| target.feed(&input).0);
            let outcome = fed.unwrap_or_else(|_| panic!("{}: {input:?}", target.name));
            n_understood += u64::from(outcome == Outcome::Understood);
            // Understood inputs lead further from the corpus.
            if outcome == Outcome::Understood && input.len() <= 4096 {
                match pool.len() < 4 * n_seeds + 16 {
                    true => pool.push(input),
                    false => pool[n_seeds + below(3 * n_seeds + 16)] = input,
                }
            }
        }
        println!("{}: {n_runs} inputs, {n_understood} understood", target.name);
    }
}

fn mutate(input: &mut Vec<u8>, other: &[u8], below: &mut impl FnMut(usize) -> usize) {
    let (at, from) = (below(input.len() + 1), below(other.len() + 1));
    let part = &other[from..other.len().min(from + [1, 6, 32, 256][below(4)])];
    match (below(7), input.get_mut(at)) {
        (0, Some(byte)) => *byte ^= 1 << below(8),
        (1, Some(byte)) => *byte = below(256) as u8,
        (2, Some(byte)) => *byte = [0, 1, 2, 7, 0x7f, 0x80, 0xff][below(7)],
        (3, _) => drop(input.drain(at..input.len().min(at + part.len()))),
        (4, _) => drop(input.splice(at..at, part.iter().copied())),
        (5, _) => input.extend(part),
        _ => input[at..].iter_mut().zip(part).for_each(|(byte, new)| *byte = *new),
    }
}

/// Lists of as many items as there can be in a response, each of which takes a byte or two there.
#[test]
fn a_claim_of_many_items_makes_no_room_for_them() {
    let n = [0xa0, 0x9c, 1]; // 20,000
    let zeros = [0; 60_000];
    let status = [&[0, 0, 0][..], &n, &zeros[..20_000], &[0], &n, &zeros[..40_000], &n].concat();
    let (_, memory) = id_fuzz::STATUS_REPORT.feed(&status);
    assert!(memory.held < 256 * 1024, "{memory:?}");
    let introducers = [&[0, 0, 0][..], &n, &zeros[..20_000]].concat();
    let (_, memory) = id_fuzz::INTRODUCERS_REPORT.feed(&introducers);
    assert!(memory.held < 256 * 1024, "{memory:?}");
    let reasons = [&[0, 0, 0, 0][..], &n, &zeros[..40_000]].concat();
    let (_, memory) = id_fuzz::RESPONSE.feed(&[&[6, 0xc7, 0xb8, 2][..], &reasons].concat());
    assert!(memory.held < 256 * 1024, "{memory:?}");
    let response = [&[3, 0xe9, 0xd4, 3][..], &status[..60_009]].concat();
    id_fuzz::RESPONSE.feed(&response);
    // 2^20 peers, of which none follows.
    id_fuzz::REMEMBERED_PEERS.feed(&[&[0, 0x80, 0x80, 0x40][..], &zeros].concat());
}

#[test]
fn the_longest_keyring_takes_no_more_memory_than_other_inputs() {
    let key = |n: u32| SecretKey::from_bytes(&[n.to_le_bytes(); 8].concat().try_into().unwrap());
    let secrets = (0..MAX_SECRETS).map(|n| KeyringSecret {
        secret: format!("{n:0>MAX_TOPIC_LEN$}"),
        state: if n == 0 { SecretState::Used } else { SecretState::Removed },
    });
    let keyring = Keyring {
        operator: key(0).public(),
        version: MAX_KEYRING_VERSION,
        topic: "t".repeat(MAX_TOPIC_LEN),
        secrets: secrets.collect(),
        excluded: [key(0).public()].into(),
        members: (1..8000).map(|n| key(n).public()).collect(),
        n_stolen: MAX_SECRETS,
    };
    let signed = SignedKeyring::sign(keyring, &key(0)).unwrap();
    let read = || drop(SignedKeyring::decode(signed.bytes()).unwrap());
    let held = allocation_counter::measure(read).bytes_max;
    assert!(held <= MAX_HELD, "{held}");
    assert_eq!(id_fuzz::KEYRING.feed(signed.bytes()).0, Outcome::Understood);
}

#[test]
fn whatever_a_configuration_file_is_full_of_it_takes_a_bounded_share_of_memory() {
    let max = id_settings::MAX_CONFIG_LEN;
    let mut lines = String::new();
    let mut n = 0;
    while lines.len() + 16 < max {
        lines += &format!("k{n:x}.b=0\n");
        n += 1;
    }
    let full_of = |start: &str, item: &str| {
        let input = start.as_bytes().iter().chain(item.as_bytes().iter().cycle());
        id_fuzz::CONFIG.feed(&input.take(max).copied().collect::<Vec<_>>());
    };
    id_fuzz::CONFIG.feed(lines.as_bytes());
    full_of("a=[", "0,");
    full_of("a=[", "{a=0},");
    full_of("", "[[a]]\nb=0\n");
}

#[test]
fn memory_is_counted() {
    let input = corpus(&id_fuzz::ANNOUNCEMENT).into_iter().max_by_key(Vec::len).unwrap();
    let (_, memory) = id_fuzz::ANNOUNCEMENT.feed(&input);
    // At the least the copy of the original.
    assert!(memory.held as usize > input.len() && memory.allocated >= memory.held, "{memory:?}");
}
