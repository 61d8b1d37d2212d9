# A primary and two standbys, one of which must confirm each commit. stores.py creates the namespace and the Secret.
apiVersion: v1
kind: Service
metadata: {name: primary, namespace: postgres}
spec:
  selector: {statefulset.kubernetes.io/pod-name: postgres-0}
  ports: [{port: 5432}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres, namespace: postgres}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      nodeSelector: {kubernetes.io/hostname: node-3}
      securityContext: {runAsUser: 65534, fsGroup: 65534}
      containers:
        - name: postgres
          image: localhost/postgres:test
          env:
            - {name: PGDATA, value: /data/postgres}
            - {name: PGPASSWORD, value: test-password}
            - {name: PGCONNECT_TIMEOUT, value: "5"}
          command: [sh, -ec]
          args:
            - |
              if [ ! -d "$PGDATA" ] && [ "$HOSTNAME" = postgres-0 ]; then
                echo "$PGPASSWORD" >/data/password
                initdb --no-sync --encoding=UTF8 --locale=C --auth=scram-sha-256 --pwfile=/data/password
                printf 'hostssl %s all all scram-sha-256\n' all replication >>"$PGDATA/pg_hba.conf"
              fi
              until [ -d "$PGDATA" ]; do
                pg_basebackup --host=primary.postgres --pgdata="$PGDATA" --write-recovery-conf --checkpoint=fast --no-sync ||
                  busybox sleep 0.5
              done
              # The kubelet makes the volume writable for the group at each mount, which PostgreSQL refuses.
              busybox chmod 700 "$PGDATA"
              exec postgres -c listen_addresses='*' -c unix_socket_directories= -c jit=off \
                -c synchronous_standby_names='ANY 1 (*)' -c wal_keep_size=256MB \
                -c ssl=on -c ssl_cert_file=/tls/tls.crt -c ssl_key_file=/tls/tls.key
          readinessProbe:
            tcpSocket: {port: 5432}
            periodSeconds: 1
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /tls}
      volumes: [{name: tls, secret: {secretName: tls, defaultMode: 0640}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
