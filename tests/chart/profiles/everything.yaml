# A cluster with as many chart features as can be combined.
replicaCount: 3
config:
  host: [{name: example.org, registration: true}, {name: example.net, archive_max_messages: 5000000}]
  limits: {connections: 1000000}
  component: [{name: irc.example.org, secret_file: /run/secrets/components/irc}]
  store:
    kind: redis
    redis: {mode: sentinel, sentinel_master: rookery, urls: ["rediss://sentinel:26379"]}
  uploads: {max_file_bytes: 104857600}
commonLabels: {team: chat}
listeners: {component: true, federation: true}
sip:
  domains:
    - {name: sip.example.org, proxy: "192.0.2.7:5070"}
    - {name: sip.example.net, proxy: "proxy.example.net:5061", transport: tls, trusted: [198.51.100.0/24], format: cpim, maxMessageBytes: 8000}
  tls: true
  caSecret: sip-ca
  advertise: sip-gateway.example.org
service:
  xmpp: {proxyProtocolFrom: [10.0.0.0/8], annotations: {example.org/proxy-protocol: "true"}}
  sip: {type: LoadBalancer}
gateway:
  c2s: [{name: public, sectionName: xmpp}]
  c2sTls: [{name: public, sectionName: xmpps}]
  https: [{name: public, sectionName: https}]
tls: {existingSecret: example-org, dnsNames: [chat.example.org]}
clusterTls: {existingSecret: nodes}
redis: {existingSecret: redis, sentinelPasswordKey: sentinel, caKey: ca.crt}
uploads: {existingClaim: files}
backup: {enabled: true, destination: {persistentVolumeClaim: {claimName: backups}}}
autoscaling: {enabled: true, kind: keda, signals: [connections, cpu], prometheusUrl: "http://prometheus:9090"}
metrics:
  podMonitor: {enabled: true}
  prometheusRule: {enabled: true}
  dashboards: {enabled: true, annotations: {grafana_folder: Chat}}
tests: {accountsSecret: test-accounts, caKey: ca.crt}
probe: {enabled: true, accountsSecret: probe-accounts, caKey: ca.crt}
extraEnv: [{name: ROOKERY_FEATURES_EXTERNAL_SERVICES_SECRET, valueFrom: {secretKeyRef: {name: coturn, key: secret}}}]
extraVolumes: [{name: components, secret: {secretName: components}}]
extraVolumeMounts: [{name: components, mountPath: /run/secrets/components}]
extraObjects: [{apiVersion: v1, kind: ConfigMap, metadata: {name: extra}}]
