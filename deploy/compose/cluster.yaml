# A three-node cluster with Redis, for experiments. The Docker equivalent of `make cluster`.
#
#   docker compose --file deploy/compose/cluster.yaml up --build --wait
#   docker compose --file deploy/compose/cluster.yaml exec node-1 rookery user add alice@localhost --password PASSWORD
#   docker compose --file deploy/compose/cluster.yaml exec node-1 rookery cluster status
#   docker compose --file deploy/compose/cluster.yaml cp node-1:/var/lib/rookery/data/tls/ca.pem .
#
# Node N listens on ports 1N222 (STARTTLS), 1N223 (direct TLS), 1N443 (web chat: https://localhost:11443/) and 1N091
# (metrics), on loopback only. Clients must trust the CA in ca.pem. `--profile monitoring` before `up` also starts
# Prometheus with the alerts (http://localhost:10090) and Grafana with the dashboards (http://localhost:10030).
# `down --volumes` stops the cluster and deletes its data.
name: rookery-cluster

x-node: &node
  image: rookery
  build: {context: ../.., dockerfile: deploy/Dockerfile}
  depends_on: {node-1: {condition: service_healthy}}
  environment: &environment
    ROOKERY_HOST: localhost
    ROOKERY_LISTENER_C2S_ADDRESS: 0.0.0.0:5222
    ROOKERY_LISTENER_C2S_TLS_ADDRESS: 0.0.0.0:5223
    ROOKERY_LISTENER_HTTP_TLS_ADDRESS: 0.0.0.0:5443
    ROOKERY_LISTENER_HTTP_PAGE: "true"
    ROOKERY_LISTENER_OPS_ADDRESS: 0.0.0.0:9091
    ROOKERY_STORE_KIND: redis
    ROOKERY_STORE_REDIS_URLS: redis://redis:6379
    ROOKERY_STORE_REDIS_DURABILITY: reply
    ROOKERY_CLUSTER_LISTEN: 0.0.0.0:7280
    ROOKERY_CLUSTER_PEERS: node-1:7280,node-2:7280,node-3:7280
    # Only these containers can reach the ports on their network.
    ROOKERY_CLUSTER_PLAINTEXT: "true"
    # No load balancer routes clients by the containers' health.
    ROOKERY_SHUTDOWN_GRACE_SECONDS: "0"
  # The check exits with 0 once the node has joined the cluster.
  healthcheck: {test: [CMD, rookery, check, ready], interval: 2s, timeout: 2s, retries: 30}
  stop_grace_period: 60s

services:
  redis:
    image: redis:7
    command: [redis-server, --save, ""]
    healthcheck: {test: [CMD, redis-cli, ping], interval: 2s, timeout: 2s, retries: 30}

  # This node generates the client-facing certificate that all nodes use.
  node-1:
    <<: *node
    depends_on: {redis: {condition: service_healthy}}
    environment: {<<: *environment, ROOKERY_CLUSTER_ADVERTISE: "node-1:7280"}
    ports: ["127.0.0.1:11222:5222", "127.0.0.1:11223:5223", "127.0.0.1:11443:5443", "127.0.0.1:11091:9091"]
    volumes: ["node-1:/var/lib/rookery/data", "certificate:/var/lib/rookery/data/tls"]

  node-2:
    <<: *node
    environment: {<<: *environment, ROOKERY_CLUSTER_ADVERTISE: "node-2:7280"}
    ports: ["127.0.0.1:12222:5222", "127.0.0.1:12223:5223", "127.0.0.1:12443:5443", "127.0.0.1:12091:9091"]
    volumes: ["node-2:/var/lib/rookery/data", "certificate:/var/lib/rookery/data/tls"]

  node-3:
    <<: *node
    environment: {<<: *environment, ROOKERY_CLUSTER_ADVERTISE: "node-3:7280"}
    ports: ["127.0.0.1:13222:5222", "127.0.0.1:13223:5223", "127.0.0.1:13443:5443", "127.0.0.1:13091:9091"]
    volumes: ["node-3:/var/lib/rookery/data", "certificate:/var/lib/rookery/data/tls"]

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [monitoring]
    ports: ["127.0.0.1:10090:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ../../helm/rookery/rules:/etc/prometheus/rules:ro

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [monitoring]
    ports: ["127.0.0.1:10030:3000"]
    # Reachable only from this machine.
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true", GF_AUTH_ANONYMOUS_ORG_ROLE: Admin}
    volumes:
      - ./grafana/datasources.yaml:/etc/grafana/provisioning/datasources/rookery.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/rookery.yaml:ro
      - ../../helm/rookery/dashboards:/var/lib/grafana/dashboards:ro

volumes: {certificate: {}, node-1: {}, node-2: {}, node-3: {}}
