# Chart values. `helm/readme.py` turns each comment that begins with `# -- ` into a row of README.md.

# -- Install the chart's objects. For a parent chart's `condition: rookery.enabled`.
enabled: true

# -- Server settings, with the same keys as the configuration file. `config.host` is required and lists the XMPP
# domains. These settings override the ones that the chart generates.
config: {}

# -- Lets an upgrade [change the kind of store](#change-the-store) to this one: `embedded`, `postgres` or `redis`.
changeStoreTo: ""

configCheck:
  # -- Run `rookery check-config` in a [hook](#configuration-check) before each install, upgrade and rollback.
  enabled: true
  # -- Directories whose files the check does not read, because only the server's pods have them. With `/`, it reads no file, and
  # Helm looks up no Secret.
  skipPaths: [/vault/secrets]

# -- Number of pods. More than one requires `config.store.kind` to be `postgres` or `redis`.
replicaCount: 1

image:
  # -- Image repository.
  repository: rookery
  # -- Image tag. Defaults to the chart's `appVersion`.
  tag: ""
  # -- Image digest, such as `sha256:…`. Used instead of the tag.
  digest: ""
  # -- Image pull policy.
  pullPolicy: IfNotPresent
  # -- Image pull Secrets, as `- name: NAME`.
  pullSecrets: []

# -- Replaces `rookery` in the base name of all objects. The labels stay.
nameOverride: ""

# -- Overrides the base name of all objects, which is otherwise derived from the release name.
fullnameOverride: ""

# -- Labels for all objects.
commonLabels: {}

# -- Annotations for all objects.
commonAnnotations: {}

# -- [Patches](#patches) for fields that have no value, as `- {kind: KIND, name: NAME, merge: {…}}`.
patches: []

# -- Listen address. Use `[::]` for IPv6-only pods.
listenAddress: 0.0.0.0

# -- IP family policy of the Services, such as `PreferDualStack`. Dual stack needs `listenAddress: "[::]"`.
ipFamilyPolicy: ""

# -- IP families of the Services, such as `[IPv6, IPv4]`. The first cannot be changed later.
ipFamilies: []

# -- The address that a pod of a cluster advertises to the other pods: `name`, its DNS name, or `podIP`. With `podIP`, `listenAddress`
# must match the address family of the pod's first IP address: `[::]` for IPv6, `0.0.0.0` for IPv4.
advertise: name

listeners:
  # -- Accept client connections with STARTTLS on port 5222.
  c2s: true
  # -- Accept client connections with direct TLS on port 5223.
  c2sTls: true
  # -- Serve HTTPS on port 443: WebSocket, BOSH and file uploads.
  https: true
  # -- Enable federation (server-to-server) on port 5269.
  federation: false
  # -- Accept unencrypted component connections from other pods on port 5347. With several replicas, every component needs this.
  component: false

sip:
  # -- SIP domains, as `- {name: DOMAIN, proxy: "HOST:PORT"}`, optionally with `transport`, `trusted`, `format` and `maxMessageBytes`.
  # Empty turns the [SIP gateway](#sip-gateway) off.
  domains: []
  # -- Accept SIP over UDP and TCP on port 5060. The transports `udp` and `tcp` require it.
  plaintext: true
  # -- Accept SIP over TLS on port 5061, with the client-facing certificate. The transport `tls` requires it.
  tls: false
  # -- The host name or IP address at which the proxies reach the SIP Service. Defaults to its DNS name, `NAME-sip.NAMESPACE.svc`.
  advertise: ""
  # -- A Secret with the CA bundle for the proxies' certificates. Empty uses the system's CAs.
  caSecret: ""
  # -- Key of the CA bundle in that Secret.
  caKey: ca.crt

service:
  xmpp:
    # -- Service type for ports 5222 and 5223.
    type: LoadBalancer
    # -- `Local` preserves client IP addresses; `Cluster` hides them.
    externalTrafficPolicy: Local
    # -- Load balancer class. Empty uses the platform's default.
    loadBalancerClass: ""
    # -- Source networks allowed to connect, such as `192.0.2.0/24`. Empty allows all.
    loadBalancerSourceRanges: []
    # -- The addresses of load balancers that send the PROXY protocol, such as `10.0.0.0/8`.
    proxyProtocolFrom: []
    # -- Service annotations, such as the platform's load balancer options.
    annotations: {}
    # -- Service labels.
    labels: {}
    # -- Fixed node ports by port name, such as `{xmpp-client: 30222, xmpps-client: 30223}`.
    nodePorts: {}
    # -- The load balancer's IP address, on platforms that do not take it from an annotation.
    loadBalancerIP: ""
    # -- Addresses of Kubernetes nodes at which the Service is reachable too.
    externalIPs: []
    # -- Overrides `ipFamilyPolicy` for this Service.
    ipFamilyPolicy: ""
    # -- Overrides `ipFamilies` for this Service.
    ipFamilies: []
  http:
    # -- Service type for port 443. An Ingress needs `ClusterIP` only.
    type: LoadBalancer
    # -- The addresses of proxies that terminate TLS (an Ingress or a load balancer), such as `10.0.0.0/8`. If set, the pods serve
    # plain HTTP. The Service has port 80 for an Ingress, and port 443 for a load balancer.
    tlsProxiesFrom: []
    # -- As for `service.xmpp`.
    externalTrafficPolicy: Local
    # -- As for `service.xmpp`.
    loadBalancerClass: ""
    # -- As for `service.xmpp`.
    loadBalancerSourceRanges: []
    # -- As for `service.xmpp`.
    annotations: {}
    # -- As for `service.xmpp`.
    labels: {}
    # -- Fixed node ports by port name, such as `{https: 30443}`.
    nodePorts: {}
    # -- As for `service.xmpp`.
    loadBalancerIP: ""
    # -- As for `service.xmpp`.
    externalIPs: []
    # -- As for `service.xmpp`.
    ipFamilyPolicy: ""
    # -- As for `service.xmpp`.
    ipFamilies: []
  federation:
    # -- Service type for port 5269, with `listeners.federation`.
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
    # -- As for `service.xmpp`.
    labels: {}
    # -- Fixed node ports by port name, such as `{xmpp-server: 30269}`.
    nodePorts: {}
    # -- As for `service.xmpp`.
    loadBalancerIP: ""
    # -- As for `service.xmpp`.
    externalIPs: []
    # -- As for `service.xmpp`.
    ipFamilyPolicy: ""
    # -- As for `service.xmpp`.
    ipFamilies: []
  sip:
    # -- Service type for ports 5060 and 5061, with `sip.domains`.
    type: ClusterIP
    # -- `Local` preserves the source addresses, by which the gateway recognises its proxies.
    externalTrafficPolicy: Local
    # -- As for `service.xmpp`.
    loadBalancerClass: ""
    # -- As for `service.xmpp`.
    loadBalancerSourceRanges: []
    # -- As for `service.xmpp`.
    annotations: {}
    # -- As for `service.xmpp`.
    labels: {}
    # -- Fixed node ports by port name, such as `{sip-udp: 30060, sip-tcp: 30060, sip-tls: 30061}`.
    nodePorts: {}
    # -- As for `service.xmpp`.
    loadBalancerIP: ""
    # -- As for `service.xmpp`.
    externalIPs: []
    # -- As for `service.xmpp`.
    ipFamilyPolicy: ""
    # -- As for `service.xmpp`.
    ipFamilies: []

ingress:
  # -- Ingress class for HTTPS, such as `nginx`. Empty creates no Ingress. Requires `service.http.tlsProxiesFrom`.
  className: ""
  # -- Ingress annotations. The Ingress must allow WebSockets to idle for minutes, and request bodies up to `config.uploads.max_file_bytes`.
  annotations: {}

# Gateway API routes. The server sees the gateway's address instead of the client's.
gateway:
  # -- Gateway listeners to route to port 5222 (TCPRoute), as `- {name: GATEWAY, sectionName: LISTENER}`.
  c2s: []
  # -- Gateway listeners to route to port 5223 (TLSRoute). They must use TLS mode `Passthrough`.
  c2sTls: []
  # -- Gateway listeners to route to port 443 (TLSRoute). They must use TLS mode `Passthrough`.
  https: []

# The client-facing certificate.
tls:
  # -- A Secret with `tls.crt` and `tls.key`. Without this or `issuerRef`, the server generates a certificate that clients do not trust.
  existingSecret: ""
  # -- cert-manager issuer of the certificate for all hosts, as `{kind: ClusterIssuer, name: NAME}`.
  issuerRef: {}
  # -- Additional DNS names for that certificate.
  dnsNames: []

# The certificate for mutual TLS between pods. A cluster requires one of these two values.
clusterTls:
  # -- A Secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate must be valid for the name `rookery-cluster`.
  existingSecret: ""
  # -- Have cert-manager issue the certificate from a dedicated CA.
  certManager: false

postgres:
  # -- A Secret with the PostgreSQL connection URL, including the password. Overrides `config.store.postgres.url`.
  existingSecret: ""
  # -- Key of the URL in that Secret. Defaults to `uri`.
  urlKey: ""
  # -- Key of a password in that Secret. If set, the URL comes from `config.store.postgres.url` instead.
  passwordKey: ""
  # -- A Secret whose `ca.crt` verifies PostgreSQL's certificate, if that comes from a private CA.
  caSecret: ""

redis:
  # -- A Secret with the Redis credentials. Set the Redis addresses in `config.store.redis.urls`.
  existingSecret: ""
  # -- Key of the Redis password in that Secret.
  passwordKey: password
  # -- Key of the Sentinel password, if there is one.
  sentinelPasswordKey: ""
  # -- Key of the CA bundle for Redis, if its certificates come from a private CA.
  caKey: ""

storeKey:
  # -- A Secret with the [keys that encrypt](#encrypt-the-stored-keys) the server's keys in the store.
  existingSecret: ""
  # -- Key of the key file in that Secret.
  key: keys

uploads:
  # -- A Secret with `key` and `secret` for the bucket that is set in `config.uploads.bucket`. Without one, the server uses the
  # pod's workload identity.
  bucketSecret: ""
  # -- A `ReadWriteMany` PersistentVolumeClaim that all pods share for uploads, instead of a bucket.
  existingClaim: ""

webhooks:
  # -- A Secret whose key `secret` signs the requests to the URLs in `config.webhooks`. It is mounted at `/etc/rookery/webhooks`, so it
  # can also hold the file for `config.webhooks.ca`.
  existingSecret: ""

directories:
  # -- Secrets with the passwords, keys and CAs of the [directories](#directories) in `config.directory`. Each is mounted at
  # `/etc/rookery/directories/NAME`.
  existingSecrets: []

persistence:
  # -- Keep the data directory on a persistent volume. Disable only for tests.
  enabled: true
  # -- The size of each volume.
  size: 10Gi
  # -- StorageClass of the volumes. Empty uses the default class.
  storageClass: ""
  # -- Labels of the volume claims. They cannot be changed later.
  labels: {}
  # -- Annotations of the volume claims. They cannot be changed later.
  annotations: {}
  # -- Volume retention policy when the release is deleted: `Retain` or `Delete`.
  whenDeleted: Retain
  # -- Volume retention policy on scale-down: `Retain` or `Delete`.
  whenScaled: Retain

backup:
  # -- Run scheduled [backups](#backups). With the embedded store, this requires `persistence.enabled`.
  enabled: false
  # -- Cron schedules, keyed by the name of their series of backups. `null` removes one.
  schedules: {daily: "17 2 * * *", weekly: "17 3 * * 1", monthly: "17 4 1 * *"}
  # -- Number of generations to keep of each series; 7 for a series that is not listed.
  keep: {daily: 7, weekly: 4, monthly: 6}
  # -- Time zone of the schedules, such as `Europe/Berlin`. Defaults to that of the Kubernetes control plane.
  timeZone: ""
  # -- Start no scheduled backups for now.
  suspend: false
  # -- Include the uploaded files even if they are in a bucket. Those on a volume are included anyway.
  uploads: false
  # -- Leave the uploaded files out.
  noUploads: false
  # -- Volume source for the backups, such as `{persistentVolumeClaim: {claimName: backups}}`. It must be writable by
  # the pods' user or group.
  destination: {}
  bucket:
    # -- An S3 bucket for the backups, instead of a volume.
    name: ""
    # -- Prefix of the objects' names, such as `production/`. Releases that share a bucket each need their own.
    prefix: ""
    # -- URL of its service. Empty uses Amazon S3.
    endpoint: ""
    # -- Its region.
    region: ""
  # -- A Secret with `key` and `secret` for that bucket. Without one, the jobs use their workload identity.
  bucketSecret: ""
  # -- Time after which a backup or restore job is stopped, so that it does not block later ones.
  deadlineSeconds: 21600
  # -- Age of the newest backup at which `RookeryBackupTooOld` fires. 0 derives it from the schedules: 36 with a daily one.
  maxAgeHours: 0
  # -- Annotations of the backup and restore pods, for example for a service mesh.
  podAnnotations: {}
  # -- Labels of the backup and restore pods.
  podLabels: {}
  # -- Resource requests and limits of a backup or restore job.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

restore:
  # -- The backup to [restore](#restore) into an empty store: `latest`, a series such as `daily`, or a file name.
  from: ""

# -- Time that a pod gets to shut down. Must be at least `config.shutdown.grace_seconds` plus
# `config.shutdown.timeout_seconds` plus 10.
terminationGracePeriodSeconds: 60

# -- Update strategy of the StatefulSet, such as `{type: OnDelete}`. The default is a rolling update.
updateStrategy: {}

# -- Time that an updated pod must be ready before the next one is replaced.
minReadySeconds: 10

# -- Number of old revisions that the StatefulSet keeps.
revisionHistoryLimit: 10

# -- Fields that override those of the startup probe, such as `failureThreshold`.
startupProbe: {}
# -- Fields that override those of the liveness probe.
livenessProbe: {}
# -- Fields that override those of the readiness probe.
readinessProbe: {}

# -- Whether the platform assigns the user and group ids instead of 10001: `always`, `never`, or `auto` for on OpenShift only.
assignedIds: auto
# -- Fields that override those of the security context of all pods, which meets the Pod Security Standard `restricted`.
podSecurityContext: {}
# -- Fields that override those of the security context of all containers with the server's image.
securityContext: {}

# -- Ordinal of the first pod.
ordinalStart: 0

# -- Resource requests and limits of each pod. There is no CPU limit, because a throttled node can be declared dead.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}

podDisruptionBudget:
  # -- Create a PodDisruptionBudget that allows one eviction at a time.
  enabled: true

updateGuard:
  # -- Pause a cluster's rolling update while a pod is not ready. This creates ValidatingAdmissionPolicies, which are
  # cluster-scoped: turn it off if you may not create those.
  enabled: true

spread:
  # -- Pod anti-affinity: `preferred` avoids two pods on one Kubernetes node, `required` forbids it.
  nodes: preferred
  # -- `whenUnsatisfiable` of the topology spread constraint for zones: `ScheduleAnyway` or `DoNotSchedule`.
  zones: ScheduleAnyway

autoscaling:
  # -- Add pods as the load grows, and move sessions to them. See [Scaling](../../docs/operations/scaling.md).
  enabled: false
  # -- Also remove pods, one at a time. The pods then get the right to read their number from the Kubernetes API.
  scaleDown: false
  # -- `hpa` creates a HorizontalPodAutoscaler, and `keda` a ScaledObject.
  kind: hpa
  # -- `connections`, `cpu` or both. With `hpa`, `connections` needs a metrics adapter that serves the pod metric `rookery_connections`.
  signals: [connections]
  # -- The target CPU use, in percent of `resources.requests.cpu`.
  cpuPercent: 50
  # -- Minimum number of pods.
  minReplicas: 3
  # -- Maximum number of pods.
  maxReplicas: 9
  # -- The target number of connections per pod. 0 derives it from the memory limit, with room for the clients of a pod that fails:
  # 12000 for 1 GiB, and at most 50000.
  connectionsPerPod: 0
  # -- Prometheus URL, for `keda` with `connections`.
  prometheusUrl: ""
  # -- Merged into the autoscaler's `behavior`, which sets its waits.
  behavior: {}

networkPolicy:
  # -- Create a NetworkPolicy that allows only the required ingress and egress traffic.
  enabled: true
  # -- NetworkPolicy peers allowed to reach the metrics and the admin API. Defaults to the pods in the same
  # namespace.
  opsFrom:
    - podSelector: {}
  # -- NetworkPolicy peers allowed to connect as components.
  componentFrom:
    - podSelector: {}
  # -- NetworkPolicy peers allowed to send SIP. Empty allows the addresses that `sip.domains` trusts.
  sipFrom: []
  # -- Allowed egress ports: for the store, a bucket, and federated servers on ports other than 5269 and 5270.
  egressPorts: [443, 5432, 6379]
  # -- Additional ingress rules.
  extraIngress: []
  # -- Additional egress rules.
  extraEgress: []

metrics:
  podMonitor:
    # -- Create a PodMonitor for the Prometheus operator. `networkPolicy.opsFrom` must admit Prometheus.
    enabled: false
    # -- Scrape interval.
    interval: 30s
    # -- Labels that the operator selects the PodMonitor by.
    labels: {}
  prometheusRule:
    # -- Create PrometheusRules with the alerts and recording rules.
    enabled: false
    # -- Labels that the operator selects the PrometheusRules by.
    labels: {}
    # -- The URL at which you publish the runbooks of `docs/operations/alerts`. It is the base of each alert's `runbook_url`.
    runbookBaseUrl: ""
  dashboards:
    # -- Create dashboard ConfigMaps for the Grafana sidecar.
    enabled: false
    # -- Labels that the sidecar selects the ConfigMaps by.
    labels: {grafana_dashboard: "1"}
    # -- ConfigMap annotations, such as the Grafana folder.
    annotations: {}

# A pod that uses the server as a client would, for the [availability alerts](../../docs/operations/on-call.md#the-probe).
probe:
  # -- Run the probe. With `metrics.podMonitor`, Prometheus scrapes it.
  enabled: false
  # -- A Secret whose key `accounts` lists two accounts, one `JID PASSWORD` per line. Use others than in `tests.accountsSecret`.
  accountsSecret: ""
  # -- The public client address, as `HOST:PORT`. Defaults to the first account's domain.
  server: ""
  # -- Key of the CA certificate in the TLS Secret, such as `ca.crt`, if the CA is private.
  caKey: ""
  # -- Further arguments of `rookery check probe`, such as `--skip=upload`.
  args: []

# `helm test` checks the configuration and the metrics, logs in, and sends messages between the pods.
tests:
  # -- A Secret whose key `accounts` lists two accounts, one `JID PASSWORD` per line. `rookery user import` creates them from
  # the same list. Without it, nothing logs in.
  accountsSecret: ""
  # -- Key of the CA certificate in the TLS Secret, such as `ca.crt`, if the CA is private.
  caKey: ""

# -- Pod annotations.
podAnnotations: {}
# -- Pod labels.
podLabels: {}
# -- The service account of the pods and the backup jobs. The server needs one as its identity for a bucket, and uses it for `autoscaling.scaleDown`.
serviceAccountName: ""
serviceAccount:
  # -- Create the service account. Its name is `serviceAccountName`, or else that of the StatefulSet.
  create: false
  # -- Service account annotations, such as `eks.amazonaws.com/role-arn`.
  annotations: {}
# -- The priority class of the pods.
priorityClassName: ""
# -- Node selector of the pods.
nodeSelector: {}
# -- Tolerations of the pods.
tolerations: []
# -- Additional affinity rules. A `podAntiAffinity` here replaces `spread.nodes`.
affinity: {}
# -- Topology spread constraints that replace `spread.zones`. `labelSelector` defaults to the server's pods.
topologySpreadConstraints: []
# -- Runtime class of all pods.
runtimeClassName: ""
# -- Scheduler of all pods.
schedulerName: ""
# -- DNS policy of all pods.
dnsPolicy: ""
# -- DNS options of all pods.
dnsConfig: {}
# -- Additional entries of `/etc/hosts` in all pods.
hostAliases: []

# -- Additional environment variables, for example for secret settings such as `ROOKERY_FEATURES_EXTERNAL_SERVICES_SECRET`.
extraEnv: []
# -- Secrets and ConfigMaps whose keys become environment variables, as `- secretRef: {name: NAME}`.
extraEnvFrom: []
# -- Additional volumes, such as Secrets for components.
extraVolumes: []
# -- Additional volume mounts of the server container.
extraVolumeMounts: []
# -- Sidecar containers. A component can be a sidecar (at `127.0.0.1:5347`) with one replica only, because its copies would disconnect each other.
extraContainers: []
# -- Additional init containers.
extraInitContainers: []
# -- Additional Kubernetes objects to install with the release.
extraObjects: []
