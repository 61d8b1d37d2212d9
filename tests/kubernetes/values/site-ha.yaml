# What values-ha.yaml needs on a small cluster without cert-manager and the Prometheus operator.
config:
  store:
    redis:
      urls: ["redis://primary.redis:6379"]
redis: {existingSecret: redis}
clusterTls: {certManager: false, existingSecret: node-tls}
metrics:
  podMonitor: {enabled: false}
  prometheusRule: {enabled: false}
resources:
  requests: {cpu: 100m, memory: 256Mi}
