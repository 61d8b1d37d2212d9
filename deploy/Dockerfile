# Builds the server image. Run `docker build --file deploy/Dockerfile --tag rookery .` in the repository root.
# Without Docker, `deploy/image/build` builds the same image.
FROM rust:1.89-slim-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends build-essential
WORKDIR /source
COPY . .
ARG SOURCE_REVISION=unknown
RUN cargo build --release --locked --package rookery-server
RUN deploy/image/root target/release/rookery /image

# `deploy/image/build` parses the rest of this file: keep one instruction per line, and lists in JSON form.
FROM scratch
ARG SOURCE_REVISION=unknown
COPY --from=build /image /
LABEL org.opencontainers.image.title="Rookery"
LABEL org.opencontainers.image.description="XMPP server for providers"
LABEL org.opencontainers.image.licenses="Apache-2.0"
LABEL org.opencontainers.image.version="0.4.0"
LABEL org.opencontainers.image.revision="$SOURCE_REVISION"
USER 10001:10001
WORKDIR /var/lib/rookery
ENV PATH=/usr/local/bin
ENV ROOKERY_DATA_DIR=/var/lib/rookery/data
VOLUME /var/lib/rookery
EXPOSE 5222 5223 5269 7280 9091
ENTRYPOINT ["rookery"]
CMD ["serve"]
