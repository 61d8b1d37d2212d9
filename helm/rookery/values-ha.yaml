# Three pods in three zones, tolerating the loss of one. Requires cert-manager, the Prometheus operator in the namespace
# `monitoring`, and PostgreSQL with a synchronous standby: add values-cloudnativepg.yaml, or name the Secret with its URL in
# `postgres.existingSecret`. For Redis, set `config.store.kind`.
replicaCount: 3
# Takes effect with `autoscaling.enabled`.
autoscaling: {scaleDown: true}
config:
  store: {kind: postgres}
  # Half of the timeout is spent moving sessions to other pods, at 500 per second: 60000 sessions here.
  shutdown: {grace_seconds: 15, timeout_seconds: 240}
terminationGracePeriodSeconds: 270
clusterTls: {certManager: true}
resources:
  requests: {cpu: "2", memory: 8Gi}
  limits: {memory: 8Gi}
spread: {nodes: required, zones: DoNotSchedule}
networkPolicy:
  opsFrom:
    - podSelector: {}
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
metrics:
  podMonitor: {enabled: true}
  prometheusRule: {enabled: true}
  dashboards: {enabled: true}
