"""XMPP clients that resume their streams and account for every message, and a mock SIP proxy."""
