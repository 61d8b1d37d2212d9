//! A mock HTTP service that answers `check_password` and `user_exists`.

use std::collections::{BTreeSet, HashMap};

use rookery_testkit::{Server, ServerOptions};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The users of `localhost`, all with [`Server::PASSWORD`]. The service stops when it is dropped.
pub(crate) struct UserService {
    url: String,
    state: watch::Sender<State>,
    _listener: JoinSet<()>,
}

struct State {
    users: BTreeSet<String>,
    is_down: bool,
}

impl UserService {
    pub(crate) async fn start(users: &[&str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let users = users.iter().map(ToString::to_string).collect();
        let (state, shared) = watch::channel(State {
            users,
            is_down: false,
        });
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                connections.spawn(serve(socket, shared.clone()));
            }
        });
        Self {
            url,
            state,
            _listener: task,
        }
    }

    /// The options of a server that uses this service.
    pub(crate) fn options(&self) -> ServerOptions {
        super::fixture::options(&format!(
            "http.url = '{}'\nrecheck_seconds = 1\ntimeout_seconds = 60",
            self.url
        ))
    }

    pub(super) fn add(&self, user: &str) {
        self.state
            .send_modify(|it| assert!(it.users.insert(user.to_owned())));
    }

    pub(crate) fn remove(&self, user: &str) {
        self.state.send_modify(|it| assert!(it.users.remove(user)));
    }

    pub(super) fn set_down(&self, is_down: bool) {
        self.state.send_modify(|it| it.is_down = is_down);
    }
}

impl State {
    fn answer(&self, target: &str) -> (u16, bool) {
        let (path, query) = target.split_once('?').unwrap();
        let query: HashMap<_, _> = query
            .split('&')
            .filter_map(|it| it.split_once('='))
            .collect();
        let exists = query["server"] == "localhost" && self.users.contains(query["user"]);
        match path {
            _ if self.is_down => (503, false),
            "/user_exists" => (200, exists),
            "/check_password" => (200, exists && query["pass"] == Server::PASSWORD),
            _ => (404, false),
        }
    }
}

async fn serve(socket: TcpStream, state: watch::Receiver<State>) -> Option<()> {
    let mut lines = BufReader::new(socket).lines();
    loop {
        let request = lines.next_line().await.ok()??;
        while !lines.next_line().await.ok()??.is_empty() {}
        let (status, answer) = state.borrow().answer(request.split(' ').nth(1)?);
        let length = answer.to_string().len();
        let response = format!("HTTP/1.1 {status} \r\nContent-Length: {length}\r\n\r\n{answer}");
        lines.get_mut().write_all(response.as_bytes()).await.ok()?;
    }
}
