//! Byte buffers that cross the FFI in one copy. uniffi converts a `Vec<u8>` byte by byte, which
//! halves a stream's throughput. Other languages see the same type.
#![allow(unsafe_code, reason = "uniffi's traits are unsafe to implement; no function here is")]

use bytes::Bytes;
use uniffi::{FfiConverter, MetadataBuffer, RustBuffer, TypeId, deps::anyhow};

/// A byte string, held as chunks.
#[derive(Debug, Default)]
pub struct Data(pub(crate) Vec<Bytes>);

impl Data {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }
}

impl From<Vec<u8>> for Data {
    fn from(bytes: Vec<u8>) -> Self {
        Self(vec![bytes.into()])
    }
}

impl From<Data> for Vec<u8> {
    fn from(data: Data) -> Self {
        data.0.concat()
    }
}

/// Maximum length of a buffer. Origin: uniffi's length prefix is an `i32`.
pub(crate) const MAX_LEN: usize = i32::MAX as usize;

/// Size of the length prefix.
const HEAD: usize = size_of::<i32>();

// SAFETY: the type id is that of `Vec<u8>`, and so is the encoding that is written and read.
unsafe impl<UT> FfiConverter<UT> for Data {
    type FfiType = RustBuffer;

    const TYPE_ID_META: MetadataBuffer = <Vec<u8> as TypeId<UT>>::TYPE_ID_META;

    fn lower(data: Self) -> RustBuffer {
        let mut buffer = Vec::with_capacity(HEAD + data.len());
        <Self as FfiConverter<UT>>::write(data, &mut buffer);
        RustBuffer::from_vec(buffer)
    }

    fn try_lift(buffer: RustBuffer) -> anyhow::Result<Self> {
        let buffer = Bytes::from(buffer.destroy_into_vec());
        anyhow::ensure!(
            len(&buffer)? == buffer.len() - HEAD,
            "buffer does not match its length prefix"
        );
        Ok(Self(vec![buffer.slice(HEAD..)]))
    }

    fn write(data: Self, buffer: &mut Vec<u8>) {
        let len = i32::try_from(data.len()).expect("reads are limited to MAX_LEN");
        buffer.extend_from_slice(&len.to_be_bytes());
        data.0.iter().for_each(|part| buffer.extend_from_slice(part));
    }

    fn try_read(buffer: &mut &[u8]) -> anyhow::Result<Self> {
        let len = len(buffer)?;
        let rest = buffer[HEAD..].split_at_checked(len);
        let (data, rest) = rest.ok_or_else(|| anyhow::anyhow!("the buffer is too short"))?;
        *buffer = rest;
        Ok(Self(vec![Bytes::copy_from_slice(data)]))
    }
}

fn len(buffer: &[u8]) -> anyhow::Result<usize> {
    let head = buffer.first_chunk().ok_or_else(|| anyhow::anyhow!("the buffer is too short"))?;
    Ok(i32::from_be_bytes(*head).try_into()?)
}

uniffi::derive_ffi_traits!(blanket Data);
