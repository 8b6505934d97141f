//! Requests about blob names. Blob contents are transferred by iroh-blobs.

use futures::{Stream, StreamExt, TryStreamExt, future, stream};
use id_proto::{
    BlobHash, BlobKey, BlobName, BlobsPage, CopyRequest, DecodeError, DeleteRequest, FileMode,
    FindRequest, GetRequest, IfTaken, ListRequest, MetaRequest, NameChange, NamedBlob, NamedFile,
    PutRequest, RenameRequest,
};

use crate::{
    AskError, FailKind,
    client::{Session, response::Pages},
};

/// Blob names.
///
/// These requests fail with [`FailKind::Unsupported`] if the peer has no blob store. Changes fail
/// with [`FailKind::NotWriter`] unless the client is one of its writers. An acknowledged change is
/// durable. After a timeout or a lost connection, a change may or may not have been applied;
/// repeating it is safe.
impl Session {
    /// Maps `name` to the blob with this hash. Succeeds without change if it already refers to it.
    ///
    /// Fails with [`FailKind::NoBlob`] if the peer lacks the blob, [`FailKind::NameTaken`] if the
    /// name refers to another blob and `if_taken` refuses, [`FailKind::Full`] at the limit of
    /// names, and [`FailKind::Busy`] if the blob is being removed and must be sent again.
    pub fn put_name(
        &self,
        name: &BlobName,
        hash: BlobHash,
        if_taken: IfTaken,
    ) -> impl Future<Output = Result<NameChange, AskError>> + Send + 'static + use<> {
        self.put(PutRequest::new(Some(self.proof), name, hash, if_taken))
    }

    /// Maps `name` to a blob like [`Session::put_name`], which keeps the name's mode, and sets the
    /// mode. Renaming and copying carry it along.
    pub fn put_file(
        &self,
        name: &BlobName,
        hash: BlobHash,
        mode: FileMode,
        if_taken: IfTaken,
    ) -> impl Future<Output = Result<NameChange, AskError>> + Send + 'static + use<> {
        self.put(PutRequest::with_mode(Some(self.proof), name, hash, mode, if_taken))
    }

    /// Returns the blob and the mode of `name`, or fails with [`FailKind::NotFound`].
    pub fn get_file(
        &self,
        name: &BlobName,
    ) -> impl Future<Output = Result<NamedFile, AskError>> + Send + 'static + use<> {
        let (session, name) = (self.clone(), name.clone());
        async move {
            let request = MetaRequest::Get(GetRequest::with_mode(Some(session.proof), &name));
            let response = async { session.send_request(request).await?.file(&name).await };
            session.with_deadline(response).await
        }
    }

    /// Lists names like [`Session::list_names`], with their modes.
    pub fn list_files(
        &self,
        after: Option<&BlobName>,
        max_entries: u32,
    ) -> impl Stream<Item = Result<NamedFile, AskError>> + Send + 'static + use<> {
        let request = ListRequest::with_modes(Some(self.proof), after, max_entries);
        let files = decoded(self.pages(MetaRequest::List(request), max_entries), NamedFile::decode);
        ascending(files, after.cloned(), |file| &file.blob.name)
    }

    fn put(
        &self,
        request: PutRequest,
    ) -> impl Future<Output = Result<NameChange, AskError>> + Send + 'static + use<> {
        let hash = request.hash();
        let change = self.change(MetaRequest::Put(request));
        async move {
            match change.await? {
                change if change.hash == hash => Ok(change),
                _ => Err(AskError::new(FailKind::Protocol, "the response is about another blob")),
            }
        }
    }

    /// Returns the hash, the size and one name of the blob that `key` identifies. Fails with
    /// [`FailKind::NotFound`] if there is no such named blob.
    pub fn get_name(
        &self,
        key: &BlobKey,
    ) -> impl Future<Output = Result<NamedBlob, AskError>> + Send + 'static + use<> {
        let (session, key) = (self.clone(), key.clone());
        async move {
            let request = MetaRequest::Get(GetRequest::new(Some(session.proof), &key));
            let response = async { session.send_request(request).await?.blob(&key).await };
            session.with_deadline(response).await
        }
    }

    /// Lists at most `max_entries` names that sort after `after`, in byte order. Names added or
    /// removed during the listing may or may not appear.
    ///
    /// The stream ends after the last name or the first error. Names before an error are valid, and
    /// a new request can resume after them. The client's timeout applies to each page. Names out of
    /// order or beyond `max_entries` are an error.
    pub fn list_names(
        &self,
        after: Option<&BlobName>,
        max_entries: u32,
    ) -> impl Stream<Item = Result<NamedBlob, AskError>> + Send + 'static + use<> {
        let request = ListRequest::new(Some(self.proof), after, max_entries);
        listed(self.pages(MetaRequest::List(request), max_entries), after.cloned())
    }

    /// Removes `name`, or fails with [`FailKind::NotFound`]. A blob that loses its last name is
    /// garbage-collected later.
    pub fn delete_name(
        &self,
        name: &BlobName,
    ) -> impl Future<Output = Result<NameChange, AskError>> + Send + 'static + use<> {
        self.change(MetaRequest::Delete(DeleteRequest::new(Some(self.proof), name)))
    }

    /// Renames `from` to `to` atomically. Changes nothing if they are equal. Fails with
    /// [`FailKind::NotFound`] or [`FailKind::NameTaken`].
    pub fn rename_name(
        &self,
        from: &BlobName,
        to: &BlobName,
        if_taken: IfTaken,
    ) -> impl Future<Output = Result<NameChange, AskError>> + Send + 'static + use<> {
        let request = RenameRequest::new(Some(self.proof), from, to, if_taken);
        self.change(MetaRequest::Rename(request))
    }

    /// Adds `to` as another name for the blob of `from`, without copying data. Fails with
    /// [`FailKind::NotFound`], [`FailKind::NameTaken`] or [`FailKind::Full`].
    pub fn copy_name(
        &self,
        from: &BlobName,
        to: &BlobName,
        if_taken: IfTaken,
    ) -> impl Future<Output = Result<NameChange, AskError>> + Send + 'static + use<> {
        let request = CopyRequest::new(Some(self.proof), from, to, if_taken);
        self.change(MetaRequest::Copy(request))
    }

    /// Searches for at most `max_entries` names that contain `query`, sorted by [`id_proto::Match`]
    /// and then in byte order. The stream ends like that of [`Session::list_names`].
    pub fn find_names(
        &self,
        query: &BlobName,
        max_entries: u32,
    ) -> impl Stream<Item = Result<NamedBlob, AskError>> + Send + 'static + use<> {
        let request = FindRequest::new(Some(self.proof), query, max_entries);
        decoded(self.pages(MetaRequest::Find(request), max_entries), NamedBlob::decode)
    }

    fn change(
        &self,
        request: MetaRequest,
    ) -> impl Future<Output = Result<NameChange, AskError>> + Send + 'static + use<> {
        let session = self.clone();
        async move {
            let response = async { session.send_request(request).await?.change().await };
            session.with_deadline(response).await
        }
    }

    fn pages(
        &self,
        request: MetaRequest,
        max_entries: u32,
    ) -> impl Stream<Item = Result<BlobsPage, AskError>> + Send + 'static + use<> {
        let session = self.clone();
        let pages = async move {
            let response = session.with_deadline(session.send_request(request)).await?;
            let pages = Pages::new(response, max_entries);
            Ok(stream::try_unfold((session, pages), next_page))
        };
        futures::TryFutureExt::try_flatten_stream(pages)
    }
}

type PageState = (Session, Pages<super::session::Recv, BlobsPage>);

async fn next_page(
    (session, mut pages): PageState,
) -> Result<Option<(BlobsPage, PageState)>, AskError> {
    let page = session.with_deadline(pages.next()).await?;
    Ok(page.map(|page| (page, (session, pages))))
}

/// Returns the names in `pages`, and checks that they ascend strictly from `after`.
pub(crate) fn listed(
    pages: impl Stream<Item = Result<BlobsPage, AskError>>,
    after: Option<BlobName>,
) -> impl Stream<Item = Result<NamedBlob, AskError>> {
    ascending(decoded(pages, NamedBlob::decode), after, |blob| &blob.name)
}

/// Checks that the names of `items` ascend strictly from `after`.
fn ascending<T>(
    items: impl Stream<Item = Result<T, AskError>>,
    after: Option<BlobName>,
    name: fn(&T) -> &BlobName,
) -> impl Stream<Item = Result<T, AskError>> {
    let in_order = move |last: &mut Option<BlobName>, item: Result<T, AskError>| {
        let item = item.and_then(|item| match last {
            Some(last) if *last >= *name(&item) => {
                Err(AskError::new(FailKind::Protocol, "the peer's names are out of order"))
            }
            _ => Ok(item),
        });
        if let Ok(item) = &item {
            *last = Some(name(item).clone());
        }
        future::ready(Some(item))
    };
    until_error(items.scan(after, in_order))
}

type Decode<T> = fn(&[u8]) -> Result<T, DecodeError>;

/// Decodes the items of `pages`, skipping unknown versions.
fn decoded<T>(
    pages: impl Stream<Item = Result<BlobsPage, AskError>>,
    decode: Decode<T>,
) -> impl Stream<Item = Result<T, AskError>> {
    until_error(pages.map_ok(move |page| stream::iter(read(&page, decode))).try_flatten())
}

fn read<T>(page: &BlobsPage, decode: Decode<T>) -> Vec<Result<T, AskError>> {
    let items = page.items().map(|item| item.and_then(decode));
    let known = items.filter(|item| !matches!(item, Err(DecodeError::UnknownVersion { .. })));
    known.map(|item| item.map_err(AskError::from)).collect()
}

/// Ends the stream after its first error.
fn until_error<T>(
    items: impl Stream<Item = Result<T, AskError>>,
) -> impl Stream<Item = Result<T, AskError>> {
    let until = |is_over: &mut bool, item: Result<T, AskError>| {
        let item = (!*is_over).then_some(item);
        *is_over |= matches!(item, Some(Err(_)));
        future::ready(item)
    };
    items.scan(false, until)
}
