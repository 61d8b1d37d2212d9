//! XEP-0363: HTTP File Upload.
//!
//! Both the host and its [`UploadService`] issue upload slots. `rookery-files` stores the files and the HTTP
//! listener transfers them.

mod service;

use std::sync::Arc;

use futures_util::FutureExt;
use rookery_extension::{
    Answer, Feature, Host, Identity, IqContext, IqHandler, IqMethod, IqRequest, Registry, Scope,
    Spec, Standard, Status,
};
use rookery_files::{Files, SlotError, SlotRequest, SlotUrls};
use rookery_stanza::payload::data_form::{Field, Form, FormType};
use rookery_stanza::{BareJid, Condition, ErrorType, StanzaError, date};
use rookery_storage::Store;
use rookery_storage::records::refusal;
use rookery_xml::Element;

pub use self::service::{UploadContext, UploadService};
use crate::FeatureContext;

/// The XEP-0363 namespace, which is also the disco feature.
const NAMESPACE: &str = "urn:xmpp:http:upload:0";

/// The namespace of upload purposes ("Upload purpose").
const PURPOSE: &str = "urn:xmpp:http:upload:purpose:0";

/// Maximum length of a content type, in bytes.
const MAX_CONTENT_TYPE_BYTES: usize = 127;

const IDENTITY: Identity = Identity {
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
pub(crate) struct FileUpload {
    /// The file store; `None` if uploads are disabled.
    files: Option<Files>,
    store: Arc<dyn Store>,
}

/// A request for an upload slot ("Requesting a slot").
pub(crate) struct SlotIq(SlotRequest);

// === impl FileUpload ===

impl FileUpload {
    pub(crate) fn new(parts: &FeatureContext) -> Self {
        Self {
            files: parts.files.clone(),
            store: parts.store.clone(),
        }
    }
}

impl Feature for FileUpload {
    fn spec(&self) -> Spec {
        Spec {
            name: "file_upload",
            source: "crates/features/src/file_upload",
            standards: &[Standard {
                document: "XEP-0363",
                title: "HTTP File Upload",
                version: "1.2.0",
                status: Status::Complete,
                note: "Requires a publicly reachable HTTP listener. Supports the `message` and `ephemeral` purposes.",
            }],
            switched_host_identities: |host| match host.uploads {
                Some(_) => &[IDENTITY],
                None => &[],
            },
            switched_host_features: |host| match host.uploads {
                Some(_) => FEATURES,
                None => &[],
            },
            host_forms: &[form],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.iq(*self);
    }
}

/// Builds the form with the maximum file size ("Discovering Support").
fn form(host: &Host) -> Option<Form> {
    let uploads = host.uploads.as_ref()?;
    let largest = Field::new("max-file-size").with_value(uploads.max_file_bytes.to_string());
    Some(Form::of_kind(FormType::Result, NAMESPACE).with_field(largest))
}

impl IqHandler for FileUpload {
    type Request = SlotIq;
    const SCOPE: Scope = Scope {
        host: true,
        account: None,
    };

    fn handle(&self, SlotIq(wish): SlotIq, context: IqContext<'_>) -> Answer {
        let (Some(files), Some(uploads)) = (self.files.clone(), &context.host.uploads) else {
            return Answer::Now(Err(Condition::ServiceUnavailable.into()));
        };
        let (url, store, account) = (
            uploads.url.clone(),
            self.store.clone(),
            context.account.jid.clone(),
        );
        Answer::Later(async move { slot(&files, &*store, &account, &url, wish).await }.boxed())
    }
}

/// Answers a slot request with URLs below `url`.
async fn slot(
    files: &Files,
    store: &dyn Store,
    account: &BareJid,
    url: &str,
    wish: SlotRequest,
) -> Result<Option<Element>, StanzaError> {
    let known = store.credentials(account).await;
    if known.map_err(|error| refusal(&error))?.is_none() {
        // An anonymous user gets a new JID at each login, so no quota would apply.
        let error = StanzaError::new(Condition::Forbidden);
        return Err(error.with_text("only registered accounts can upload files"));
    }
    let slot = files.slot(account, url, wish).await;
    slot.map(|slot| Some(element(&slot))).map_err(refused)
}

fn element(slot: &SlotUrls) -> Element {
    let url = |name: &'static str, url: &str| {
        Element::new(name, NAMESPACE).with_attribute("url", url.to_owned())
    };
    Element::new("slot", NAMESPACE)
        .with_child(url("put", &slot.put))
        .with_child(url("get", &slot.get))
}

/// Maps a refused upload to a stanza error ("Error conditions").
fn refused(refusal: SlotError) -> StanzaError {
    match refusal {
        SlotError::TooLarge(most) => {
            let most = most.to_string();
            let largest = Element::new("max-file-size", NAMESPACE).with_text(&most);
            StanzaError::new(Condition::NotAcceptable)
                .with_text(format!("a file may have at most {most} bytes"))
                .with_application(Element::new("file-too-large", NAMESPACE).with_child(largest))
        }
        SlotError::Full => StanzaError::new(Condition::ResourceConstraint)
            .with_type(ErrorType::Wait)
            .with_text("your file storage quota is full"),
        SlotError::Until(time) => {
            let stamp = i64::try_from(time.saturating_mul(1000)).unwrap_or(i64::MAX);
            let retry = Element::new("retry", NAMESPACE);
            StanzaError::new(Condition::ResourceConstraint)
                .with_type(ErrorType::Wait)
                .with_text("you have reached your daily upload limit")
                .with_application(retry.with_attribute("stamp", date::format(stamp)))
        }
        SlotError::Unavailable => StanzaError::new(Condition::ResourceConstraint),
    }
}

// === impl SlotIq ===

impl IqRequest for SlotIq {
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
        Ok(Self(SlotRequest {
            name: name
                .ok_or_else(|| bad("the upload request has no file name"))?
                .to_owned(),
            size: size.ok_or_else(|| bad("the upload request has no valid file size"))?,
            content_type,
            expires,
        }))
    }
}
