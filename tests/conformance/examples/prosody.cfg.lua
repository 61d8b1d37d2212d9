-- Debian's Prosody with the modules that the client scenes need. prosody.rs puts ports and paths before this.
run_as_root = true
interfaces = { "127.0.0.1" }
authentication = "internal_plain"
modules_enabled = { "bookmarks", "disco", "pep", "ping", "private", "roster", "saslauth", "tls", "vcard4", "vcard_legacy" }
modules_disabled = { "s2s" }

VirtualHost "localhost"

Component "conference.localhost" "muc"
modules_enabled = { "muc_mam" }

Component "pubsub.localhost" "pubsub"
-- Only administrators may create nodes. Administrators of this domain have no rights elsewhere.
admins = { "juliet-s004@localhost" }
