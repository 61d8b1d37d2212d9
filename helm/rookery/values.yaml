# The chart's values. Each comment that begins with `# -- ` is a row of README.md, which `helm/readme` writes.

# -- The settings of the server, by the names that they have in its configuration file. `config.host` is required: it names the
# domains. What is set here takes precedence over what the chart sets.
config: {}

# -- How many pods there are. More than one need `config.store.kind: redis`.
replicaCount: 1

image:
  # -- Where the image is.
  repository: rookery
  # -- Its tag; the version of the server that the chart is made for if it is left out.
  tag: ""
  # -- Its digest, such as `sha256:…`, in place of a tag.
  digest: ""
  # -- When the image is pulled.
  pullPolicy: IfNotPresent
  # -- The Secrets to pull it with, as `- name: NAME`.
  pullSecrets: []

# -- The name of all objects in place of that of the release.
fullnameOverride: ""

# -- Labels for all objects.
commonLabels: {}

# -- The address that the server listens on: `[::]` where pods have IPv6 addresses only.
listenAddress: 0.0.0.0

# -- The address that a pod of a cluster advertises to the other pods: `name`, its DNS name, or `podIP`. With `podIP`, `listenAddress`
# has to be of the family of the pod's first IP address: `[::]` for IPv6, `0.0.0.0` for IPv4.
advertise: name

listeners:
  # -- Whether clients can connect with STARTTLS, at port 5222.
  c2s: true
  # -- Whether clients can connect with TLS from the first byte, at port 5223.
  c2sTls: true
  # -- Whether there is HTTPS for clients, at port 443: WebSocket, BOSH and uploaded files.
  https: true
  # -- Whether people can talk with those of other servers, which connect to port 5269.
  federation: false
  # -- Whether other pods can connect as components, at port 5347. This is not encrypted. Components in the same pod need no switch.
  component: false

service:
  xmpp:
    # -- The type of the Service for the ports 5222 and 5223.
    type: LoadBalancer
    # -- `Local` shows the server the addresses of its clients; `Cluster` hides them.
    externalTrafficPolicy: Local
    # -- Which load balancer; that of the platform if it is left out.
    loadBalancerClass: ""
    # -- The networks that may connect, such as `192.0.2.0/24`; all if it is empty.
    loadBalancerSourceRanges: []
    # -- The addresses of load balancers that send the PROXY protocol, such as `10.0.0.0/8`.
    proxyProtocolFrom: []
    # -- Annotations, which most platforms have for their load balancers.
    annotations: {}
  http:
    # -- The type of the Service for port 443. An Ingress needs `ClusterIP` only.
    type: LoadBalancer
    # -- The addresses of proxies that end TLS, such as `10.0.0.0/8`: an Ingress, or a load balancer. With some, the pods speak HTTP
    # without TLS. The Service has port 80 for an Ingress, and port 443 for a load balancer.
    tlsProxiesFrom: []
    # -- As for `service.xmpp`.
    externalTrafficPolicy: Local
    # -- As for `service.xmpp`.
    loadBalancerClass: ""
    # -- As for `service.xmpp`.
    loadBalancerSourceRanges: []
    # -- As for `service.xmpp`.
    annotations: {}
  federation:
    # -- The type of the Service for port 5269, with `listeners.federation`.
    type: LoadBalancer
    # -- As for `service.xmpp`.
    externalTrafficPolicy: Local
    # -- As for `service.xmpp`.
    loadBalancerClass: ""
    # -- As for `service.xmpp`.
    loadBalancerSourceRanges: []
    # -- As for `service.xmpp`.
    proxyProtocolFrom: []
    # -- As for `service.xmpp`.
    annotations: {}

ingress:
  # -- The class of an Ingress for HTTPS, such as `nginx`. Without one there is no Ingress. It needs `service.http.tlsProxiesFrom`.
  className: ""
  # -- Its annotations. It has to let a WebSocket be silent for minutes, and files be as large as `config.uploads.max_file_bytes`.
  annotations: {}

# Routes of the Gateway API. The server sees the address of the gateway in place of its clients'.
gateway:
  # -- The listeners of a gateway that pass on port 5222 (TCPRoute), as `- {name: GATEWAY, sectionName: LISTENER}`.
  c2s: []
  # -- Those that pass on port 5223 (TLSRoute). They have to be in mode `Passthrough`.
  c2sTls: []
  # -- Those that pass on port 443 (TLSRoute). They have to be in mode `Passthrough`.
  https: []

# The certificate that clients see.
tls:
  # -- A Secret with `tls.crt` and `tls.key`. Without one, and without `issuerRef`, the server makes a certificate that no client trusts.
  existingSecret: ""
  # -- The issuer of cert-manager that signs a certificate for all hosts, as `{kind: ClusterIssuer, name: NAME}`.
  issuerRef: {}
  # -- Names in that certificate beside the hosts.
  dnsNames: []

# The certificate that the pods show each other. With more than one pod, one of both is required.
clusterTls:
  # -- A Secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate is for the name `rookery-cluster`.
  existingSecret: ""
  # -- Whether cert-manager makes the certificate, and an authority that signs nothing else.
  certManager: false

redis:
  # -- A Secret with what is needed to log in to Redis. Its addresses are set in `config.store.redis.urls`.
  existingSecret: ""
  # -- The key of the password in it.
  passwordKey: password
  # -- The key of the password of the Sentinels, if they have one.
  sentinelPasswordKey: ""
  # -- The key of the authorities that sign the certificates of Redis, if they are not known to everybody.
  caKey: ""

uploads:
  # -- A Secret with `key` and `secret` for the bucket that is set in `config.uploads.bucket`. Without one, the server uses the
  # pod's workload identity.
  bucketSecret: ""
  # -- A claim with access mode `ReadWriteMany` in which all pods keep the files, in place of a bucket.
  existingClaim: ""

persistence:
  # -- Whether what the server keeps outlives its pod. Turn it off for tests only.
  enabled: true
  # -- The size of each volume.
  size: 10Gi
  # -- Its storage class; the default one if it is left out.
  storageClass: ""
  # -- What becomes of the volumes when the release is deleted: `Retain` or `Delete`.
  whenDeleted: Retain
  # -- What becomes of the volume of a pod that is scaled away.
  whenScaled: Retain

backup:
  # -- Whether backups of all accounts are made, as `rookery backup create` does it. `persistence` has to be enabled.
  enabled: false
  # -- When, by the name of the file: each schedule replaces a file of its own, so that as many are kept as there are schedules.
  schedules: {daily: "17 2 * * *", weekly: "17 3 * * 1", monthly: "17 4 1 * *"}
  # -- The volume that they are written to, as a pod names it: `{persistentVolumeClaim: {claimName: backups}}`. The user 10001 has to be
  # able to write there.
  destination: {}
  # -- What each backup may use.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

# -- How long a pod may take to end. It has to be at least 10 seconds more than `shutdown.grace_seconds` and
# `shutdown.timeout_seconds` in `config` together.
terminationGracePeriodSeconds: 60

# -- The number of the first pod.
ordinalStart: 0

# -- What each pod may use. There is no limit for processors, since a node that is slowed down is taken for a lost one.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}

podDisruptionBudget:
  # -- Whether pods are evicted one after the other.
  enabled: true

updateGuard:
  # -- Whether an update of a cluster waits while a pod is not ready. This creates ValidatingAdmissionPolicies, which are
  # cluster-scoped: turn it off if you may not create those.
  enabled: true

spread:
  # -- Whether two pods may be on one node: `preferred` avoids it, `required` forbids it.
  nodes: preferred
  # -- Whether pods may be spread unevenly over zones: `ScheduleAnyway` or `DoNotSchedule`.
  zones: ScheduleAnyway

autoscaling:
  # -- Whether pods are added by the number of connections. None are removed, since a removed pod is listed as down until it is
  # decommissioned. Turn it on when you install: in a running release Kubernetes first goes down to one pod.
  enabled: false
  # -- `hpa` needs an adapter that serves the metric `rookery_connections` of pods; `keda` asks Prometheus.
  kind: hpa
  # -- The fewest pods.
  minReplicas: 3
  # -- The most pods.
  maxReplicas: 9
  # -- The target number of connections per pod. 0 derives it from the memory limit, with room for the clients of a pod that fails:
  # 12000 for 1 GiB, and at most 50000.
  connectionsPerPod: 0
  # -- The address of Prometheus, for `keda`.
  prometheusUrl: ""

networkPolicy:
  # -- Whether the pods accept and open only the connections that they need.
  enabled: true
  # -- Who may read the metrics and use the administration interface, as peers of a NetworkPolicy; at first the pods of the same
  # namespace.
  opsFrom:
    - podSelector: {}
  # -- Who may connect as a component.
  componentFrom:
    - podSelector: {}
  # -- The ports of others that the server may connect to: Redis, a bucket, and other servers whose port is neither 5269 nor 5270.
  egressPorts: [443, 6379]
  # -- Further rules for incoming connections.
  extraIngress: []
  # -- Further rules for outgoing connections.
  extraEgress: []

metrics:
  podMonitor:
    # -- Whether the Prometheus operator reads the metrics. `networkPolicy.opsFrom` has to let it in.
    enabled: false
    # -- How often.
    interval: 30s
    # -- Labels by which the operator finds it.
    labels: {}
  prometheusRule:
    # -- Whether the Prometheus operator gets the alerts.
    enabled: false
    # -- Labels by which the operator finds them.
    labels: {}
    # -- The URL at which you publish the runbooks of `docs/operations/alerts`. It is the base of each alert's `runbook_url`.
    runbookBaseUrl: ""
  dashboards:
    # -- Whether Grafana's sidecar gets the dashboards.
    enabled: false
    # -- Labels by which the sidecar finds them.
    labels: {grafana_dashboard: "1"}
    # -- Annotations, such as that for the folder.
    annotations: {}

# What `helm test` does: it reads the metrics, logs in, and has messages sent between the pods.
tests:
  # -- A Secret whose key `accounts` names two accounts, each a line with a JID and its password. `rookery user import` makes them from
  # the same list. Without it, only the metrics are read.
  accountsSecret: ""
  # -- The key of the authority in the Secret of the certificate, such as `ca.crt`, if it is not known to everybody.
  caKey: ""

# -- Annotations of the pods.
podAnnotations: {}
# -- Labels of the pods.
podLabels: {}
# -- The service account of the pods and the backup jobs. The server needs one only as its identity for a bucket.
serviceAccountName: ""
serviceAccount:
  # -- Whether the chart creates the service account. Its name is `serviceAccountName`, or else that of the StatefulSet.
  create: false
  # -- Its annotations, such as `eks.amazonaws.com/role-arn`.
  annotations: {}
# -- The priority class of the pods.
priorityClassName: ""
# -- Labels of the nodes that pods may be on.
nodeSelector: {}
# -- Taints that pods tolerate.
tolerations: []
# -- Further rules for the nodes that pods may be on. `podAntiAffinity` here takes the place of `spread.nodes`.
affinity: {}

# -- Variables of the environment, such as secrets for settings: `ROOKERY_FEATURES_EXTERNAL_SERVICES_SECRET`.
extraEnv: []
# -- Volumes of the pods, such as Secrets with the secrets of components.
extraVolumes: []
# -- Where they are mounted in the server's container.
extraVolumeMounts: []
# -- Containers beside the server, such as components, which reach it at `127.0.0.1:5347`.
extraContainers: []
# -- Containers that run before the server.
extraInitContainers: []
# -- Objects that are installed with the chart.
extraObjects: []
