//! Loads scenes, starts one server for each configuration, runs the scenes and collects the results.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use futures_util::StreamExt as _;
use futures_util::stream;
use rookery_testkit::{Server, ServerOptions};

use crate::authorities::ClientCertificateAuthorities;
use crate::error::SceneFailure;
use crate::runner::{Endpoint, SceneRunner};
use crate::scene::Scene;

/// Maximum number of test servers that run at the same time.
const MAX_SERVERS: usize = 3;
const SCENES_PER_SERVER: usize = 12;
/// How many lines of the server's log a failure shows.
const LOG_LINES: usize = 10;
/// Settings for every server: cheap password hashing, and high limits for many clients from one address.
const ENVIRONMENT: [(&str, &str); 5] = [
    ("ROOKERY_LOG_LEVEL", "warn"),
    ("ROOKERY_AUTH_ITERATIONS", "4096"),
    ("ROOKERY_AUTH_FAILURES_PER_ADDRESS", "10000"),
    ("ROOKERY_LIMITS_UNAUTHENTICATED_PER_ADDRESS", "10000"),
    ("ROOKERY_STREAM_CLOSE_TIMEOUT_SECONDS", "2"),
];

/// A set of scenes to run.
#[derive(Debug, Default)]
pub struct SceneSuite {
    scenes: Vec<Scene>,
}

/// The result of one scene.
#[derive(Debug)]
pub struct SceneResult {
    /// The name of the scene.
    pub scene: String,
    /// The failure report, if the scene failed.
    pub failure: Option<String>,
}

/// The configuration and environment of a server.
type ServerSetup = (String, Vec<(String, String)>);

// === impl SceneSuite ===

impl SceneSuite {
    /// Reads the scenes of a folder whose names contain one of the filters, or all if there are none.
    ///
    /// # Errors
    /// A file cannot be read, or is not a valid script.
    pub fn find(folder: &Path, filters: &[String]) -> io::Result<Self> {
        let mut scenes = Vec::new();
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            let is_scene = path.extension().is_some_and(|ending| ending == "scene");
            let is_wanted = filters.is_empty() || filters.iter().any(|part| name.contains(part));
            if is_scene && is_wanted {
                let text = std::fs::read_to_string(&path)?;
                let scene = Scene::parse(&name, &text)
                    .map_err(|error| io::Error::other(format!("{name}.scene: {error}")))?;
                scenes.push(scene);
            }
        }
        scenes.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self { scenes })
    }

    /// Creates a suite from these scenes.
    pub fn of(scenes: Vec<Scene>) -> Self {
        Self { scenes }
    }

    /// Returns the suite's scenes. Those loaded from a folder are sorted by name.
    pub fn into_scenes(self) -> Vec<Scene> {
        self.scenes
    }

    /// Runs all scenes.
    ///
    /// # Errors
    /// A server does not start.
    pub async fn play(&self) -> io::Result<Vec<SceneResult>> {
        let mut groups: BTreeMap<ServerSetup, Vec<(String, &Scene)>> = BTreeMap::new();
        let are_many = rookery_testkit::nodes() > 1;
        let scenes = self.scenes.iter().enumerate();
        for (number, scene) in scenes.filter(|(_, scene)| !(are_many && scene.one_node)) {
            let setting = (scene.configuration.clone(), scene.environment.clone());
            let suffix = format!("-s{number:03}");
            groups.entry(setting).or_default().push((suffix, scene));
        }
        let plays = groups
            .iter()
            .map(|(setting, scenes)| run_group(setting, scenes));
        let played: Vec<_> = stream::iter(plays)
            .buffer_unordered(MAX_SERVERS)
            .collect()
            .await;
        let mut outcomes = Vec::new();
        for of_group in played {
            outcomes.extend(of_group?);
        }
        outcomes.sort_by(|one, other| one.scene.cmp(&other.scene));
        Ok(outcomes)
    }
}

/// Runs the scenes that share a server.
async fn run_group(
    (extra, variables): &ServerSetup,
    scenes: &[(String, &Scene)],
) -> io::Result<Vec<SceneResult>> {
    let environment = ENVIRONMENT
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .chain(variables.iter().cloned())
        .collect();
    let accounts = scenes
        .iter()
        .flat_map(|(suffix, scene)| {
            let accounts = scene.accounts.iter();
            accounts.map(move |local| format!("{local}{suffix}"))
        })
        .chain(["stagehand".to_owned()])
        .collect();
    let authorities = ClientCertificateAuthorities::if_needed(extra)?;
    let extra = match &authorities {
        Some(authorities) => authorities.configure(extra),
        None => extra.clone(),
    };
    let server = Server::start_any(ServerOptions {
        extra,
        accounts,
        environment,
        ..ServerOptions::default()
    })
    .await?;
    let trust = server.trust(&["xmpp-client"])?;
    let endpoint = Endpoint {
        c2s: server.c2s,
        c2s_tls: server.c2s_tls,
        authority: std::fs::read(server.data().join("tls/ca.pem"))?,
    };
    let plays = stream::iter(scenes).map(|(suffix, scene)| {
        let mut runner = SceneRunner::new(&endpoint, &trust, &scene.accounts, suffix);
        if let Some(authorities) = &authorities {
            runner.set_authorities(authorities);
        }
        run_scene(&server, runner, scene)
    });
    Ok(plays.buffer_unordered(SCENES_PER_SERVER).collect().await)
}

async fn run_scene(server: &Server, mut runner: SceneRunner<'_>, scene: &Scene) -> SceneResult {
    let failure = runner.play(scene).await.err();
    let show = |failure: SceneFailure| {
        let log = server.log();
        let lines: Vec<_> = log.lines().rev().take(LOG_LINES).collect();
        let log: Vec<_> = lines.into_iter().rev().collect();
        runner.restore(&format!(
            "{failure}\n  the server's log:\n    {}",
            log.join("\n    ")
        ))
    };
    SceneResult {
        scene: scene.name.clone(),
        failure: failure.map(show),
    }
}
