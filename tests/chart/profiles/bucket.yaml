# A cluster with uploads in a bucket, an Ingress that terminates TLS, and autoscaling.
config:
  host: [{name: example.org}]
  store: {kind: redis, redis: {urls: ["redis://redis:6379"]}}
  uploads: {bucket: {name: chat, endpoint: "https://s3.example.net", region: eu}}
clusterTls: {certManager: true}
uploads: {bucketSecret: bucket}
service: {http: {type: ClusterIP, tlsProxiesFrom: [10.0.0.0/8]}}
ingress: {className: nginx, annotations: {nginx.ingress.kubernetes.io/proxy-read-timeout: "900"}}
autoscaling: {enabled: true}
