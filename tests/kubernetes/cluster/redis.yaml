# A primary and two replicas. They run on node-3, which no scenario drains or disconnects.
apiVersion: v1
kind: Namespace
metadata: {name: redis}
---
apiVersion: v1
kind: Service
metadata: {name: primary, namespace: redis}
spec:
  selector: {statefulset.kubernetes.io/pod-name: redis-0}
  ports: [{port: 6379}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis, namespace: redis}
spec:
  replicas: 3
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      nodeSelector: {kubernetes.io/hostname: node-3}
      securityContext: {runAsUser: 65534, fsGroup: 65534}
      containers:
        - name: redis
          image: localhost/redis:test
          env: [{name: REDISCLI_AUTH, value: test-password}]
          command: [busybox, sh, -c]
          args:
            - |
              [ "$HOSTNAME" = redis-0 ] || set -- --replicaof primary.redis 6379
              exec redis-server --dir /data --appendonly yes --appendfsync always --save "" --repl-diskless-sync-delay 0 \
                --requirepass "$REDISCLI_AUTH" --masterauth "$REDISCLI_AUTH" "$@"
          readinessProbe:
            tcpSocket: {port: 6379}
            periodSeconds: 1
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
