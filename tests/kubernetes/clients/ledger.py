"""Records what happens to each message. Has no I/O; the caller passes the time."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass
class Message:
    sender: int
    sent_at: float
    acknowledged: bool = False
    bounced: bool = False
    stanza_ids: list[str | None] = field(default_factory=list)
    """One entry for each delivery."""
    overtaken: bool = False


@dataclass
class Tally:
    """The counts of one step."""

    acknowledged: int = 0
    lost: int = 0
    duplicated: int = 0
    redelivered: int = 0
    """Delivered again with the same stanza id, by which a client can recognise it."""
    reordered: int = 0
    bounced: int = 0
    resumed: int = 0
    failed_resumptions: int = 0
    longest_pause: float = 0
    """The longest time in which a client received no new message."""
    longest_away: float = 0
    """The longest time from a lost connection to the resumption."""
    disconnects: Counter[str] = field(default_factory=Counter)
    anomalies: list[str] = field(default_factory=list)


class Ledger:
    """Each sender has one recipient. Messages are numbered in the order in which they are sent."""

    def __init__(self, senders: int, now: float) -> None:
        self.messages: list[Message] = []
        self.tally = Tally()
        self._outstanding: set[int] = set()
        self._newest_delivered = [-1] * senders
        self._last_delivery_at = [now] * senders

    def sent(self, sender: int, now: float) -> int:
        self.messages.append(Message(sender, now))
        return len(self.messages) - 1

    def acknowledged(self, number: int) -> None:
        message = self.messages[number]
        message.acknowledged = True
        self.tally.acknowledged += 1
        if not message.stanza_ids and not message.bounced:
            self._outstanding.add(number)
        self._check_order(number)

    def bounced(self, number: int, condition: str) -> None:
        self.messages[number].bounced = True
        self._outstanding.discard(number)
        self.tally.bounced += 1
        self._note(number, f"bounced with {condition}")

    def delivered(self, number: int, stanza_id: str | None, now: float) -> None:
        message = self.messages[number]
        if not message.stanza_ids:
            self._first_delivery(number, now)
        elif stanza_id is not None and stanza_id in message.stanza_ids:
            self.tally.redelivered += 1
            self._note(number, f"redelivered with stanza id {stanza_id}")
        else:
            self.tally.duplicated += 1
            self._note(number, f"duplicated with stanza ids {[*message.stanza_ids, stanza_id]}")
        message.stanza_ids.append(stanza_id)

    def stalled_senders(self, mark: int) -> list[int]:
        """Returns the senders of whom no message numbered `mark` or higher has been delivered."""
        return [sender for sender, newest in enumerate(self._newest_delivered) if newest < mark]

    def undelivered(self, mark: int) -> list[int]:
        """Returns the acknowledged messages below `mark` that were neither delivered nor bounced."""
        return sorted(number for number in self._outstanding if number < mark)

    def close_tally(self, mark: int, now: float) -> Tally:
        """Counts the undelivered messages below `mark` as lost, and starts a new tally."""
        for number in self.undelivered(mark):
            self._outstanding.remove(number)
            self.tally.lost += 1
            self._note(number, "acknowledged but not delivered")
        self.tally.longest_pause = max(self.tally.longest_pause, now - min(self._last_delivery_at))
        tally, self.tally = self.tally, Tally()
        return tally

    def _first_delivery(self, number: int, now: float) -> None:
        message = self.messages[number]
        sender = message.sender
        self._outstanding.discard(number)
        self.tally.longest_pause = max(self.tally.longest_pause, now - self._last_delivery_at[sender])
        self._last_delivery_at[sender] = now
        message.overtaken = number < self._newest_delivered[sender]
        self._newest_delivered[sender] = max(number, self._newest_delivered[sender])
        self._check_order(number)

    def _check_order(self, number: int) -> None:
        # A message that a lost session never acknowledged may still arrive, at any time.
        if self.messages[number].overtaken and self.messages[number].acknowledged:
            self.tally.reordered += 1
            self._note(number, "delivered after a later message")

    def _note(self, number: int, problem: str) -> None:
        message = self.messages[number]
        minutes, seconds = divmod(message.sent_at % 86400, 60)
        sent_at = f"{minutes // 60:02.0f}:{minutes % 60:02.0f}:{seconds:06.3f}"
        self.tally.anomalies.append(f"message {number} from user{message.sender}, sent {sent_at}: {problem}")
