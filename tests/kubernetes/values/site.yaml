# What an operator adds to the defaults. release.py creates the Secrets.
config:
  host: [{name: example.org}]
tls: {existingSecret: client-tls}
tests: {accountsSecret: test-accounts, caKey: ca.crt}
