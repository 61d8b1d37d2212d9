# For trying the server on a local Kubernetes cluster. No data is persisted.
config:
  host: [{name: localhost}]
  log: {level: debug, format: text}
service:
  xmpp: {type: ClusterIP}
  http: {type: ClusterIP}
persistence: {enabled: false}
resources:
  requests: {cpu: 100m, memory: 256Mi}
  limits: {memory: 512Mi}
