//! Edge-case signatures on an announcement whose author is `key`.
//!
//! They were computed by a program in another language, without this crate. The announcements
//! differ only in `blob_count`, chosen so that the hash k has the remainder modulo 8 that the case
//! needs.

use Equation::{Fails, Holds, UpToTorsion};
use data_encoding::HEXLOWER;

/// One signature.
#[derive(Debug)]
pub(crate) struct Vector {
    pub(crate) name: &'static str,
    pub(crate) key: &'static str,
    pub(crate) r: &'static str,
    pub(crate) s: &'static str,
    pub(crate) blob_count: u8,
    pub(crate) equation: Equation,
    pub(crate) is_valid: bool,
}

/// The value of S·B − k·A, with R decoded leniently and S reduced modulo the order of B.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Equation {
    /// R itself.
    Holds,
    /// R plus a point of small order, so that the cofactored equation holds.
    UpToTorsion,
    /// Any other value, or R is not a point.
    Fails,
}

/// The body after `blob_count`: timestamp, sequence number, network tag, interval, no addresses and
/// no agent.
const REST: &str = "a5cdfbc80688e9d385aa33ea9de46506b721073c821d427a4b25e380a3050000";

impl Vector {
    pub(crate) fn body(&self) -> Vec<u8> {
        [&[0][..], &unhex(self.key), &[0, self.blob_count], &unhex(REST)].concat()
    }

    /// Returns the signature and the body.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        [unhex(self.r), unhex(self.s), self.body()].concat()
    }
}

pub(crate) fn unhex(hex: &str) -> Vec<u8> {
    HEXLOWER.decode(hex.as_bytes()).expect("vectors are lower-case hex")
}

/// All vectors, valid and invalid.
pub(crate) const ALL: &[Vector] = &[
    Vector {
        name: "honest",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "3e54c441927f9f0ee5e13e34f0b0404c5043651a8f4b7ef087a1c42262a85d0a",
        s: "c07e91c9e3303c24ee1cfbed02cf3558338a972de008771fa158e5191e468e00",
        blob_count: 0,
        equation: Holds,
        is_valid: true,
    },
    Vector {
        name: "S is not reduced",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "3e54c441927f9f0ee5e13e34f0b0404c5043651a8f4b7ef087a1c42262a85d0a",
        s: "ad528726fe934e7cc4b9f290e1c8146d338a972de008771fa158e5191e468e10",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: torsion point 0, of order 1",
        key: "0100000000000000000000000000000000000000000000000000000000000000",
        r: "5866666666666666666666666666666666666666666666666666666666666666",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: torsion point 1, of order 8",
        key: "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
        r: "9bad33f580df7ecc49df5342bac8145d5bedc40f573d1b067f3c4ce449689a15",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 1,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: torsion point 2, of order 4",
        key: "0000000000000000000000000000000000000000000000000000000000000080",
        r: "5252cc0a7f208133b620acbd4537eba2a4123bf0a8c2e4f980c3b31bb69765ea",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 3,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: torsion point 3, of order 8",
        key: "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
        r: "55ae61520ca466adcc4ae4a32dc1633a5d749c64a5b50f136fc3469f27e487e6",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: torsion point 4, of order 2",
        key: "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        r: "9599999999999999999999999999999999999999999999999999999999999999",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: torsion point 5, of order 8",
        key: "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc85",
        r: "5866666666666666666666666666666666666666666666666666666666666666",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 1,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: torsion point 6, of order 4",
        key: "0000000000000000000000000000000000000000000000000000000000000000",
        r: "5252cc0a7f208133b620acbd4537eba2a4123bf0a8c2e4f980c3b31bb69765ea",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: torsion point 7, of order 8",
        key: "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac03fa",
        r: "5866666666666666666666666666666666666666666666666666666666666666",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: the identity as y = p + 1",
        key: "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        r: "5866666666666666666666666666666666666666666666666666666666666666",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: the identity as y = p + 1, x negative",
        key: "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
        r: "5866666666666666666666666666666666666666666666666666666666666666",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: the identity, x negative",
        key: "0100000000000000000000000000000000000000000000000000000000000080",
        r: "5866666666666666666666666666666666666666666666666666666666666666",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: of order 2, x negative",
        key: "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
        r: "5866666666666666666666666666666666666666666666666666666666666666",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: of order 4 as y = p",
        key: "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        r: "5866666666666666666666666666666666666666666666666666666666666666",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 1,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "key: of order 4 as y = p, x negative",
        key: "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
        r: "5866666666666666666666666666666666666666666666666666666666666666",
        s: "0100000000000000000000000000000000000000000000000000000000000000",
        blob_count: 1,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: torsion point 0, of order 1",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "0100000000000000000000000000000000000000000000000000000000000000",
        s: "04c69e9a6547eacc18d6ed53c900177c816d57b0b9559dc06a1d96656e0d4107",
        blob_count: 4,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: torsion point 1, of order 8",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
        s: "51dfb70999f17c5cb17208038532de3b524458616147ff425ab06fee2094b308",
        blob_count: 8,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: torsion point 2, of order 4",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "0000000000000000000000000000000000000000000000000000000000000080",
        s: "a49a6b29e3a66e92305ecba56cf6d082c69cb0aaf77a44b3bc07f8df27560608",
        blob_count: 16,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: torsion point 3, of order 8",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
        s: "b76e39c90f11af63281a0d4941fcf0f8ef372d678234a57b1acc579f65faf806",
        blob_count: 7,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: torsion point 4, of order 2",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        s: "60bb4fd7f8884941eb2d6728d798a84f7da72b1321a6043419a13d2e5f6f5f03",
        blob_count: 11,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: torsion point 5, of order 8",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc85",
        s: "bec3cb885942f857b008cc135cb171d670fe999f44138c18d04c0b131d41210e",
        blob_count: 20,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: torsion point 6, of order 4",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "0000000000000000000000000000000000000000000000000000000000000000",
        s: "8f9c7cbafd0e5d76b1154c956f6d705ff884febb14e6874d8ed4ab54abf7960f",
        blob_count: 3,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: torsion point 7, of order 8",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac03fa",
        s: "7ab5695335fa08960b7211db8b175eac7aea0e524cea894882c7ee6c274d4406",
        blob_count: 4,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: the identity, key of prime order",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "0100000000000000000000000000000000000000000000000000000000000000",
        s: "aca60774818705b5589aeebf2e226b42d940c2b92e082968370c0d2f585e4209",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: the identity as y = p + 1",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        s: "f063391ede7a387e17d655a820bdf2e7911afbc1441bd8f68f9541dfd049fa0a",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "R: the identity, x negative",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "0100000000000000000000000000000000000000000000000000000000000080",
        s: "4cc5c0bc1c4d1cde95de6b206ef7e97d080b3d9be62056872cd61d86f3c1a40b",
        blob_count: 0,
        equation: Holds,
        is_valid: false,
    },
    Vector {
        name: "mixed key, the equation holds",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "3e54c441927f9f0ee5e13e34f0b0404c5043651a8f4b7ef087a1c42262a85d0a",
        s: "73a21b5303475b23c456a93ca1abbfda66d944816d9bf385e1c09f3431a9e607",
        blob_count: 0,
        equation: Holds,
        is_valid: true,
    },
    Vector {
        name: "mixed key, off by a point of order 2",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "3e54c441927f9f0ee5e13e34f0b0404c5043651a8f4b7ef087a1c42262a85d0a",
        s: "f5041a3be06c35e3e5c889c07db9c5e674e29db402c311ee822d3824e4c88e04",
        blob_count: 8,
        equation: UpToTorsion,
        is_valid: false,
    },
    Vector {
        name: "mixed key, off by a point of order 8",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "3e54c441927f9f0ee5e13e34f0b0404c5043651a8f4b7ef087a1c42262a85d0a",
        s: "a25af097cdd545f484eaeaba7046e8714244b1217a3910f56ed63defa44e1f0d",
        blob_count: 20,
        equation: UpToTorsion,
        is_valid: false,
    },
    Vector {
        name: "mixed R, off by a point of order 8",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "5b61c2e3b93e6c06450f327ea72cdfeb8cde6aa020d2dd827ab3f86e708c8393",
        s: "b1aa1741558488f32049e41178b43d6807112f45962d40c9fdc16c6e21b4de08",
        blob_count: 0,
        equation: UpToTorsion,
        is_valid: false,
    },
    Vector {
        name: "mixed R, off by a point of order 4",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "1a0eb647990e5b1297c67b2214fff5bc2f122b83570790112e5218ed371febbf",
        s: "edb1cb435ec27b11ff0b0f8c12733baedb860ece9ef19d152803b39334db360d",
        blob_count: 0,
        equation: UpToTorsion,
        is_valid: false,
    },
    Vector {
        name: "mixed R, off by a point of order 2",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "afab3bbe6d8060f11a1ec1cb0f4fbfb3afbc9ae570b4810f785e3bdd9d57a2f5",
        s: "5a16a966f4edc72ab58ad743594a76f5cfceca6532d572ea4edfa4e353a7a200",
        blob_count: 0,
        equation: UpToTorsion,
        is_valid: false,
    },
    Vector {
        name: "mixed key and mixed R, the equation holds",
        key: "99555efe5dbf5b50b6fb4d8c38ee05c4ea8a97011c08e11366e8c8c00e8ce5d5",
        r: "607055ca3d4aa8af26961afb12b1e60a75fac88f9c260ff25806631dbb269159",
        s: "8e1b30cf089afd906a57451ee4fc055d1af8bbc40cba115e99a8f525c42b7b0d",
        blob_count: 10,
        equation: Holds,
        is_valid: true,
    },
    Vector {
        name: "R: no point",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "0200000000000000000000000000000000000000000000000000000000000000",
        s: "269d39e024da09e025d1d998e3c581c654ef75a9b6ac1066f00e990c74c39400",
        blob_count: 0,
        equation: Fails,
        is_valid: false,
    },
    Vector {
        name: "key: y = p + 3, for which nobody can sign",
        key: "f0ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        r: "3e54c441927f9f0ee5e13e34f0b0404c5043651a8f4b7ef087a1c42262a85d0a",
        s: "6b17dd4425cc4d66585b1dbc5b9bc75b33cb39b5d2cb46d5a42e2dc55804480f",
        blob_count: 0,
        equation: Fails,
        is_valid: false,
    },
    Vector {
        name: "R: y = p + 3",
        key: "88aa55e6afeed8960a3191de78600347db8acd0a3795412f275f049b86260488",
        r: "f0ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        s: "d297fadf300c7b0c1e23576d1148232292324690fb858ab02e34e56c1e8bf105",
        blob_count: 0,
        equation: Fails,
        is_valid: false,
    },
];
