# In a checkout:                  docker build --file deploy/docker/Dockerfile --tag tigerchat .
# In an unpacked release archive: the same with --target archive, which compiles and pulls nothing.
FROM scratch AS settings
USER 65532:65532
# [::] is every address of IPv4 and IPv6.
ENV PATH=/usr/local/bin \
    TIGERCHAT_LISTEN_PEERS=[::]:7877 \
    TIGERCHAT_LISTEN_CLIENTS=[::]:7878 \
    TIGERCHAT_LISTEN_ADMIN=[::]:7880
EXPOSE 7877 7878 7878/udp 7880
HEALTHCHECK --interval=5s --timeout=10s --start-period=5m CMD ["/usr/local/bin/tigerchat", "probe"]
ENTRYPOINT ["/usr/local/bin/tigerchat"]
CMD ["serve", "--config", "/etc/tigerchat/tigerchat.toml"]

FROM settings AS archive
COPY bin /usr/local/bin

FROM scratch AS source
COPY . /source

FROM docker.io/library/rust:1.100-bookworm AS build
WORKDIR /source
COPY --from=source /source .
RUN triple="$(rustc --print host-tuple)" \
    && cargo build --locked --release --config .cargo/static.toml --package io-real --target "$triple" \
    && cargo build --locked --release --config .cargo/static.toml --manifest-path services/Cargo.toml --target "$triple" \
    && install -D -t /image/usr/local/bin "target/$triple/release/tigerchat" \
        "services/target/$triple/release/tigerchat-relay" "services/target/$triple/release/tigerchat-matrix" \
        "services/target/$triple/release/tigerchat-search" \
    && ln -s tigerchat /image/usr/local/bin/tigerctl

FROM settings
COPY --from=build /image /
