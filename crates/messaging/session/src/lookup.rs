//! XEP-0198 §5: finds the session to resume, on any node.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_delivery::SessionMoveError;
use rookery_stanza::{Condition, StreamCondition, StreamError};
use tokio::time::timeout;

use crate::actor::SessionActor;
use crate::context::SessionContext;
use crate::link::ResumeRefusal;
use crate::stream_management::{
    ResumeRequester, ResumeResult, ResumedSessionOrigin, ResumptionId, SmFailure,
};

/// How long a resuming client waits for its session to arrive on this node, once another node has sent it.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The location of a session that a client wants to resume.
pub enum SessionLocation {
    /// The session is on this node.
    Here(Addr<SessionActor>),
    /// The session may be on another node. The future fetches it, or yields the error for the client.
    Elsewhere(BoxFuture<'static, Result<Addr<SessionActor>, ResumeRefusal>>),
}

// === impl SessionContext ===

impl SessionContext {
    /// Finds the session whose stream a client wants to resume.
    ///
    /// # Errors
    /// Returns the `<failed/>` to send to the client.
    pub fn find(
        &self,
        asker: ResumeRequester<'_>,
        id: &ResumptionId,
    ) -> Result<SessionLocation, SmFailure> {
        if let Some(session) = self.resumable.find(asker, id)? {
            return Ok(SessionLocation::Here(session));
        }
        let metrics = self.stream_management.clone();
        let (Some(session_transfer), Some(account)) = (&self.session_transfer, asker.account)
        else {
            metrics.resumed(ResumedSessionOrigin::SameNode, ResumeResult::NotFound);
            return Err(SmFailure::new(Condition::ItemNotFound));
        };
        // Start waiting for the session before requesting it from another node, so that its arrival is not missed.
        let mut expected = self.resumable.expect(id);
        if let Some(session) = self.resumable.find(asker, id)? {
            return Ok(SessionLocation::Here(session));
        }
        let (session_transfer, account, id) =
            (Arc::clone(session_transfer), account.clone(), id.clone());
        let coming = async move {
            let fetched = tokio::select! {
                biased;
                // The session may arrive before the fetch completes, because a node that is
                // stopping sends its sessions without being asked.
                Some(session) = expected.session() => Ok(session),
                fetched = session_transfer.fetch(&account, id.as_str()) => match fetched {
                    Ok(()) => {
                        let session = timeout(ARRIVAL_TIMEOUT, expected.session()).await;
                        session.ok().flatten().ok_or(SessionMoveError::NotMoved)
                    }
                    Err(error) => Err(error),
                }
            };
            fetched.map_err(|error| {
                tracing::debug!(%account, %error, "cannot fetch the session from another node");
                let (origin, how, handled) = match error {
                    // No node has the session.
                    SessionMoveError::Unknown => {
                        (ResumedSessionOrigin::SameNode, ResumeResult::NotFound, None)
                    }
                    SessionMoveError::Expired(handled) => (
                        ResumedSessionOrigin::OtherNode,
                        ResumeResult::Expired,
                        Some(handled),
                    ),
                    SessionMoveError::NotMoved => (
                        ResumedSessionOrigin::OtherNode,
                        ResumeResult::HandoverFailed,
                        None,
                    ),
                };
                metrics.resumed(origin, how);
                if error == SessionMoveError::NotMoved {
                    // The session still exists on another node, so send a stream error that makes
                    // the client retry. After `<failed/>`, the client would start a new session and
                    // resend stanzas that the old one is still processing.
                    let error = StreamError::new(StreamCondition::ResourceConstraint);
                    let error = error.with_text("your session is busy; resume it in a moment");
                    return ResumeRefusal::Error(Box::new(error));
                }
                ResumeRefusal::Failed(SmFailure {
                    handled,
                    ..SmFailure::new(Condition::ItemNotFound)
                })
            })
        };
        Ok(SessionLocation::Elsewhere(coming.boxed()))
    }
}
