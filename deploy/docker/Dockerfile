# In the repository's root: docker build --file deploy/docker/Dockerfile --tag tigerchat .
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN triple="$(rustc --print host-tuple)" \
    && cargo build --locked --release --config .cargo/static.toml --package io-real --target "$triple" \
    && install -D "target/$triple/release/tigerchat" /image/usr/local/bin/tigerchat \
    && ln -s tigerchat /image/usr/local/bin/tigerctl

FROM scratch
COPY --from=build /image /
USER 65532:65532
ENV PATH=/usr/local/bin \
    TIGERCHAT_LISTEN_PEERS=0.0.0.0:7877 \
    TIGERCHAT_LISTEN_CLIENTS=0.0.0.0:7878 \
    TIGERCHAT_LISTEN_ADMIN=0.0.0.0:7880
EXPOSE 7877 7878 7880
ENTRYPOINT ["/usr/local/bin/tigerchat"]
CMD ["serve", "--config", "/etc/tigerchat/tigerchat.toml"]
