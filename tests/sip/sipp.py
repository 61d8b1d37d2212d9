"""SIPp in the place of the proxy, with scenarios that the tests assemble from steps."""

import re
from pathlib import Path

from pykit.processes import Process
from servers import SIP_DOMAIN, Rookery
from user_agent import SipMessage

RECEIVE_MESSAGE = '<recv request="MESSAGE"/>'


def send_response(status: int, *headers: str) -> str:
    """A step that answers the last request."""
    copied = ["[last_Via:]", "[last_From:]", "[last_To:];tag=[call_number]", "[last_Call-ID:]", "[last_CSeq:]"]
    lines = "\n".join([f"SIP/2.0 {status} Scripted", *copied, *headers, "Content-Length: 0"])
    return f"<send><![CDATA[\n{lines}\n\n]]></send>"


def send_message(to: str, text: str, sequence: int = 1, content_type: str = "text/plain") -> str:
    """A step that sends a MESSAGE from romeo. Steps with the same `sequence` send the same transaction."""
    return f"""<send retrans="500"><![CDATA[
MESSAGE sip:{to} SIP/2.0
Via: SIP/2.0/[transport] [local_ip]:[local_port];branch=z9hG4bK-[pid]-[call_number]-{sequence}
Max-Forwards: 70
From: <sip:romeo@{SIP_DOMAIN}>;tag=[call_number]
To: <sip:{to}>
Call-ID: [call_id]
CSeq: {sequence} MESSAGE
Content-Type: {content_type}
Content-Length: [len]

{text}]]></send>"""


def receive_response(status: int) -> str:
    return f'<recv response="{status}"/>'


class Sipp(Process):
    """Plays a scenario over UDP, once for each call (Call-ID)."""

    def start(self, port: int, gateway: Rookery, steps: list[str], *options: str) -> None:
        scenario = self.write("scenario.xml", "\n".join(['<?xml version="1.0"?>', "<scenario>", *steps, "</scenario>"]))
        addresses = ["-i", "127.0.0.1", "-bind_local", "-ci", "127.0.0.1", "-p", str(port)]
        trace = ["-trace_msg", "-message_file", "messages"]
        self.spawn("sipp", f"127.0.0.1:{gateway.sip_port}", "-sf", scenario, "-nostdin", *addresses, *trace, *options)
        self.wait_ready(lambda: self.child.poll() == 0 or f"0100007F:{port:04X} " in Path("/proc/net/udp").read_text())

    async def succeeds(self) -> None:
        if await self.exits() != 0:
            raise AssertionError(self.describe("reports a failed call"))

    def received(self) -> list[SipMessage]:
        """Every datagram that has arrived, including retransmissions."""
        trace = (self.directory / "messages").read_bytes()
        headings = re.finditer(rb"UDP message received \[(\d+)\] bytes :\n\n", trace)
        return [SipMessage.parse(trace[it.end() : it.end() + int(it[1])]) for it in headings]
