# An image with `plimsoll` and nothing else: docker build -t plimsoll -f packaging/Dockerfile .
FROM docker.io/library/rust:1-bookworm AS build
WORKDIR /source
COPY . .
# Static, with the allocator of glibc: with musl's a commit takes 1.4 times the processor time.
RUN target="$(rustc -vV | sed -n 's/^host: //p')" \
    && RUSTFLAGS="-C target-feature=+crt-static" cargo build --profile dist --locked --target "$target" -p plimsoll-cli \
    && strip --strip-debug "target/$target/dist/plimsoll" -o /plimsoll \
    && mkdir -m 0700 /cluster

FROM scratch
COPY --from=build /plimsoll /plimsoll
COPY --from=build --chown=65532:65532 /cluster /cluster
USER 65532:65532
VOLUME /cluster
EXPOSE 7400/udp 7480/tcp
ENTRYPOINT ["/plimsoll"]
