# An image with one static program: docker build -t plimsoll -f packaging/Dockerfile .
# docs/operate/cluster.md shows how to build it around a program with your own thunks.
FROM docker.io/library/rust:1.100 AS build
ARG PACKAGE=plimsoll-cli
ARG BINARY=plimsoll
ARG PLIMSOLL_COMMIT
# The settings of the profile `dist`, which another workspace lacks. Overflow checks decide what a
# thunk does, so they must be the same on all nodes.
ENV CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS=true \
    CARGO_PROFILE_RELEASE_LTO=thin \
    CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1
WORKDIR /source
COPY . .
# Static, with the allocator of glibc: with musl's a commit takes 1.4 times the processor time.
RUN target="$(rustc -vV | sed -n 's/^host: //p')" \
    && RUSTFLAGS="-C target-feature=+crt-static" cargo build --release --locked --target "$target" -p "$PACKAGE" --bin "$BINARY" \
    && strip --strip-debug "target/$target/release/$BINARY" -o /plimsoll \
    && mkdir -m 0700 /empty

FROM scratch
COPY --from=build /plimsoll /plimsoll
# For backups to object stores.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build --chown=65532:65532 /empty /cluster
# Commands that read a stopped node's directory work on a temporary copy.
COPY --from=build --chown=65532:65532 /empty /tmp
USER 65532:65532
VOLUME /cluster
EXPOSE 7400/udp 7443/tcp 7480/tcp
ENTRYPOINT ["/plimsoll"]
