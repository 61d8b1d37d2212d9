//! A scripted SIP proxy for the domain `sip.example`, on UDP.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rookery_testkit::{ServerOptions, free_address};
use tokio::net::UdpSocket;
use tokio::time::timeout;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);

pub(crate) const ROMEO: &str = "romeo@sip.example";

/// The text of a SIP message.
#[derive(Clone, Debug)]
pub(crate) struct SipText(pub(crate) String);

pub(crate) struct ScriptedSipProxy {
    socket: UdpSocket,
    /// The gateway's address.
    pub(crate) gateway: SocketAddr,
    /// Messages that arrived while the test waited for another.
    skipped: VecDeque<(SipText, SocketAddr)>,
    /// The SIP requests received so far, kept to recognise and drop retransmissions.
    seen: BTreeSet<String>,
}

impl SipText {
    /// A request from Romeo to `user` at `localhost`, with a new Call-ID and branch.
    pub(crate) fn request(method: &str, user: &str, headers: &str, body: &str) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let (id, length) = (NEXT.fetch_add(1, Ordering::Relaxed), body.len());
        Self(format!(
            "{method} sip:{user}@localhost SIP/2.0\r\nVia: SIP/2.0/UDP proxy.example;rport;branch=z9hG4bK{id}\r\n\
             From: <sip:{ROMEO}>;tag=romeo\r\nTo: <sip:{user}@localhost>\r\nCall-ID: call{id}\r\nCSeq: 1 {method}\r\n\
             {headers}Content-Length: {length}\r\n\r\n{body}"
        ))
    }

    pub(crate) fn message(user: &str, text: &str) -> Self {
        Self::request("MESSAGE", user, "Content-Type: text/plain\r\n", text)
    }

    pub(crate) fn subscribe(user: &str) -> Self {
        Self::request(
            "SUBSCRIBE",
            user,
            "Event: presence\r\nContact: <sip:romeo@phone.example>\r\n",
            "",
        )
    }

    /// Builds the first NOTIFY for this SUBSCRIBE request. It reports Romeo's `device` as online (PIDF status `open`).
    pub(crate) fn notify(&self, device: &str) -> Self {
        let headers = "Event: presence\r\nSubscription-State: active;expires=600\r\nContent-Type: application/pidf+xml\r\n";
        let body = format!(
            "<presence xmlns='urn:ietf:params:xml:ns:pidf'><tuple id='{device}'><status><basic>open</basic></status></tuple></presence>"
        );
        let request = Self::request("NOTIFY", "juliet", headers, &body);
        request
            .with("To", self.header("From"))
            .with("Call-ID", self.header("Call-ID"))
    }

    /// The response to this request.
    pub(crate) fn response(&self, status: &str, headers: &str) -> Self {
        let copied = ["Via", "From", "Call-ID", "CSeq"]
            .map(|name| format!("{name}: {}\r\n", self.header(name)));
        let (copied, to) = (copied.concat(), self.header("To"));
        let tag = if to.contains(";tag=") {
            ""
        } else {
            ";tag=romeo"
        };
        Self(format!(
            "SIP/2.0 {status}\r\n{copied}To: {to}{tag}\r\n{headers}Content-Length: 0\r\n\r\n"
        ))
    }

    /// Replaces the value of a header.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        self.replace(
            &format!("\r\n{name}: {}", self.header(name)),
            &format!("\r\n{name}: {value}"),
        )
    }

    pub(crate) fn replace(&self, old: &str, new: &str) -> Self {
        Self(self.0.replace(old, new))
    }

    /// The value of a header; empty if it is missing.
    pub(crate) fn header(&self, name: &str) -> &str {
        let mut headers = self.0.lines().take_while(|it| !it.is_empty());
        headers
            .find_map(|it| it.strip_prefix(name)?.strip_prefix(": "))
            .unwrap_or_default()
    }

    pub(crate) fn status(&self) -> u16 {
        self.0.split(' ').nth(1).unwrap().parse().unwrap()
    }

    pub(crate) fn body(&self) -> &str {
        self.0.split_once("\r\n\r\n").unwrap().1
    }
}

impl ScriptedSipProxy {
    pub(crate) async fn start() -> Self {
        Self {
            socket: UdpSocket::bind("127.0.0.1:0").await.unwrap(),
            gateway: free_address().unwrap(),
            skipped: VecDeque::new(),
            seen: BTreeSet::new(),
        }
    }

    /// Server options with this SIP proxy and the account `juliet`. `sip` and `domain` are extra TOML for the `[sip]`
    /// and `[[sip.domain]]` tables.
    pub(crate) fn options(&self, sip: &str, domain: &str) -> ServerOptions {
        let (gateway, proxy) = (self.gateway, self.socket.local_addr().unwrap());
        ServerOptions {
            extra: format!(
                "[sip]\naddress = ['{gateway}']\n{sip}\n[[sip.domain]]\nname = 'sip.example'\nproxy = '{proxy}'\n{domain}\n"
            ),
            accounts: vec!["juliet".to_owned()],
            ..ServerOptions::default()
        }
    }

    async fn next(&mut self, matches: impl Fn(&SipText) -> bool) -> (SipText, SocketAddr) {
        loop {
            if let Some(at) = self.skipped.iter().position(|(it, _)| matches(it)) {
                return self.skipped.remove(at).unwrap();
            }
            let mut buffer = vec![0; 65_535];
            let received = timeout(TIMEOUT, self.socket.recv_from(&mut buffer)).await;
            let (length, source) = received
                .unwrap_or_else(|_| panic!("only {:?}", self.skipped))
                .unwrap();
            let text = SipText(String::from_utf8(buffer[..length].to_vec()).unwrap());
            if text.0.starts_with("SIP/") || self.seen.insert(text.0.clone()) {
                self.skipped.push_back((text, source));
            }
        }
    }

    /// Sends a request to the gateway, and returns the response. Retransmits it as a SIP client would.
    pub(crate) async fn ask(&mut self, request: &SipText) -> SipText {
        let is_response = |it: &SipText| {
            it.0.starts_with("SIP/")
                && ["Call-ID", "CSeq"]
                    .iter()
                    .all(|name| it.header(name) == request.header(name))
        };
        for _ in 0..TIMEOUT.as_secs() {
            self.send(request, self.gateway).await;
            if let Ok((response, _)) = timeout(Duration::from_secs(1), self.next(is_response)).await
            {
                return response;
            }
        }
        panic!("no response to {request:?}");
    }

    pub(crate) async fn send(&self, message: &SipText, to: SocketAddr) {
        self.socket.send_to(message.0.as_bytes(), to).await.unwrap();
    }

    /// The next request with this method, and its source.
    pub(crate) async fn receive(&mut self, method: &str) -> (SipText, SocketAddr) {
        self.next(|it| it.0.starts_with(method)).await
    }

    /// Answers the next request with this method, and returns it.
    pub(crate) async fn answer(&mut self, method: &str, status: &str, headers: &str) -> SipText {
        let (request, source) = self.receive(method).await;
        self.send(&request.response(status, headers), source).await;
        request
    }

    pub(crate) async fn accept(&mut self, method: &str) -> SipText {
        self.answer(method, "200 OK", "").await
    }

    /// Accepts NOTIFY requests until one contains `text`.
    pub(crate) async fn notified(&mut self, text: &str) -> SipText {
        loop {
            let request = self.accept("NOTIFY").await;
            if request.0.contains(text) {
                return request;
            }
        }
    }

    /// Waits for the gateway to send this request again.
    pub(crate) async fn retransmission(&mut self, request: &SipText) {
        self.seen.remove(&request.0);
        self.next(|it| it.0 == request.0).await;
    }

    /// Whether a message has arrived that the test has not taken.
    pub(crate) fn has_skipped(&self) -> bool {
        !self.skipped.is_empty()
    }
}
