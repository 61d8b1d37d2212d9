# What values-ha.yaml needs on a small cluster without cert-manager and the Prometheus operator.
clusterTls: {certManager: false, existingSecret: node-tls}
metrics:
  podMonitor: {enabled: false}
  prometheusRule: {enabled: false}
resources:
  requests: {cpu: 100m, memory: 256Mi}
