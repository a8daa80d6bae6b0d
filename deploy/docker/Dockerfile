# Build from the repository root. The targets are announcer, cli, redis and example:
#
#     docker build -f deploy/docker/Dockerfile --target announcer -t imq-announcer .
#
# All stages use Debian 12, so they have the same glibc.

FROM rust:1.100.1-bookworm AS build
WORKDIR /build
COPY Cargo.toml Cargo.lock build.rs ./
COPY src src
COPY crates crates
RUN cargo build --locked --profile broker -p imqueue-announcer -p imqueue-promoter -p imqueue-unicaster
RUN cargo build --locked --release -p imqueue-udp-cluster

# The sidecar. The Helm chart also copies `drain` and the module from here.
FROM debian:12.15-slim AS announcer
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /build/target/broker/imq-announcer /usr/local/bin/
COPY --from=build /build/target/broker/libunicaster.so /usr/local/lib/unicaster.so
COPY LICENSE THIRD-PARTY-NOTICES.txt /usr/share/doc/imqueue-udp-cluster/
USER 65534
ENTRYPOINT ["imq-announcer"]

# A broker for Docker networks: Redis with the broadcast module. It drains itself before stopping.
# Set IMQ_ANNOUNCER_PASSWORD, which becomes the Redis password.
FROM redis:7.4.12-bookworm AS redis
COPY --from=build /build/target/broker/imq-announcer /usr/local/bin/
COPY --from=build /build/target/broker/libpromoter.so /usr/local/lib/promoter.so
COPY deploy/docker/drain-on-stop.sh /usr/local/bin/
COPY LICENSE THIRD-PARTY-NOTICES.txt /usr/share/doc/imqueue-udp-cluster/
# The redis user. Compose 2.40.1 can only copy secrets if every image has a numeric user and no group.
USER 999
ENTRYPOINT ["drain-on-stop.sh"]
CMD ["redis-server", "--appendonly", "yes", "--aof-use-rdb-preamble", "no", "--loadmodule", "/usr/local/lib/promoter.so"]

# `doctor` and the dashboard.
FROM node:26.15.1-bookworm-slim AS cli
WORKDIR /app
COPY package.json package-lock.json ./
RUN npm ci --omit=dev --omit=peer --omit=optional --ignore-scripts && npm cache clean --force
COPY index.js binding.js ./
COPY lib lib
# `doctor` links to these pages.
COPY docs docs
COPY --from=build /build/target/release/libimqueue_udp_cluster.so addon.node
COPY LICENSE THIRD-PARTY-NOTICES.txt /usr/share/doc/imqueue-udp-cluster/
ENV NAPI_RS_NATIVE_LIBRARY_PATH=/app/addon.node
USER 65534
ENTRYPOINT ["node", "lib/cli/index.js"]

# The example service and client. @imqueue/rpc is a dev dependency and needs a compiler.
FROM node:26.15.1-bookworm AS example
WORKDIR /app
COPY --from=cli /app ./
RUN npm ci
COPY examples examples
# Used by the pods in `npx jest release/kubernetes`.
COPY harness harness
ENV NAPI_RS_NATIVE_LIBRARY_PATH=/app/addon.node
USER 65534
CMD ["node", "examples/service.js"]
