//! Edge cases of Ed25519 verification. All nodes must accept the same signatures, or their tables
//! diverge. docs/internals/protocol.md states the rule.
//!
//! Each vector's name is checked against the curve arithmetic, so that it fails only for the stated
//! reason.

mod vectors;

use curve25519_dalek::{
    EdwardsPoint, Scalar, constants::ED25519_BASEPOINT_POINT as B, edwards::CompressedEdwardsY,
    traits::IsIdentity,
};
use id_proto::{PeerAnnouncement, Statement, UnverifiedAnnouncement, iroh_base::PublicKey};
use sha2::{Digest, Sha512};
use vectors::{Equation, Vector, unhex};

/// The order of the base point.
const ORDER: &str = "edd3f55c1a631258d69cf7a2def9de1400000000000000000000000000000010";

fn point(hex: &str) -> Option<EdwardsPoint> {
    CompressedEdwardsY::from_slice(&unhex(hex)).unwrap().decompress()
}

fn is_canonical(hex: &str) -> bool {
    point(hex).is_some_and(|point| point.compress().as_bytes()[..] == unhex(hex))
}

fn scalar(hex: &str) -> Scalar {
    Scalar::from_bytes_mod_order(unhex(hex).try_into().unwrap())
}

impl Vector {
    fn k(&self) -> Scalar {
        let hashed =
            [&unhex(self.r)[..], &unhex(self.key), PeerAnnouncement::DOMAIN, &self.body()].concat();
        Scalar::from_bytes_mod_order_wide(&Sha512::digest(hashed).into())
    }

    /// Returns the residual S·B − k·A − R, if R is a point.
    fn residual(&self) -> Option<EdwardsPoint> {
        let key = point(self.key).expect("every key here is a point");
        point(self.r).map(|r| B * scalar(self.s) - key * self.k() - r)
    }

    fn equation(&self) -> Equation {
        match self.residual() {
            Some(residual) if residual.is_identity() => Equation::Holds,
            Some(residual) if residual.is_small_order() => Equation::UpToTorsion,
            _ => Equation::Fails,
        }
    }

    fn is_valid(&self) -> bool {
        UnverifiedAnnouncement::decode(&self.bytes()).unwrap().verify().is_ok()
    }
}

fn named(name: &str) -> &'static Vector {
    vectors::ALL.iter().find(|vector| vector.name == name).expect("there is such a vector")
}

fn with_prefix(part: &str) -> Vec<&'static Vector> {
    let named = vectors::ALL.iter().filter(|vector| vector.name.starts_with(part)).collect();
    assert!(!Vec::is_empty(&named), "{part}");
    named
}

#[test]
fn verify_matches_vectors() {
    for vector in vectors::ALL {
        assert_eq!(vector.is_valid(), vector.is_valid, "{}", vector.name);
    }
}

#[test]
fn verify_all_matches_vectors() {
    let decode = |vector: &Vector| UnverifiedAnnouncement::decode(&vector.bytes()).unwrap();
    let verified = UnverifiedAnnouncement::verify_all(vectors::ALL.iter().map(decode).collect());
    let are_valid: Vec<_> = verified.iter().map(Result::is_ok).collect();
    assert_eq!(are_valid, vectors::ALL.iter().map(|it| it.is_valid).collect::<Vec<_>>());
    assert!(UnverifiedAnnouncement::verify_all(Vec::new()).is_empty());
}

/// Computes the rule of docs/internals/protocol.md independently of ed25519-dalek's verifier.
#[test]
fn vectors_match_specified_rule() {
    for vector in vectors::ALL {
        let is_small = |hex: &str| point(hex).is_none_or(|point| point.is_small_order());
        let s_is_reduced =
            bool::from(Scalar::from_canonical_bytes(unhex(vector.s).try_into().unwrap()).is_some());
        let key = point(vector.key).expect("every key here is a point");
        let expected_r = (B * scalar(vector.s) - key * vector.k()).compress();
        let r_is_equal = expected_r.as_bytes()[..] == unhex(vector.r);
        let by_the_rule =
            s_is_reduced && !is_small(vector.r) && !is_small(vector.key) && r_is_equal;
        assert_eq!(by_the_rule, vector.is_valid, "{}", vector.name);
    }
}

#[test]
fn vectors_have_stated_equation() {
    for vector in vectors::ALL {
        assert_eq!(vector.equation(), vector.equation, "{}", vector.name);
    }
}

#[test]
fn vectors_cover_all_small_order_points() {
    let keys: std::collections::BTreeSet<_> =
        with_prefix("key: torsion point").iter().map(|vector| vector.key).collect();
    let rs: std::collections::BTreeSet<_> =
        with_prefix("R: torsion point").iter().map(|vector| vector.r).collect();
    assert_eq!((keys.len(), &keys), (8, &rs));
    assert!(keys.iter().all(|key| is_canonical(key) && point(key).unwrap().is_small_order()));
    // With these keys, the equation holds for forged signatures.
    assert!(with_prefix("key: torsion point").iter().all(|it| it.equation() == Equation::Holds));
}

#[test]
fn vectors_cover_non_canonical_small_order_keys() {
    let tried = vectors::ALL.iter().filter(|it| it.name.starts_with("key: ")).filter(|it| {
        !is_canonical(it.key) && point(it.key).is_some_and(|point| point.is_small_order())
    });
    // y = p and y = p + 1, with either sign; and x = 0 with a sign, twice.
    assert_eq!(tried.count(), 6);
}

#[test]
fn unreduced_s_equals_honest_s_plus_order() {
    let (honest, malleable) = (named("honest"), named("S is not reduced"));
    assert_eq!((honest.key, honest.r, honest.blob_count), {
        (malleable.key, malleable.r, malleable.blob_count)
    });
    assert_eq!(scalar(honest.s), scalar(malleable.s));
    assert_ne!(honest.s, malleable.s);
    assert_eq!(scalar(ORDER), Scalar::ZERO);
}

/// A mixed-order key is not of small order: its owner can sign, and all nodes must agree.
#[test]
fn mixed_order_key_needs_exact_equation() {
    for vector in with_prefix("mixed key") {
        let key = point(vector.key).unwrap();
        assert!(!key.is_small_order() && !key.is_torsion_free(), "{}", vector.name);
        assert_eq!(vector.is_valid, vector.equation == Equation::Holds, "{}", vector.name);
    }
}

/// A key with y ≥ p encodes the same point as another key, but keys are compared as bytes.
#[test]
fn non_canonical_key_is_distinct() {
    let vector = named("key: y = p + 3, for which nobody can sign");
    assert!(!is_canonical(vector.key));
    let other = point(vector.key).unwrap().compress().to_bytes();
    let key = PublicKey::from_bytes(&unhex(vector.key).try_into().unwrap()).unwrap();
    assert_ne!(key, PublicKey::from_bytes(&other).unwrap());
    assert_eq!(key.as_bytes()[..], unhex(vector.key));
}

/// Shows why batch verification is unsuitable: non-zero residuals can sum to zero.
#[test]
fn batch_accepts_what_strict_rule_rejects() {
    let key = named("mixed key, off by a point of order 2");
    let r = named("mixed R, off by a point of order 2");
    let (key_residual, r_residual) = (key.residual().unwrap(), r.residual().unwrap());
    let takes = |a: u128, b: u128| {
        (key_residual * Scalar::from(a) + r_residual * Scalar::from(b)).is_identity()
    };
    // One signature passes with every even coefficient, and both with coefficients of equal parity.
    assert!(takes(2, 0) && !takes(1, 0));
    assert!(takes(3, 5) && takes(4, 6) && !takes(3, 4));
    assert!(!key.is_valid() && !r.is_valid());
}
