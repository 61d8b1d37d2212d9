"""A network for slidge with one contact, who reacts to the user's messages."""

# slidge is not installed for the linters, so its base classes have no types.
# mypy: allow-subclassing-any

from collections.abc import AsyncIterator

from slidge import BaseGateway, BaseSession
from slidge.contact import LegacyContact, LegacyRoster
from slidge.util.types import LegacyAttachment, XMPPMessage


class Contact(LegacyContact):
    async def update_info(self) -> None:
        self.name, self.is_friend = "Romeo", True

    async def on_message(self, message: XMPPMessage) -> None:
        if message.body == "file":
            await self.send_file(LegacyAttachment(name="letter.txt", data=b"a letter", content_type="text/plain"))
        elif message.body == "mirror":
            self.send_text("written in the other app", carbon=True)
        else:
            await self.add_to_roster()
            self.send_text(f"Re: {message.body}")


class Roster(LegacyRoster[Contact]):
    async def fill(self) -> AsyncIterator[Contact]:
        yield await self.by_legacy_id("romeo")


class Session(BaseSession[Contact]):
    async def login(self) -> str:
        self.contacts.user_legacy_id = "juliet"
        return "logged in"


class Gateway(BaseGateway[Session]):
    COMPONENT_NAME = "Echo"

    async def validate(self, user_jid: object, registration_form: object) -> None:
        """Accepts every registration."""
