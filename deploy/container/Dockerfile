# docker build -t chordite -f deploy/container/Dockerfile .
FROM docker.io/library/rust:1.95-bookworm AS build
ARG SOURCE_REVISION
WORKDIR /src
COPY . .
RUN cargo build --profile production --locked --bin chordite && deploy/container/gather target/production/chordite /image

FROM scratch
COPY --from=build /image/system/ /
COPY --from=build --chown=7501:7501 /image/state/ /var/lib/
ENV PATH=/usr/bin
USER 7501:7501
EXPOSE 7301 7501 7701 7801
HEALTHCHECK --interval=10s --start-period=60s CMD ["chordite", "ready"]
ENTRYPOINT ["chordite"]
CMD ["serve", "-c", "/etc/chordite/node.ini"]
