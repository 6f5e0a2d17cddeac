# The server as a container image: docs/start/install.md.
ARG BASE=docker.io/library/debian:12-slim

FROM $BASE AS build
ARG CONFMAN_COMMIT
WORKDIR /src
COPY tools/deps.sh tools/
RUN tools/deps.sh deb
COPY . .
RUN make deb

FROM $BASE
COPY --from=build /src/build/deb/confman_*.deb /tmp/
RUN apt-get update && \
    apt-get install -y --no-install-recommends /tmp/confman_*.deb ca-certificates libpq5 \
        libmariadb3 && \
    rm -rf /tmp/*.deb /var/lib/apt/lists/* && \
    install -d -m 700 -o 65532 -g 65532 /var/lib/confman
USER 65532:65532
ENV CONFMAN_DATA_DIR=/var/lib/confman
VOLUME /var/lib/confman
EXPOSE 2379 2380
ENTRYPOINT ["confman"]
CMD ["server"]
