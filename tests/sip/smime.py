"""Creates and opens the S/MIME objects of RFC 3923 with `openssl cms`."""

from pykit.certificates import Authority, openssl

# The signature covers the line ends, the trailing blanks, and characters that XML must escape.
CONTENT = (
    "Content-Type: message/cpim\r\n\r\n"
    "From: <im:sender@example.org>\r\nTo: <im:recipient@example.org>\r\nDateTime: 2025-06-01T12:00:00Z\r\n\r\n"
    "Content-Type: text/plain; charset=utf-8\r\n\r\n"
    "Grüße <&> ]]> 🌹  \r\n\r\n\tWherefore art thou?\r\n"
).encode()


class Smime:
    """Holds the keys of one sender and one recipient."""

    def __init__(self, authority: Authority):
        self.ca = authority.certificate
        self.sender, self.recipient = authority.issue("sender@example.org"), authority.issue("recipient@example.org")

    def sign(self, *options: str) -> bytes:
        """Signs CONTENT. By default, the result is a `multipart/signed` entity with CRLF line ends."""
        keys = ("-signer", self.sender.certificate, "-inkey", self.sender.key)
        return openssl("cms", "-sign", "-binary", "-crlfeol", *keys, *options, data=CONTENT)

    def encrypt(self, entity: bytes, *options: str) -> bytes:
        arguments = ("-encrypt", "-binary", "-crlfeol", "-aes128", *options)
        return openssl("cms", *arguments, self.recipient.certificate, data=entity)

    def decrypt(self, entity: bytes) -> bytes:
        keys = ("-recip", self.recipient.certificate, "-inkey", self.recipient.key)
        return openssl("cms", "-decrypt", "-binary", *keys, data=entity)

    def verify(self, entity: bytes, restores_line_ends: bool = False) -> bytes:
        """Returns the signed content. Its line ends must be intact, unless `restores_line_ends` is set."""
        mode = () if restores_line_ends else ("-binary", "-crlfeol")
        return openssl("cms", "-verify", *mode, "-CAfile", self.ca, data=entity)
