# The site-specific values that values-ha.yaml and values-cloudnativepg.yaml omit.
config:
  host: [{name: example.org, archive_search: true}]
tls: {issuerRef: {kind: ClusterIssuer, name: letsencrypt}}
