# A three-node cluster with PostgreSQL, for experiments. The Docker equivalent of `make cluster STORE=postgres`.
#
#   docker compose --file deploy/compose/postgres.yaml up --build --wait
#   docker compose --file deploy/compose/postgres.yaml exec node-1 rookery user add alice@localhost --password PASSWORD
#   docker compose --file deploy/compose/postgres.yaml exec node-1 rookery cluster status
#   docker compose --file deploy/compose/postgres.yaml cp node-1:/var/lib/rookery/data/tls/ca.pem .
#
# Node N listens on ports 1N222 (STARTTLS), 1N223 (direct TLS), 1N443 (web chat: https://localhost:11443/) and 1N091
# (metrics), on loopback only. Clients must trust the CA in ca.pem.
# `down --volumes` stops the cluster and deletes its data.
name: rookery-postgres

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
    ROOKERY_STORE_KIND: postgres
    ROOKERY_STORE_POSTGRES_URL: postgresql://rookery@postgres/rookery?sslmode=disable
    # This PostgreSQL has no standby.
    ROOKERY_STORE_POSTGRES_DURABILITY: restart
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
  postgres:
    image: postgres:17
    # Only these containers can reach it.
    environment: {POSTGRES_USER: rookery, POSTGRES_HOST_AUTH_METHOD: trust}
    healthcheck: {test: [CMD, pg_isready, --host=127.0.0.1, --username=rookery], interval: 2s, timeout: 2s, retries: 30}
    volumes: ["postgres:/var/lib/postgresql/data"]

  # This node generates the client-facing certificate that all nodes use.
  node-1:
    <<: *node
    depends_on: {postgres: {condition: service_healthy}}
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

volumes: {certificate: {}, postgres: {}, node-1: {}, node-2: {}, node-3: {}}
