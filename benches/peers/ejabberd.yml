# ejabberd as it is compared with: no shapers, the modules that prosody.cfg.lua has.
# Words between @ are filled in by servers.py.
loglevel: warning
hosts:
  - localhost
certfiles:
  - "@DIRECTORY@/certificate-and-key.pem"
auth_password_format: scram
disable_sasl_mechanisms:
  - "digest-md5"
  - "X-OAUTH2"
listen:
  -
    port: @STARTTLS@
    ip: "127.0.0.1"
    module: ejabberd_c2s
    max_stanza_size: 262144
    starttls: true
  -
    port: @TLS@
    ip: "127.0.0.1"
    module: ejabberd_c2s
    max_stanza_size: 262144
    tls: true
acl:
  local:
    user_regexp: ""
shaper_rules:
  max_user_sessions: 100
  max_user_offline_messages: 1000
modules:
  mod_blocking: {}
  mod_caps: {}
  mod_carboncopy: {}
  mod_client_state: {}
  mod_disco: {}
  mod_muc:
    default_room_options:
      mam: @ROOM_ARCHIVE@
  mod_offline: {}
  mod_ping: {}
  mod_privacy: {}
  mod_private: {}
  mod_pubsub:
    plugins:
      - flat
      - pep
  mod_roster:
    versioning: true
  mod_stream_mgmt: {}
  mod_vcard:
    search: false
@ARCHIVE@
