//! Handlers for requests about blob names.

use std::time::Instant;

use id_proto::{
    BlobKey, BlobName, BlobsPage, DecodeError, ErrorCode, FindRequest, GetRequest, ListRequest,
    MembershipProof, MetaResponse, NameChange, NamedBlob, NamedFile, PutRequest,
    iroh_base::PublicKey,
};
use irpc::channel::{SendError, mpsc};

use super::{
    callers::Callers,
    dispatch::{Message, malformed, send_page},
    handlers::{Responder, no_blobs, not_a_member},
};
use crate::store::blobs::{Blobs, Change, NameRefusal, StoreError};

type Response = Result<MetaResponse, MetaResponse>;

impl Responder {
    pub(super) async fn dispatch_names(
        &self,
        caller: PublicKey,
        callers: &Callers,
        message: Message,
    ) -> Result<(), SendError> {
        match message {
            Message::Get(call) => call.tx.send(one(self.get(caller, &call.inner).await)).await,
            Message::Put(call) => call.tx.send(one(self.put(caller, &call.inner).await)).await,
            Message::Delete(call) => {
                let change = call.inner.name().map(|name| Change::Delete { name });
                call.tx.send(one(self.change(caller, call.inner.proof, change).await)).await
            }
            Message::Rename(call) => {
                let (request, if_taken) = (&call.inner, call.inner.if_taken());
                let names = request.from().and_then(|from| Ok((from, request.to()?)));
                let change = names.map(|(from, to)| Change::Rename { from, to, if_taken });
                call.tx.send(one(self.change(caller, request.proof, change).await)).await
            }
            Message::Copy(call) => {
                let (request, if_taken) = (&call.inner, call.inner.if_taken());
                let names = request.from().and_then(|from| Ok((from, request.to()?)));
                let change = names.map(|(from, to)| Change::Copy { from, to, if_taken });
                call.tx.send(one(self.change(caller, request.proof, change).await)).await
            }
            Message::List(call) => self.list(caller, callers, &call.inner, call.tx).await,
            Message::Find(call) => self.find(caller, callers, &call.inner, call.tx).await,
            other => other.refuse(no_blobs()).await,
        }
    }

    /// Returns the store if the caller may read it.
    fn readable(
        &self,
        caller: PublicKey,
        proof: Option<MembershipProof>,
    ) -> Result<&Blobs, MetaResponse> {
        if !self.admits(caller, proof) {
            return Err(not_a_member());
        }
        self.blobs.as_ref().ok_or_else(no_blobs)
    }

    /// Returns the store if the caller may change names.
    fn writable(
        &self,
        caller: PublicKey,
        proof: Option<MembershipProof>,
    ) -> Result<&Blobs, MetaResponse> {
        let blobs = self.readable(caller, proof)?;
        match self.access.is_writer(&caller) {
            true => Ok(blobs),
            false => Err(not_a_writer()),
        }
    }

    /// Returns the store if the caller may read it and is within its rate limit for listings.
    /// Writers have the operators' higher limit.
    fn listable(
        &self,
        caller: PublicKey,
        callers: &Callers,
        proof: Option<MembershipProof>,
    ) -> Result<&Blobs, MetaResponse> {
        let blobs = self.readable(caller, proof)?;
        let now = Instant::now();
        let is_allowed = match self.access.is_writer(&caller) {
            true => callers.charge_import(caller, now),
            false => callers.charge_list(caller, now),
        };
        if is_allowed { Ok(blobs) } else { Err(self.too_many_listings()) }
    }

    async fn get(&self, caller: PublicKey, request: &GetRequest) -> Response {
        let blobs = self.readable(caller, request.proof)?;
        let plain = request.without_mode();
        let key = plain.as_ref().unwrap_or(request).key().map_err(malformed)?;
        match blobs.get(&key).await.map_err(refusal)? {
            Some(file) if plain.is_some() => Ok(MetaResponse::Blob(file.encode())),
            Some(file) => Ok(MetaResponse::Blob(file.blob.encode())),
            None => Err(not_found(&key)),
        }
    }

    async fn put(&self, caller: PublicKey, request: &PutRequest) -> Response {
        let blobs = self.writable(caller, request.proof)?;
        let (name, mode) = request.name_and_mode().map_err(malformed)?;
        changed(blobs.put(name, request.hash(), mode, request.if_taken()).await)
    }

    async fn change(
        &self,
        caller: PublicKey,
        proof: Option<MembershipProof>,
        change: Result<Change, DecodeError>,
    ) -> Response {
        let blobs = self.writable(caller, proof)?;
        changed(blobs.change(change.map_err(malformed)?).await)
    }

    /// Streams the names at the caller's pace. Concurrent changes may or may not appear.
    async fn list(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: &ListRequest,
        tx: mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        let blobs = match self.listable(caller, callers, request.proof) {
            Ok(blobs) => blobs,
            Err(error) => return tx.send(error).await,
        };
        let plain = request.without_modes();
        let after = match plain.as_ref().unwrap_or(request).after() {
            Ok(after) => after,
            Err(error) => return tx.send(malformed(error)).await,
        };
        let mut pages = Pages::new(&tx, request.max_entries);
        let mut last: Option<BlobName> = after;
        while pages.n_left > 0 {
            let names = match blobs.list(last.as_ref()).await {
                Ok(names) => names,
                Err(error) => return tx.send(refusal(error)).await,
            };
            let Some(newest) = names.last() else { break };
            last = Some(newest.blob.name.clone());
            let encode = match plain {
                Some(_) => NamedFile::encode,
                None => |file: &NamedFile| file.blob.encode(),
            };
            pages.push_all(&names, encode).await?;
        }
        pages.finish().await
    }

    async fn find(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: &FindRequest,
        tx: mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        let found = async {
            let blobs = self.listable(caller, callers, request.proof)?;
            let query = request.query().map_err(malformed)?;
            blobs.find(query, request.max_entries as usize).await.map_err(refusal)
        };
        let found = match found.await {
            Ok(found) => found,
            Err(error) => return tx.send(error).await,
        };
        let mut pages = Pages::new(&tx, request.max_entries);
        pages.push_all(&found, NamedBlob::encode).await?;
        pages.finish().await
    }
}

/// A writer that packs names into pages.
struct Pages<'a> {
    tx: &'a mpsc::Sender<MetaResponse>,
    page: BlobsPage,
    n_left: usize,
}

impl<'a> Pages<'a> {
    fn new(tx: &'a mpsc::Sender<MetaResponse>, max_entries: u32) -> Self {
        Self { tx, page: BlobsPage::default(), n_left: max_entries as usize }
    }

    async fn push_all<T, B: AsRef<[u8]>>(
        &mut self,
        blobs: &[T],
        encode: fn(&T) -> B,
    ) -> Result<(), SendError> {
        for blob in blobs.iter().take(self.n_left) {
            let item = encode(blob);
            if !self.page.push(item.as_ref()) {
                self.send(true).await?;
                let fits = self.page.push(item.as_ref());
                debug_assert!(fits, "an empty page has room for any name");
            }
        }
        self.n_left -= blobs.len().min(self.n_left);
        Ok(())
    }

    async fn finish(mut self) -> Result<(), SendError> {
        self.send(false).await
    }

    async fn send(&mut self, more: bool) -> Result<(), SendError> {
        let mut page = std::mem::take(&mut self.page);
        page.more = more;
        send_page(self.tx, MetaResponse::Blobs(page)).await
    }
}

fn one(response: Response) -> MetaResponse {
    response.unwrap_or_else(|error| error)
}

fn changed(outcome: Result<NameChange, StoreError>) -> Response {
    outcome.map(|change| MetaResponse::Changed(change.encode())).map_err(refusal)
}

fn not_found(key: &BlobKey) -> MetaResponse {
    let why = match key {
        BlobKey::Name(_) => "name not found",
        BlobKey::Hash(_) => "no named blob has this hash",
    };
    MetaResponse::error(ErrorCode::NotFound, why)
}

fn not_a_writer() -> MetaResponse {
    let why = "only the node's administrators and writers may change names";
    MetaResponse::error(ErrorCode::NotWriter, why)
}

fn refusal(error: StoreError) -> MetaResponse {
    let code = match error {
        StoreError::Refused(NameRefusal::NotFound) => ErrorCode::NotFound,
        StoreError::Refused(NameRefusal::NameTaken) => ErrorCode::NameTaken,
        StoreError::Refused(NameRefusal::BeingRemoved) => ErrorCode::Busy,
        StoreError::NoBlob => ErrorCode::NoBlob,
        StoreError::Refused(NameRefusal::Full) | StoreError::TooMany => ErrorCode::Full,
        _ if error.is_lack_of_space() => ErrorCode::Full,
        StoreError::NoRoom | StoreError::Io(_) | StoreError::Failed => ErrorCode::Internal,
    };
    MetaResponse::error(code, error)
}
