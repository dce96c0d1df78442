# The runtime image, from source. `docker compose up -d` builds it, or in the root of the repository:
#
#   docker build -f deploy/Dockerfile -t tidelog:local .
#
# docs/operating/operations.md lists the arguments. An empty one has its default. Nothing here needs BuildKit.
ARG TIDELOG_BUILD_BASE
ARG TIDELOG_RUNTIME_BASE

FROM ${TIDELOG_BUILD_BASE:-rust:1.100-bookworm} AS tools
RUN apt-get update && apt-get install -y --no-install-recommends g++ clang libclang-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /src

# The workspace with empty crates. It stays the same when their code changes, so Docker keeps the compiled libraries and RocksDB.
FROM tools AS outline
COPY . .
RUN mkdir /outline \
    && find . \( -name Cargo.toml -o -name lib.rs -o -path '*/src/bin/*.rs' -o -name main.rs -o -name '*.rs' ! -path '*/src/*' \) \
        -exec cp --parents -t /outline {} + \
    && find /outline -name '*.rs' -exec truncate -s 0 {} + \
    && echo 'fn main() {}' | tee /outline/crates/cli/src/main.rs /outline/crates/*/build.rs \
    && cp -r --parents .cargo Cargo.lock crates/rocksdb-build /outline

FROM tools AS build
ARG TIDELOG_PROFILE
COPY --from=outline /outline .
RUN cargo build --locked --profile "${TIDELOG_PROFILE:-release}"
COPY proto proto
COPY crates crates
# Cargo compares times, and would take the empty crates for newer than these files.
RUN find crates -name '*.rs' ! -path 'crates/rocksdb-build/*' -exec touch {} + \
    && cargo build --locked --profile "${TIDELOG_PROFILE:-release}" \
    && strip -o /tidelog target/*/tidelog \
    && rm -r target

FROM ${TIDELOG_RUNTIME_BASE:-debian:bookworm-slim}
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates haproxy libstdc++6 && rm -rf /var/lib/apt/lists/*
COPY --from=build /tidelog /usr/local/bin/tidelog
COPY deploy/haproxy.cfg /etc/haproxy/tidelog.cfg
RUN chmod 644 /etc/haproxy/tidelog.cfg && install -d -o 10001 -g 10001 -m 0700 /var/lib/tidelog
USER 10001:10001
VOLUME /var/lib/tidelog
EXPOSE 7171 7172 7173
ENTRYPOINT ["/usr/local/bin/tidelog"]
CMD ["server"]
