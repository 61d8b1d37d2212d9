//! Runs a scene against another server. Mismatches are recorded instead of failing, so one run shows all differences.

use rookery_xml::Element;

use super::{SceneRunner, find};
use crate::actor::{ActorEvent, to_xml};
use crate::error::{SceneFailure, StepError};
use crate::scene::{Action, Scene};
use crate::{expectation, template};

/// A stanza that a scene expects and the server did not send.
#[derive(Debug)]
pub struct MissingStanza {
    /// The line of the script.
    pub line: usize,
    /// Identifies the missing stanza by its id. A stanza without one is named like `message after ID`, after the last
    /// stanza that had an id.
    pub key: String,
    /// The expected stanza and the stanzas received instead.
    pub details: String,
}

// === impl SceneRunner ===

impl SceneRunner<'_> {
    /// Runs all steps, ignoring stanza order and stanzas that the scene does not mention.
    ///
    /// # Errors
    /// A step other than receiving fails.
    pub async fn compare(&mut self, scene: &Scene) -> Result<Vec<MissingStanza>, SceneFailure> {
        let (mut differences, mut last_id) = (Vec::new(), "start".to_owned());
        for step in &scene.steps {
            let failed = |cause| SceneFailure {
                line: step.line,
                actor: step.actor.clone(),
                cause,
            };
            let Action::Receive(_, text) = &step.action else {
                self.step(step).await.map_err(failed)?;
                continue;
            };
            let (expected, mut events) = self.settle(&step.actor, text).await.map_err(failed)?;
            for element in expected {
                let id = element.attribute("id").map(str::to_owned);
                let key =
                    (id.clone()).unwrap_or_else(|| format!("{} after {last_id}", element.name()));
                last_id = id.unwrap_or(last_id);
                if let Err(details) = self.take(&element, &mut events) {
                    let line = step.line;
                    differences.push(MissingStanza { line, key, details });
                }
            }
        }
        Ok(differences)
    }

    /// Waits for stanzas in flight, and returns an actor's expected elements and unread events.
    async fn settle(
        &mut self,
        name: &str,
        text: &str,
    ) -> Result<(Vec<Element>, Vec<ActorEvent>), StepError> {
        let expected = template::expected(text, &self.names).map_err(StepError::Script)?;
        let expected =
            expectation::parse(&expected).map_err(|error| StepError::Script(error.to_string()))?;
        self.barrier().await?;
        Ok((expected, self.actor(name)?.unread().into()))
    }

    fn take(&mut self, expected: &Element, events: &mut Vec<ActorEvent>) -> Result<(), String> {
        let candidates = std::slice::from_ref(expected);
        let matches = |it: &ActorEvent| find(candidates, it, false, &mut self.variables).is_ok();
        let Some(at) = events.iter().position(matches) else {
            let events: Vec<_> = events.iter().map(ActorEvent::text).collect();
            let (expected, events) = (to_xml(expected), events.join("\n            "));
            return Err(format!("  expected: {expected}\n  received: {events}"));
        };
        events.remove(at);
        Ok(())
    }
}
