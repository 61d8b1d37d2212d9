//! Lists and deletes uploaded files (XEP-0363), and accepts their loss.

use rookery_files::UploadManager;

use super::prelude::*;
use crate::error::ErrorCode;

/// List an account's uploaded files, in the order of their tokens.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListFiles {
    /// The account's JID, or a component's domain.
    jid: BareAddress,
    /// Start after this token.
    after: Option<String>,
    /// The maximum number of files.
    #[serde(default)]
    limit: PageLimit,
}

/// A page of files.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct FilePage {
    files: Vec<File>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct File {
    /// The file's token. Anyone can download the file from `/upload/TOKEN/ANY_NAME` on the HTTP listener.
    file: String,
    bytes: u64,
    uploaded: Timestamp,
    expires: Option<Timestamp>,
}

impl From<rookery_files::UploadedFile> for File {
    fn from(file: rookery_files::UploadedFile) -> Self {
        let time = |seconds: u64| Timestamp(seconds.saturating_mul(1000));
        Self {
            file: file.token,
            bytes: file.bytes,
            uploaded: time(file.uploaded),
            expires: file.expires.map(time),
        }
    }
}

impl Operation for ListFiles {
    type Answer = FilePage;
    const SPEC: OperationSpec = OperationSpec::read("list_files", "files", SUPPORT)
        .host_field("jid")
        .command("file", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<FilePage> {
        let (owner, uploads) = (&self.jid.0, uploads(cx)?);
        let mut files = uploads.files_of(owner).await?;
        // A component keeps its files when it loses the permission to upload.
        let is_component =
            uploads.is_component(owner) || (owner.local().is_none() && !files.is_empty());
        if !is_component {
            cx.check_account(owner).await?;
        }
        files.retain(|it| self.after.as_ref().is_none_or(|after| it.token > *after));
        files.sort_by(|one, other| one.token.cmp(&other.token));
        let next = cut_page(&mut files, self.limit.count(), |it| it.token.clone());
        let files = files.into_iter().map(File::from);
        Ok(FilePage {
            files: files.collect(),
            next,
        })
    }
}

/// Delete an uploaded file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteFile {
    /// The file's URL or token.
    file: String,
    /// The account or component that uploaded the file. A token for one host must name it.
    jid: Option<BareAddress>,
}

impl Operation for DeleteFile {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("delete_file", "done", SUPPORT)
        .host_field("jid")
        .command("file", "delete")
        .message("the file is deleted");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let owner = self.jid.map(|it| it.0);
        if owner
            .as_ref()
            .is_some_and(|it| it.local().is_none() && cx.is_host(it.domain()))
        {
            return Err(AdminError::invalid(
                "jid",
                "must be the account or component that uploaded the file",
            ));
        }
        let path = self
            .file
            .rsplit_once("/upload/")
            .map_or(&*self.file, |(_, path)| path);
        let token = path.split('/').next().unwrap_or_default();
        let files = uploads(cx)?;
        let imported = files
            .search_old_url(&*cx.data.store, &cx.hosts.to_vec(), &self.file)
            .await?;
        let token = imported.as_deref().unwrap_or(token);
        let deleted = files.delete_file(token, owner.as_ref()).await?;
        deleted
            .then_some(Done {})
            .ok_or_else(|| ErrorCode::NotFound.refuse("there is no such file"))
    }
}

/// Continue without the files that the upload directory or bucket has lost.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(
    clippy::empty_structs_with_brackets,
    reason = "serde reads a JSON object only into braces"
)]
pub(super) struct AcceptFileLoss {}

impl Operation for AcceptFileLoss {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("accept_file_loss", "done", &[])
        .command("file", "accept-loss")
        .message("uploads work again, without the lost files");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        uploads(cx)?.mark().await?;
        Ok(Done {})
    }
}

fn uploads<'a>(cx: &'a OperationContext<'_>) -> AdminResult<&'a UploadManager> {
    cx.files
        .as_ref()
        .ok_or_else(|| ErrorCode::NotEnabled.refuse("uploads are off: see [uploads]"))
}
