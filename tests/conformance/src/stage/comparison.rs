//! Plays a scene on another server. A mismatch is recorded and the scene goes on, so that one run shows all differences.

use rookery_xml::Element;

use super::{Stage, find};
use crate::actor::{Heard, written};
use crate::mishap::{Failure, Mishap};
use crate::scene::{Action, Scene};
use crate::{expectation, speech};

/// A stanza that a scene expects and the server did not send.
#[derive(Debug)]
pub struct Difference {
    /// The line of the script.
    pub line: usize,
    /// The stanza's id, or else its name and the id of the last stanza that had one.
    pub key: String,
    /// What was expected, and what came instead.
    pub details: String,
}

// === impl Stage ===

impl Stage<'_> {
    /// Plays all steps. The order of stanzas does not count, nor do stanzas that the scene does not mention.
    ///
    /// # Errors
    /// A step other than receiving fails.
    pub async fn compare(&mut self, scene: &Scene) -> Result<Vec<Difference>, Failure> {
        let (mut differences, mut last_id) = (Vec::new(), "start".to_owned());
        for step in &scene.steps {
            let failed = |mishap| Failure {
                line: step.line,
                actor: step.actor.clone(),
                mishap,
            };
            let Action::Receive(_, text) = &step.action else {
                self.step(step).await.map_err(failed)?;
                continue;
            };
            let (expected, mut heard) = self.settle(&step.actor, text).await.map_err(failed)?;
            for element in expected {
                let id = element.attribute("id").map(str::to_owned);
                let key =
                    (id.clone()).unwrap_or_else(|| format!("{} after {last_id}", element.name()));
                last_id = id.unwrap_or(last_id);
                if let Err(details) = self.take(&element, &mut heard) {
                    let line = step.line;
                    differences.push(Difference { line, key, details });
                }
            }
        }
        Ok(differences)
    }

    /// What an actor expects, and all that it has received.
    async fn settle(
        &mut self,
        name: &str,
        text: &str,
    ) -> Result<(Vec<Element>, Vec<Heard>), Mishap> {
        let expected = speech::expected(text, &self.names).map_err(Mishap::Script)?;
        let expected =
            expectation::parse(&expected).map_err(|error| Mishap::Script(error.to_string()))?;
        self.everybody_asks().await?;
        Ok((expected, self.actor(name)?.unread().into()))
    }

    fn take(&mut self, expected: &Element, heard: &mut Vec<Heard>) -> Result<(), String> {
        let candidates = std::slice::from_ref(expected);
        let matches = |it: &Heard| find(candidates, it, false, &mut self.variables).is_ok();
        let Some(at) = heard.iter().position(matches) else {
            let heard: Vec<_> = heard.iter().map(Heard::text).collect();
            let (expected, heard) = (written(expected), heard.join("\n            "));
            return Err(format!("  expected: {expected}\n  received: {heard}"));
        };
        heard.remove(at);
        Ok(())
    }
}
