//! Rust futures that the JavaScript thread polls.
//!
//! napi's own `async fn` cannot be cancelled, and completes on another thread, so a result could
//! be in transit when its caller aborts. Here a call either returns its result from `poll` or is
//! dropped by `cancel`, both on the JavaScript thread. The network threads only queue wake-ups.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use id_ffi::error::DiscoveryError;
use napi::{
    Env, Error, Result, Status,
    bindgen_prelude::{Function, Object, ToNapiValue},
    threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode},
};
use napi_derive::napi;

use crate::outcome::outcome;

/// A result that has yet to be converted to JavaScript values.
type Output = Box<dyn FnOnce(&Env) -> Result<Object<'static>>>;

/// A callback that takes the id of a call, and doesn't keep the event loop alive.
type Callback = ThreadsafeFunction<u32, (), u32, Status, false, true>;

/// An asynchronous operation, which starts at the first poll.
#[napi]
pub struct Call {
    /// `None` after completion or cancellation.
    future: Option<Pin<Box<dyn Future<Output = Output>>>>,
    wakeup: Option<Arc<Wakeup>>,
}

impl Call {
    pub(crate) fn new<T: ToNapiValue + 'static>(
        future: impl Future<Output = std::result::Result<T, DiscoveryError>> + 'static,
    ) -> Self {
        let future = async {
            let result = future.await;
            Box::new(move |env: &Env| outcome(env, result)) as Output
        };
        Self { future: Some(Box::pin(future)), wakeup: None }
    }
}

#[napi]
impl Call {
    /// Returns the outcome if there is one. Otherwise `scheduler` is later called with `id`.
    #[napi(catch_unwind)]
    pub fn poll(
        &mut self,
        env: &Env,
        scheduler: &Scheduler,
        id: u32,
    ) -> Result<Option<Object<'static>>> {
        let mut future = self.future.take().ok_or_else(|| Error::from_reason("call has ended"))?;
        let wakeup = self.wakeup.get_or_insert_with(|| {
            Arc::new(Wakeup { callback: scheduler.0.clone(), id, is_queued: false.into() })
        });
        wakeup.is_queued.store(false, Ordering::SeqCst);
        match future.as_mut().poll(&mut Context::from_waker(&Waker::from(wakeup.clone()))) {
            Poll::Ready(output) => output(env).map(Some),
            Poll::Pending => {
                self.future = Some(future);
                Ok(None)
            }
        }
    }

    /// Drops the future.
    #[napi(catch_unwind)]
    pub fn cancel(&mut self) {
        self.future = None;
    }
}

/// The path from any thread to the event loop of one JavaScript thread.
#[napi]
pub struct Scheduler(Arc<Callback>);

#[napi]
impl Scheduler {
    /// Creates a scheduler that calls `wake` with the id of each call that should be polled.
    #[napi(constructor)]
    pub fn new(wake: Function<'_, u32, ()>) -> Result<Self> {
        Ok(Self(Arc::new(wake.build_threadsafe_function().weak::<true>().build()?)))
    }
}

/// The waker of a call.
struct Wakeup {
    callback: Arc<Callback>,
    id: u32,
    /// Limits the event loop's queue to one entry per call, however long the loop is blocked.
    is_queued: AtomicBool,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::SeqCst) {
            // Fails only after the JavaScript thread has ended.
            self.callback.call(self.id, ThreadsafeFunctionCallMode::NonBlocking);
        }
    }
}
