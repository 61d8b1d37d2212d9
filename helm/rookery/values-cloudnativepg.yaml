# Use after values-ha.yaml: keeps the data in the CloudNativePG cluster `rookery-db`, in the release's namespace.
# The chart's README has the manifest of that cluster; keep its `synchronous` settings and the role `pg_monitor`.
# The operator creates both Secrets.
config:
  store: {kind: postgres}
postgres:
  existingSecret: rookery-db-app
  caSecret: rookery-db-ca
