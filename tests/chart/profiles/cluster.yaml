# The site-specific values that values-ha.yaml omits.
config:
  host: [{name: example.org}]
  store: {kind: redis, redis: {urls: ["redis://redis:6379"]}}
redis: {existingSecret: redis}
tls: {issuerRef: {kind: ClusterIssuer, name: letsencrypt}}
