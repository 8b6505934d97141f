//! The halves of QUIC streams.

use std::sync::Arc;

use id_ffi::stream as ffi;
use napi::bindgen_prelude::Buffer;
use napi_derive::napi;

use crate::call::Call;

/// The sending half of a stream. See [`ffi::SendStream`] for the methods.
#[napi]
pub struct SendStream(pub(crate) Arc<ffi::SendStream>);

#[napi]
#[allow(missing_docs, reason = "documented in id-ffi")]
impl SendStream {
    /// Copies `data`, because QUIC keeps it for retransmission after the call has ended.
    #[napi]
    pub fn write_all(&self, data: &[u8]) -> Call {
        let (stream, data) = (self.0.clone(), data.to_vec().into());
        Call::new(async move { stream.write_all(data).await })
    }

    #[napi]
    pub fn finish(&self) -> Call {
        let stream = self.0.clone();
        Call::new(async move { stream.finish().await })
    }

    #[napi]
    pub fn reset(&self, code: u32) -> Call {
        let stream = self.0.clone();
        Call::new(async move {
            stream.reset(code).await;
            Ok(())
        })
    }
}

/// The receiving half of a stream. See [`ffi::RecvStream`] for the methods.
#[napi]
pub struct RecvStream(pub(crate) Arc<ffi::RecvStream>);

#[napi]
#[allow(missing_docs, reason = "documented in id-ffi")]
impl RecvStream {
    #[napi]
    pub fn read(&self, limit: u32) -> Call {
        let stream = self.0.clone();
        Call::new(async move { Ok(stream.read(limit).await?.map(Vec::from).map(Buffer::from)) })
    }

    #[napi]
    pub fn stop(&self, code: u32) -> Call {
        let stream = self.0.clone();
        Call::new(async move {
            stream.stop(code).await;
            Ok(())
        })
    }
}
