//! Conformance scenes: scripted stanza exchanges between clients and the server.
//!
//! A scene is a text file in `scenes/`, named after the section of the standard that it tests. It runs against a
//! real server process ([`SceneSuite`]) with its own accounts, so that scenes can run concurrently.
//! `scenes/README.md` describes the syntax; [`Scene::parse`] parses a scene and [`SceneRunner`] runs it.

mod actor;
mod authorities;
mod error;
mod expectation;
mod runner;
mod scene;
mod script;
mod suite;
mod template;

pub use error::{SceneFailure, StepError};
pub use runner::{Endpoint, MissingStanza, SceneRunner};
pub use scene::{
    Action, ActorInitialState, Certificate, CertificateValidity, MatchMode, Scene, Step,
};
pub use script::ScriptError;
pub use suite::{SceneResult, SceneSuite};
