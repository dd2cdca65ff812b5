# From the top of the tree: docker build -f scripts/deploy/Dockerfile -t localhost/dynamo .
# `cargo xtask image` makes the last stage alone, from programs that it builds outside a container.

FROM docker.io/library/rust:1.100-bookworm AS build
RUN apt-get update \
    && apt-get install --yes --no-install-recommends libclang-dev \
    && rustup component add clippy rustfmt
# `--build-arg PROFILE=release` skips the training: the build is quicker, and the programs are slower.
ARG PROFILE=dist
RUN if [ "$PROFILE" = dist ]; then rustup component add llvm-tools; fi
WORKDIR /source
COPY . .
# The caches keep RocksDB and the compiled libraries for the next build. Cargo judges a source by its time,
# and a copied file may be older than the programs of another checkout in the cache.
RUN --mount=type=cache,target=/root/.cache/dynamo \
    --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/source/target,sharing=locked \
    find . -path ./target -prune -o -type f -exec touch {} + \
    && cargo xtask image --profile "$PROFILE" --files /image

FROM scratch
COPY --from=build /image/root/ /
COPY --from=build --chown=65532:65532 /image/state/ /var/lib/
USER 65532:65532
ENV PATH=/usr/bin DYNAMO_HTTP_ADDRESS=0.0.0.0:8100 DYNAMO_REDIS_ADDRESS=0.0.0.0:6379
EXPOSE 6379/tcp 7100/udp 8100/tcp
VOLUME /var/lib/dynamo
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m CMD ["dynamo-node", "ready"]
ENTRYPOINT ["dynamo-node"]
CMD ["run", "--single-node", "/var/lib/dynamo"]
