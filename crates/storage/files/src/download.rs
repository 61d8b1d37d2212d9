//! Streams a stored file at the pace of its reader.

use std::io::SeekFrom;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{Error, GetOptions, GetRange, GetResultPayload, ObjectStore};
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio_util::io::ReaderStream;

use crate::file_store::{OpenedFile, store_error, with_timeout};

/// Size of one read from a file on disk.
pub(crate) const READ_BYTES: usize = 256 << 10;

type DownloadBody = BoxStream<'static, Result<Bytes, Error>>;

/// A download from storage that resumes after an error, provided that the failed request delivered some data.
///
/// S3 services close connections that a slow reader leaves idle. The `object_store` crate retries by itself only during
/// the first part of a download.
struct ResumableDownload {
    store: Arc<dyn ObjectStore>,
    path: Path,
    remaining: Range<u64>,
    body: DownloadBody,
    has_progressed: bool,
}

pub(crate) async fn open(
    store: &Arc<dyn ObjectStore>,
    path: &Path,
    range: Option<GetRange>,
) -> Result<OpenedFile, Error> {
    let mut found = request(&**store, path, range).await?;
    let download = ResumableDownload {
        store: Arc::clone(store),
        path: path.clone(),
        remaining: found.range.clone(),
        body: found.bytes,
        has_progressed: false,
    };
    found.bytes = stream::try_unfold(download, ResumableDownload::next).boxed();
    Ok(found)
}

async fn request(
    store: &dyn ObjectStore,
    path: &Path,
    range: Option<GetRange>,
) -> Result<OpenedFile, Error> {
    let options = GetOptions {
        range,
        ..GetOptions::default()
    };
    let found = with_timeout(store.get_opts(path, options)).await?;
    let bytes = match found.payload {
        GetResultPayload::File(file, _) => read(file, &found.range).await?,
        GetResultPayload::Stream(bytes) => bytes,
    };
    Ok(OpenedFile {
        size: found.meta.size,
        range: found.range,
        modified: found.meta.last_modified.into(),
        bytes,
    })
}

async fn read(file: std::fs::File, range: &Range<u64>) -> Result<DownloadBody, Error> {
    let mut file = tokio::fs::File::from_std(file);
    let start = file.seek(SeekFrom::Start(range.start)).await;
    start.map_err(store_error)?;
    let part = ReaderStream::with_capacity(file.take(range.end - range.start), READ_BYTES);
    Ok(part.map_err(store_error).boxed())
}

// === impl ResumableDownload ===

impl ResumableDownload {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, Error> {
        while !self.remaining.is_empty() {
            match self.body.try_next().await {
                Ok(Some(bytes)) => {
                    self.remaining.start += bytes.len() as u64;
                    self.has_progressed |= !bytes.is_empty();
                    return Ok(Some((bytes, self)));
                }
                Ok(None) => break,
                Err(error) => {
                    let resumed = self.resume(error).await;
                    resumed.inspect_err(|error| tracing::warn!(%error, "download aborted: cannot read the rest of the file from storage"))?;
                }
            }
        }
        Ok(None)
    }

    /// Resumes an interrupted download by requesting the rest of the file from storage. This is
    /// safe because stored files never change.
    async fn resume(&mut self, cause: Error) -> Result<(), Error> {
        if !std::mem::take(&mut self.has_progressed) {
            return Err(cause);
        }
        let range = GetRange::Bounded(self.remaining.clone());
        self.body = request(&*self.store, &self.path, Some(range)).await?.bytes;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;

    /// Test helper: downloads bytes 2 to 7 of a file. The first response delivers only `received`,
    /// and then fails with a connection reset.
    async fn interrupted_after(received: &'static str) -> Result<Vec<Bytes>, Error> {
        let (store, path) = (InMemory::new(), Path::from("file"));
        store.put(&path, "0123456789".into()).await?;
        let reset = store_error(io::ErrorKind::ConnectionReset.into());
        let download = ResumableDownload {
            store: Arc::new(store),
            path,
            remaining: 2..8,
            body: stream::iter([Ok(received.into()), Err(reset)]).boxed(),
            has_progressed: false,
        };
        stream::try_unfold(download, ResumableDownload::next)
            .try_collect()
            .await
    }

    #[tokio::test]
    async fn a_download_resumes_where_it_broke_off_if_it_made_progress() {
        assert_eq!(interrupted_after("23").await.unwrap().concat(), b"234567");
        assert!(interrupted_after("").await.is_err());
    }
}
