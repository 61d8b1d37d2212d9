"""The SIP gateway behind its Service, with one SIP domain for each transport."""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from functools import partial

from clients.sip import EXPIRES, TIMEOUT, Dialog, SipProxy
from cluster.api import ADDRESS
from commands import POLL_INTERVAL, eventually, require, run
from context import Context
from pykit import stream
from pykit.client import Client
from release import HA, NAME, STATEFULSET, Release
from settings import TOOLS
from steps import Expect

from scenarios.updates import pod_uids, wait_for_replacement

# The load keeps a session of this account throughout, so no new login restarts its subscriptions.
USER = "user0"
JID = f"{USER}@{HA.domain}"
EVENT = "Event: presence"


class XmppSession:
    """A second session of `USER`. Its negative priority leaves the load's messages alone; it gets carbon copies."""

    def __init__(self, client: Client) -> None:
        self.stream = client
        client.set("<enable xmlns='urn:xmpp:carbons:2'/>")
        self.set_status("online")
        self.expect("presence", "online")

    def set_status(self, text: str) -> None:
        self.stream.send(f"<presence><priority>-1</priority><status>{text}</status></presence>")

    def expect(self, *texts: str) -> None:
        """Waits for a stanza that contains all of `texts`."""
        # The stanza may match later calls too.
        self.stream.inbox.append(self.stream.take(lambda it: all(text in stream.text(it) for text in texts)))


def gateway(context: Context) -> None:
    """Exchanges messages and presence with SIP users over TCP and UDP, across a rolling restart."""
    proxies = [SipProxy(ADDRESS, transport, partial(_route, context)) for transport in ("tcp", "udp")]
    values = [
        f"sip.domains[{index}].{key}={value}"
        for index, proxy in enumerate(proxies)
        for key, value in (("name", proxy.domain), ("proxy", proxy.address), ("transport", proxy.transport))
    ]
    release = context.install(HA, *values)
    watchers = {proxy: proxy.new_dialog(JID) for proxy in proxies}

    with context.step("subscribe", Expect(available=3)), _log_in(release) as session:
        for proxy, watcher in watchers.items():
            proxy.request("SUBSCRIBE", watcher, EVENT, EXPIRES)
            session.expect(proxy.user, 'type="subscribe"')
            for kind in ("subscribed", "subscribe"):
                session.stream.send(f"<presence to='{proxy.user}' type='{kind}'/>")
    with context.step("chat and presence", Expect(available=3)):
        _check(release, watchers, "before")

    with context.step("rolling restart", Expect()), ThreadPoolExecutor() as executor:
        before = pod_uids(release)
        release.kubectl("rollout", "restart", STATEFULSET)
        rollout = executor.submit(wait_for_replacement, release, before)
        while wait([rollout], POLL_INTERVAL).not_done:
            for proxy in proxies:
                _send_message(proxy, "during the restart")
        rollout.result()
    with context.step("chat and presence continue", Expect(available=3)):
        _check(release, watchers, "after")


def _check(release: Release, watchers: dict[SipProxy, Dialog], label: str) -> None:
    # Before the login, whose presence probe would repair a lost subscription.
    for proxy in watchers:
        eventually(partial(_notify, proxy, f"SIP status {label}"), TIMEOUT)
    with _log_in(release) as session:
        session.set_status(f"XMPP status {label}")
        for proxy, watcher in watchers.items():
            session.expect(proxy.user, f"SIP status {label}")
            notify = proxy.expect("NOTIFY", f"XMPP status {label}")
            require(notify.headers["Call-ID"] == watcher.call_id, "the NOTIFY belongs to another subscription")
            require(_service(release) in watcher.target, f"the Contact {watcher.target} is not the Service")
            proxy.request("SUBSCRIBE", watcher, EVENT, EXPIRES)

            _send_message(proxy, f"from SIP {label}")
            session.expect(proxy.user, f"from SIP {label}")
            session.stream.send(f"<message to='{proxy.user}' type='chat'><body>from XMPP {label}</body></message>")
            proxy.expect("MESSAGE", f"from XMPP {label}")


def _send_message(proxy: SipProxy, text: str) -> None:
    proxy.request("MESSAGE", proxy.new_dialog(JID), "Content-Type: text/plain", body=text)


def _notify(proxy: SipProxy, status: str) -> None:
    """Uses the gateway's latest dialog, because it starts a new one when the SIP domain moves to another pod."""
    device = f"<tuple id='phone'><status><basic>open</basic></status><note>{status}</note></tuple>"
    body = f"<presence xmlns='urn:ietf:params:xml:ns:pidf' entity='pres:{proxy.user}'>{device}</presence>"
    headers = EVENT, "Subscription-State: active;expires=600", "Content-Type: application/pidf+xml"
    proxy.request("NOTIFY", proxy.accepted_dialog(proxy.expect("SUBSCRIBE")), *headers, body=body)


def _service(release: Release) -> str:
    return f"{NAME}-sip.{release.namespace}.svc:5060"


def _route(context: Context, uri: str) -> tuple[str, int]:
    """Routes the XMPP domain to the Service, and any other URI to its own host. Resolves names as a pod would."""
    assert context.release
    target = uri.partition("@")[2].partition(";")[0]
    if target == HA.domain:
        target = _service(context.release)
    host, _, port = target.partition(":")
    answer = run(TOOLS / "debian/bin/busybox", "nslookup", "-type=a", f"{host}.cluster.local", ADDRESS)
    addresses = re.findall(r"Name:.*\nAddress: (\S+)", answer)
    require(addresses, f"{host} has no address: {answer}")
    return addresses[0], int(port)


@contextmanager
def _log_in(release: Release) -> Iterator[XmppSession]:
    with release.endpoint.session(USER, "sip") as client:
        yield XmppSession(client)
