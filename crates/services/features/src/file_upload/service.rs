//! The upload service at `upload.<host>`, listed in the host's disco#items (XEP-0363, "Discovering Support").
//!
//! The separate domain exists because go-sendxmpp looks for an upload service only in disco#items. Every cluster node
//! answers for these domains itself.

use std::fmt;
use std::sync::{Arc, OnceLock};

use rookery_delivery::{
    DomainService, FlowControlPermit, RejectedStanza, RoutedPayload, RoutedStanzas, ServiceStanza,
    ServiceStanzaSink, UnreachableReason,
};
use rookery_extension::{IqMethod, IqRequest, VirtualHosts};
use rookery_files::UploadManager;
use rookery_lifecycle::{DomainSet, ReloadableSettings, TaskScope};
use rookery_stanza::{Condition, IqType, Stanza, StanzaError, StanzaType, ns};
use rookery_storage::AccountDataStore;
use rookery_xml::Element;

use super::{
    FEATURES, IDENTITY, NAMESPACE, UploadSlotIqRequest, form, slot, uploading_component, version,
};
use crate::disco::info;

/// The upload service. Cheap to clone.
#[derive(Clone)]
pub struct UploadService {
    domains: DomainSet,
    context: Arc<OnceLock<Arc<UploadServiceContext>>>,
}

/// The dependencies of the upload service, which are available once the node is running.
pub struct UploadServiceContext {
    /// The file store.
    pub files: UploadManager,
    /// The store of accounts.
    pub store: Arc<dyn AccountDataStore>,
    /// The hosts whose users may upload.
    pub hosts: ReloadableSettings<VirtualHosts>,
    /// Routes the upload service's replies back to the requesting accounts.
    pub inlet: Arc<dyn ServiceStanzaSink>,
    /// The task scope that runs the upload slot requests and limits their number.
    pub scope: TaskScope,
}

// === impl UploadService ===

impl UploadService {
    /// Creates the upload service for these normalised domains. It refuses stanzas until [`open`](Self::open).
    pub fn new(domains: DomainSet) -> Self {
        Self {
            domains,
            context: Arc::default(),
        }
    }

    /// Starts answering requests.
    pub fn open(&self, context: UploadServiceContext) {
        if self.context.set(Arc::new(context)).is_err() {
            tracing::error!("bug: the upload service was started twice; ignoring the second start");
        }
    }
}

impl DomainService for UploadService {
    fn domains(&self) -> Vec<String> {
        self.domains.to_vec()
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let Some(context) = self.context.get() else {
            let why = UnreachableReason::NotConnected;
            return Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }));
        };
        let ServiceStanza { stanza, permit, .. } = outward;
        context.inlet.written(stanza.kind);
        if !stanza.is_request() {
            return Ok(());
        }
        let overloaded = stanza.error_reply(&Condition::ResourceConstraint.into());
        let task = Arc::clone(context).reply(stanza, permit);
        if context.scope.spawn("upload request", task).is_err() {
            // The service is too busy to spawn a task for this request. Reply with
            // `resource-constraint` without waiting; the reply is dropped if the requester's
            // account actor is overloaded too.
            drop(
                context
                    .inlet
                    .submit_with_backpressure(routed(overloaded, None)),
            );
        }
        Ok(())
    }
}

impl fmt::Debug for UploadService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.domains.to_vec()).finish()
    }
}

// === impl UploadServiceContext ===

impl UploadServiceContext {
    async fn reply(self: Arc<Self>, request: Stanza, permit: Option<FlowControlPermit>) {
        let reply = match self.answer(&request).await {
            Ok(payload) => Some(request.result_reply(payload)),
            Err(error) => request.error_reply(&error),
        };
        if let Some(passed) = self.inlet.submit_with_backpressure(routed(reply, permit)) {
            passed.await;
        }
    }

    async fn answer(&self, request: &Stanza) -> Result<Option<Element>, StanzaError> {
        let to_domain = request.to.as_ref().is_some_and(|to| to.local().is_none());
        let from = request.from.as_ref().filter(|_| to_domain);
        let from = from.ok_or(Condition::ServiceUnavailable)?;
        let payload = |name, namespace| request.child(name, namespace).ok().flatten();
        let is_get = request.kind == StanzaType::Iq(IqType::Get);
        if let Some(payload) = payload("request", NAMESPACE) {
            let method = if is_get { IqMethod::Get } else { IqMethod::Set };
            let UploadSlotIqRequest(wish) = UploadSlotIqRequest::parse(method, &payload)?;
            let hosts = self.hosts.snapshot();
            let component = || {
                let host = hosts.get(request.to.as_ref()?.domain().split_once('.')?.1)?;
                Some((host, uploading_component(from, host)?))
            };
            let account = hosts.get(from.domain()).map(|host| (host, from.bare()));
            let (host, owner) = account.or_else(component).ok_or(Condition::Forbidden)?;
            let url = &host.uploads.as_ref().ok_or(Condition::Forbidden)?.url;
            let version = version::stamped(&payload);
            return slot(&self.files, &*self.store, &owner, version, url, wish).await;
        }
        let query = payload("query", ns::DISCO_INFO).or_else(|| payload("query", ns::DISCO_ITEMS));
        match query.filter(|_| is_get) {
            Some(query) if query.attribute("node").is_some_and(|it| !it.is_empty()) => {
                Err(Condition::ItemNotFound.into())
            }
            Some(query) if query.namespace() == ns::DISCO_INFO => Ok(Some(self.info())),
            Some(_) => Ok(Some(Element::new("query", ns::DISCO_ITEMS))),
            None if is_get && payload("ping", ns::PING).is_some() => Ok(None),
            None => Err(Condition::ServiceUnavailable.into()),
        }
    }

    fn info(&self) -> Element {
        let basic = &[ns::DISCO_INFO, ns::DISCO_ITEMS, ns::PING];
        let mut info = info::of([IDENTITY].iter(), FEATURES.iter().chain(basic));
        // Advertise the file size limit. All hosts have the same limit, so take the disco form of
        // the first host that has one.
        if let Some(form) = self.hosts.get().iter().find_map(|host| form(host)) {
            info.push(form.to_element());
        }
        info
    }
}

impl fmt::Debug for UploadServiceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UploadServiceContext")
            .finish_non_exhaustive()
    }
}

fn routed(reply: Option<Stanza>, permit: Option<FlowControlPermit>) -> Vec<RoutedStanzas> {
    let routed = reply.map(|reply| RoutedStanzas {
        content: RoutedPayload::One(reply, None),
        permit,
    });
    routed.into_iter().collect()
}
