# A standalone server for one domain, with a certificate from Let's Encrypt. The domain must resolve to this machine.
#
#   export DOMAIN=example.org CONTACT=mailto:admin@example.org
#   docker compose --file deploy/compose/alone.yaml up --build --wait
#   docker compose --file deploy/compose/alone.yaml exec rookery rookery user add alice@example.org
#
# All data is in the volume `rookery`.
name: rookery

services:
  rookery:
    image: rookery
    build: {context: ../.., dockerfile: deploy/Dockerfile}
    restart: unless-stopped
    environment:
      ROOKERY_HOST: ${DOMAIN:?the domain that is served}
      ROOKERY_LISTENER_C2S_ADDRESS: 0.0.0.0:5222
      ROOKERY_LISTENER_C2S_TLS_ADDRESS: 0.0.0.0:5223
      ROOKERY_LISTENER_HTTP_ADDRESS: 0.0.0.0:5280
      ROOKERY_LISTENER_HTTP_TLS_ADDRESS: 0.0.0.0:5443
      ROOKERY_LISTENER_HTTP_URL: https://${DOMAIN}
      ROOKERY_FEDERATION_ADDRESS: 0.0.0.0:5269
      # No load balancer routes clients by the container's health.
      ROOKERY_SHUTDOWN_GRACE_SECONDS: "0"
      ROOKERY_ACME_ENABLED: "true"
      ROOKERY_ACME_CONTACT: ${CONTACT:?whom the authority writes to, as mailto:NAME@DOMAIN}
    ports: ["80:5280", "443:5443", "5222:5222", "5223:5223", "5269:5269"]
    volumes: ["rookery:/var/lib/rookery"]
    ulimits: {nofile: 1048576}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck:
      test: [CMD, rookery, check, ready]
      interval: 30s
      timeout: 10s
      start_period: 10m
      start_interval: 5s
    stop_grace_period: 60s

volumes: {rookery: {}}
