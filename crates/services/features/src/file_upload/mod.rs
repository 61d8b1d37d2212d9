//! XEP-0363: HTTP File Upload.
//!
//! Both the host and its [`UploadService`] issue upload slots. `rookery-files` stores the files and the HTTP
//! listener transfers them.

mod service;
mod version;

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::try_join;
use rookery_extension::{
    DiscoIdentity, Feature, FeatureRegistry, FeatureSpec, IqAnswer, IqContext, IqHandler,
    IqHandlerScope, IqMethod, IqRequest, SupportStatus, SupportedStandard, VirtualHost,
};
use rookery_files::{UploadManager, UploadSlotError, UploadSlotRequest, UploadSlotUrls};
use rookery_lifecycle::DomainSet;
use rookery_stanza::payload::data_form::{DataForm, FormField, FormType};
use rookery_stanza::{BareJid, Condition, Jid, StanzaError, StanzaErrorType, date};
use rookery_storage::records::to_stanza_error;
use rookery_storage::{AccountAccess, AccountDataStore, StoredEntityKind};
use rookery_xml::Element;

pub use self::service::{UploadService, UploadServiceContext};
use crate::FeatureDependencies;

/// The XEP-0363 namespace, which is also the disco feature.
const NAMESPACE: &str = "urn:xmpp:http:upload:0";

/// The namespace of upload purposes ("Upload purpose").
const PURPOSE: &str = "urn:xmpp:http:upload:purpose:0";

/// Maximum length of a content type, in bytes.
const MAX_CONTENT_TYPE_BYTES: usize = 127;

const IDENTITY: DiscoIdentity = DiscoIdentity {
    category: "store",
    kind: "file",
    name: "HTTP File Upload",
};

const FEATURES: &[&str] = &[
    NAMESPACE,
    "urn:xmpp:http:upload:purpose:0#message",
    "urn:xmpp:http:upload:purpose:0#ephemeral",
];

/// Issues upload slots.
pub(crate) struct FileUploadFeature {
    /// The file store; `None` if uploads are disabled.
    files: Option<UploadManager>,
    store: Arc<dyn AccountDataStore>,
    domains: DomainSet,
}

/// A request for an upload slot ("Requesting a slot").
pub(crate) struct UploadSlotIqRequest(UploadSlotRequest);

// === impl FileUploadFeature ===

impl FileUploadFeature {
    pub(crate) fn new(parts: &FeatureDependencies) -> Self {
        Self {
            files: parts.files.clone(),
            store: parts.store.clone(),
            domains: parts.upload_domains.clone(),
        }
    }
}

impl Feature for FileUploadFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "file_upload",
            source: "crates/services/features/src/file_upload",
            standards: &[SupportedStandard {
                document: "XEP-0363",
                title: "HTTP File Upload",
                version: "1.2.0",
                status: SupportStatus::Complete,
                note: "Requires a publicly reachable HTTP listener. Supports the `message` and `ephemeral` purposes.",
            }],
            conditional_host_identities: |host| match host.uploads {
                Some(_) => &[IDENTITY],
                None => &[],
            },
            conditional_host_features: |host| match host.uploads {
                Some(_) => FEATURES,
                None => &[],
            },
            host_forms: &[form],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.filter(version::VersionStamp(self.domains.clone()));
        registry.iq(*self);
    }
}

/// Builds the form with the maximum file size ("Discovering Support").
fn form(host: &VirtualHost) -> Option<DataForm> {
    let uploads = host.uploads.as_ref()?;
    let largest = FormField::new("max-file-size").with_value(uploads.max_file_bytes.to_string());
    Some(DataForm::of_kind(FormType::Result, NAMESPACE).with_field(largest))
}

impl IqHandler for FileUploadFeature {
    type Request = UploadSlotIqRequest;
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: true,
        account: None,
    };

    fn handle(
        &self,
        UploadSlotIqRequest(wish): UploadSlotIqRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        let (Some(files), Some(uploads)) = (self.files.clone(), &context.host.uploads) else {
            return IqAnswer::Now(Err(Condition::ServiceUnavailable.into()));
        };
        let (url, store) = (uploads.url.clone(), self.store.clone());
        let owner = uploading_component(context.from, context.host)
            .unwrap_or_else(|| context.account.jid.clone());
        let version = owner.local().map(|_| context.account.access.version(None));
        IqAnswer::Later(
            async move { slot(&files, &*store, &owner, version, &url, wish).await }.boxed(),
        )
    }
}

/// The JID of the sender's component, if `host` lets that upload in its own name.
fn uploading_component(from: &Jid, host: &VirtualHost) -> Option<BareJid> {
    host.domain_privileges(from.domain())
        .filter(|it| it.uploads)?;
    BareJid::parse(from.domain()).ok()
}

/// Answers an upload slot request. The slot's URLs start with `url`.
async fn slot(
    files: &UploadManager,
    store: &dyn AccountDataStore,
    account: &BareJid,
    session_version: Option<u64>,
    url: &str,
    mut wish: UploadSlotRequest,
) -> Result<Option<Element>, StanzaError> {
    let stored = try_join(
        store.credentials(account),
        AccountAccess::read(store, account),
    );
    let (credentials, access) = stored.await.map_err(|error| to_stanza_error(&error))?;
    if files.is_component(account) {
        // A backup has the files of stored entities only.
        let created = store
            .create_entities(vec![(account.clone(), StoredEntityKind::Host)])
            .await;
        created.map_err(|error| to_stanza_error(&error))?;
    } else if credentials.is_none() {
        // Refuse anonymous users: they get a new JID at each login, so they could evade the upload
        // quota.
        let error = StanzaError::new(Condition::Forbidden);
        return Err(error.with_text("only registered accounts can upload files"));
    }
    wish.credential_version = version::for_slot(&access, session_version)?;
    let slot = files.slot(account, url, wish).await;
    slot.map(|slot| Some(element(&slot))).map_err(slot_error)
}

fn element(slot: &UploadSlotUrls) -> Element {
    let url = |name: &'static str, url: &str| {
        Element::new(name, NAMESPACE).with_attribute("url", url.to_owned())
    };
    Element::new("slot", NAMESPACE)
        .with_child(url("put", &slot.put))
        .with_child(url("get", &slot.get))
}

/// Maps a refused upload to a stanza error ("Error conditions").
fn slot_error(refusal: UploadSlotError) -> StanzaError {
    match refusal {
        UploadSlotError::TooLarge(most) => {
            let most = most.to_string();
            let largest = Element::new("max-file-size", NAMESPACE).with_text(&most);
            StanzaError::new(Condition::NotAcceptable)
                .with_text(format!("the file size limit is {most} bytes"))
                .with_application(Element::new("file-too-large", NAMESPACE).with_child(largest))
        }
        UploadSlotError::StorageQuotaExceeded => StanzaError::new(Condition::ResourceConstraint)
            .with_type(StanzaErrorType::Wait)
            .with_text("your file storage quota, or that of your domain, is full"),
        UploadSlotError::DailyQuotaExceeded(time) => {
            let stamp = i64::try_from(time.saturating_mul(1000)).unwrap_or(i64::MAX);
            let retry = Element::new("retry", NAMESPACE);
            StanzaError::new(Condition::ResourceConstraint)
                .with_type(StanzaErrorType::Wait)
                .with_text("you have reached your daily upload limit")
                .with_application(retry.with_attribute("stamp", date::format(stamp)))
        }
        UploadSlotError::Unavailable => StanzaError::new(Condition::ResourceConstraint),
    }
}

// === impl UploadSlotIqRequest ===

impl IqRequest for UploadSlotIqRequest {
    const NAME: &'static str = "request";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        let bad = |text: &'static str| StanzaError::new(Condition::BadRequest).with_text(text);
        let name = payload
            .attribute("filename")
            .filter(|name| !name.is_empty());
        let size = payload.attribute("size").and_then(|size| size.parse().ok());
        let size = size.filter(|size| *size > 0);
        let content_type = payload.attribute("content-type").map(str::to_owned);
        if content_type
            .as_ref()
            .is_some_and(|it| it.len() > MAX_CONTENT_TYPE_BYTES)
        {
            return Err(bad("the content type is too long"));
        }
        let expires = match payload.child("ephemeral", PURPOSE) {
            None => None,
            Some(ephemeral) => {
                let before = ephemeral.attribute("expire-before").and_then(date::parse);
                let before = before.and_then(|it| u64::try_from(it / 1000).ok());
                Some(before.ok_or_else(|| bad("expire-before is not a valid timestamp"))?)
            }
        };
        Ok(Self(UploadSlotRequest {
            credential_version: 0,
            name: name
                .ok_or_else(|| bad("the upload request has no file name"))?
                .to_owned(),
            size: size.ok_or_else(|| bad("the upload request has no valid file size"))?,
            content_type,
            expires,
        }))
    }
}
