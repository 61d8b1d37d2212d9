//! A client that keeps each stanza until a test takes it, so that a duplicate cannot pass unnoticed.

use std::collections::VecDeque;

use rookery_testkit::{Client, Server};

pub(crate) const MUC: &str = "http://jabber.org/protocol/muc";
pub(crate) const MESSAGES: &str = "urn:xmpp:mucsub:nodes:messages";
const MAM: &str = "urn:xmpp:mam:2";
const SM: &str = "urn:xmpp:sm:3";

/// The text between two delimiters, or an empty text.
pub(crate) fn between<'a>(xml: &'a str, start: &str, end: &str) -> &'a str {
    let rest = xml.split_once(start).map(|(_, rest)| rest);
    rest.and_then(|it| it.split_once(end)).unwrap_or_default().0
}

pub(crate) fn body(xml: &str) -> &str {
    between(xml, "<body>", "</body>")
}

pub(crate) fn form(fields: &[(&str, &str)]) -> String {
    let field = |(name, value): &(&str, &str)| {
        format!("<field var='{name}'><value>{value}</value></field>")
    };
    let fields: Vec<_> = fields.iter().map(field).collect();
    format!(
        "<x xmlns='jabber:x:data' type='submit'>{}</x>",
        fields.concat()
    )
}

/// A groupchat message whose id is its text.
pub(crate) fn groupchat(room: &str, text: &str) -> String {
    format!("<message type='groupchat' to='{room}' id='{text}'><body>{text}</body></message>")
}

pub(crate) fn subscription(nick: &str) -> String {
    format!(
        "<subscribe xmlns='urn:xmpp:mucsub:0' nick='{nick}'><event node='{MESSAGES}'/></subscribe>"
    )
}

/// One page of an archive.
pub(crate) struct Page {
    pub(crate) results: Vec<String>,
    pub(crate) fin: String,
}

impl Page {
    pub(crate) fn bodies(&self) -> Vec<&str> {
        self.results.iter().map(|it| body(it)).collect()
    }
}

/// The state with which a client resumes its stream.
#[derive(Clone, Default)]
pub(crate) struct StreamState {
    id: String,
    handled: u32,
}

pub(crate) struct Device {
    pub(crate) client: Client,
    pub(crate) unread: VecDeque<String>,
    pub(crate) stream: StreamState,
    /// Whether acknowledgement requests are answered.
    pub(crate) acknowledges: bool,
    user: String,
    account: String,
}

// === impl Device ===

impl Device {
    /// Authenticates as `user`, who is at `localhost` unless it names a host.
    pub(crate) async fn authenticate(server: &Server, mut client: Client, user: &str) -> Self {
        let (user, host) = user.split_once('@').unwrap_or((user, "localhost"));
        client.open(host).await.unwrap();
        client
            .start_tls(&server.trust(&[]).unwrap(), host)
            .await
            .unwrap();
        client.open(host).await.unwrap();
        client.authenticate(user, Server::PASSWORD).await.unwrap();
        client.open(host).await.unwrap();
        Self {
            client,
            unread: VecDeque::new(),
            stream: StreamState::default(),
            acknowledges: true,
            user: user.to_owned(),
            account: format!("{user}@{host}"),
        }
    }

    /// Logs in without sending presence.
    pub(crate) async fn bound(server: &Server, user: &str, resource: &str) -> Self {
        let client = Client::connect(server.c2s).await.unwrap();
        let mut device = Box::pin(Self::authenticate(server, client, user)).await;
        device.client.bind(resource).await.unwrap();
        device
    }

    /// Logs in and becomes available, without stream management.
    pub(crate) async fn online(server: &Server, user: &str, resource: &str) -> Self {
        let mut device = Self::bound(server, user, resource).await;
        device.become_available().await;
        device
    }

    /// Logs in with the resource `phone`, whose session can be resumed for `seconds`.
    pub(crate) async fn phone(server: &Server, user: &str, seconds: u32) -> Self {
        let mut device = Self::bound(server, user, "phone").await;
        device.enable_resumption(seconds).await;
        device.become_available().await;
        device
    }

    pub(crate) async fn resume(server: &Server, user: &str, stream: StreamState) -> Self {
        let client = Client::connect(server.c2s).await.unwrap();
        let mut device = Box::pin(Self::authenticate(server, client, user)).await;
        let StreamState { id, handled } = &stream;
        device
            .send(&format!(
                "<resume xmlns='{SM}' h='{handled}' previd='{id}'/>"
            ))
            .await;
        device.stream = stream;
        let answer = device.take(&[SM]).await;
        assert!(answer.starts_with("<resumed"), "{answer}");
        device
    }

    pub(crate) async fn enable_resumption(&mut self, seconds: u32) {
        self.send(&format!(
            "<enable xmlns='{SM}' resume='true' max='{seconds}'/>"
        ))
        .await;
        let enabled = self.take(&["<enabled"]).await;
        self.stream = StreamState {
            id: between(&enabled, " id='", "'").to_owned(),
            handled: 0,
        };
    }

    pub(crate) async fn become_available(&mut self) {
        self.send("<presence/>").await;
        let own = format!("from='{}'", self.client.jid());
        self.take(&["<presence", &own]).await;
    }

    pub(crate) async fn acknowledge(&mut self) {
        self.send(&format!("<a xmlns='{SM}' h='{}'/>", self.stream.handled))
            .await;
    }

    /// Closes the stream, after a last acknowledgement if the client sends any.
    pub(crate) async fn log_out(mut self) {
        if self.acknowledges && !self.stream.id.is_empty() {
            self.acknowledge().await;
        }
        self.client.log_out().await.unwrap();
    }

    pub(crate) async fn send(&mut self, xml: &str) {
        self.client.send(xml).await.unwrap();
    }

    /// Takes the oldest stanza that contains all of `texts`.
    pub(crate) async fn take(&mut self, texts: &[&str]) -> String {
        let matches = |xml: &String| texts.iter().all(|it| xml.contains(it));
        if let Some(index) = self.unread.iter().position(matches) {
            return self.unread.remove(index).unwrap();
        }
        loop {
            let element = self.client.element().await.unwrap_or_else(|error| {
                let newest: Vec<_> = self.unread.iter().rev().take(5).collect();
                panic!(
                    "{} waits for {texts:?}: {error}; unread: {newest:#?}",
                    self.account
                )
            });
            if element.is("r", SM) {
                if self.acknowledges {
                    self.acknowledge().await;
                }
                continue;
            }
            self.stream.handled += u32::from(element.namespace() == "jabber:client");
            let xml = String::from_utf8_lossy(self.client.raw()).into_owned();
            if matches(&xml) {
                return xml;
            }
            self.unread.push_back(xml);
        }
    }

    /// Checks that the next messages with a body are MUC/Sub wrappers of these texts.
    pub(crate) async fn expect(&mut self, texts: &[impl AsRef<str>]) {
        for text in texts {
            let xml = self.take(&["<body>"]).await;
            assert_eq!(body(&xml), text.as_ref(), "{xml}");
            assert!(xml.contains(MESSAGES), "{xml}");
        }
    }

    /// Checks that no stanza up to the answer to a new request contains `text`.
    pub(crate) async fn expect_no(&mut self, text: &str) {
        self.ask("get", "", "<query xmlns='jabber:iq:roster'/>")
            .await;
        assert_eq!(self.unread.iter().find(|it| it.contains(text)), None);
    }

    /// Sends an IQ, to the own account if `to` is empty, and returns the response.
    pub(crate) async fn ask(&mut self, kind: &str, to: &str, payload: &str) -> String {
        let to = if to.is_empty() { &self.account } else { to };
        self.send(&format!(
            "<iq type='{kind}' id='request' to='{to}'>{payload}</iq>"
        ))
        .await;
        self.take(&["id='request'"]).await
    }

    pub(crate) async fn set(&mut self, to: &str, payload: &str) -> String {
        let answer = self.ask("set", to, payload).await;
        assert!(answer.contains("type='result'"), "{payload}: {answer}");
        answer
    }

    /// Registers with the push service, with the user name as the node.
    pub(crate) async fn enable_push(&mut self) {
        let enable = format!(
            "<enable xmlns='urn:xmpp:push:0' jid='service@localhost/push' node='{}'/>",
            self.user
        );
        self.set("", &enable).await;
    }

    /// Sets a room's notification setting (XEP-0492), such as `never`.
    pub(crate) async fn notify(&mut self, room: &str, setting: &str) {
        let publish = format!(
            "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='urn:xmpp:bookmarks:1'><item id='{room}'>\
             <conference xmlns='urn:xmpp:bookmarks:1'><extensions><notify xmlns='urn:xmpp:notification-settings:1'>\
             <{setting}/></notify></extensions></conference></item></publish></pubsub>"
        );
        self.set("", &publish).await;
    }

    /// Joins with the user name as the nickname, and without history.
    pub(crate) async fn join(&mut self, room: &str) {
        let join = format!(
            "<presence to='{room}/{}'><x xmlns='{MUC}'><history maxstanzas='0'/></x></presence>",
            self.user
        );
        self.send(&join).await;
        self.take(&[room, "<subject"]).await;
    }

    pub(crate) async fn leave(&mut self, room: &str) {
        let user = self.user.clone();
        self.send(&format!(
            "<presence type='unavailable' to='{room}/{user}'/>"
        ))
        .await;
        self.until_left(room, &user).await;
    }

    pub(crate) async fn until_left(&mut self, room: &str, nick: &str) {
        self.take(&["type='unavailable'", &format!("from='{room}/{nick}'")])
            .await;
    }

    /// Creates and joins a temporary room that allows subscriptions.
    pub(crate) async fn create(&mut self, room: &str) {
        self.join(room).await;
        self.configure(room, "allow_subscription", "1").await;
    }

    pub(crate) async fn configure(&mut self, room: &str, option: &str, value: &str) {
        let form = form(&[(option, value)]);
        self.set(room, &format!("<query xmlns='{MUC}#owner'>{form}</query>"))
            .await;
    }

    /// Changes a role or an affiliation. `item` has the attributes.
    pub(crate) async fn administer(&mut self, room: &str, item: &str) {
        self.set(
            room,
            &format!("<query xmlns='{MUC}#admin'><item {item}/></query>"),
        )
        .await;
    }

    pub(crate) async fn subscribe(&mut self, room: &str) {
        self.set(room, &subscription(&self.user)).await;
    }

    pub(crate) async fn subscriptions(&mut self, to: &str) -> String {
        let answer = self
            .ask("get", to, "<subscriptions xmlns='urn:xmpp:mucsub:0'/>")
            .await;
        assert!(answer.contains("type='result'"), "{answer}");
        answer
    }

    /// Posts to a room, and takes the sender's copy.
    pub(crate) async fn post(&mut self, room: &str, text: &str) {
        self.post_all(room, &[text]).await;
    }

    pub(crate) async fn post_all(&mut self, room: &str, texts: &[impl AsRef<str>]) {
        for burst in texts.chunks(100) {
            let messages: Vec<_> = burst
                .iter()
                .map(|it| groupchat(room, it.as_ref()))
                .collect();
            self.send(&messages.concat()).await;
            for text in burst {
                let copy = self.take(&[room, &format!("id='{}'", text.as_ref())]).await;
                assert!(!copy.contains("type='error'"), "{copy}");
            }
        }
    }

    pub(crate) async fn tell(&mut self, user: &str, text: &str) {
        self.client
            .tell(&format!("{user}@localhost"), text)
            .await
            .unwrap();
    }

    /// Queries an archive, the own one if `to` is empty. `paging` is the content of the RSM element.
    pub(crate) async fn archive(
        &mut self,
        to: &str,
        filter: &[(&str, &str)],
        paging: &str,
    ) -> Page {
        let form = form(&[&[("FORM_TYPE", MAM)], filter].concat());
        let query = format!(
            "<query xmlns='{MAM}' queryid='page'>{form}<set xmlns='http://jabber.org/protocol/rsm'>{paging}</set></query>"
        );
        let fin = self.set(to, &query).await;
        let (results, unread): (Vec<_>, _) = self
            .unread
            .drain(..)
            .partition(|it| it.contains("queryid='page'"));
        self.unread = unread.into();
        Page { results, fin }
    }

    /// As the push service: accepts a user's next notification, and returns the text in it.
    pub(crate) async fn next_push(&mut self, user: &str) -> String {
        let push = self.take(&[&format!("node='{user}'")]).await;
        let (id, from) = (between(&push, " id='", "'"), between(&push, " from='", "'"));
        self.send(&format!("<iq type='result' id='{id}' to='{from}'/>"))
            .await;
        between(
            between(&push, "last-message-body", "</field>"),
            "<value>",
            "<",
        )
        .to_owned()
    }

    /// As the push service: skips a user's notifications up to the one with this text.
    pub(crate) async fn until_push(&mut self, user: &str, text: &str) {
        while self.next_push(user).await != text {}
    }
}
