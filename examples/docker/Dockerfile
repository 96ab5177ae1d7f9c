# Images of ram from these sources and Debian's packages:
#
#   docker build -t ram -f examples/docker/Dockerfile --target node .
#
# "node" runs ramd and PostgreSQL. The other two are for compose.yaml.

# A release replaces this stage with a directory that has the two binaries; see .goreleaser.yaml.
FROM golang:1.26-trixie AS build
WORKDIR /src
COPY . .
ARG VERSION
RUN CGO_ENABLED=0 go build -trimpath -buildvcs=false -o / \
    -ldflags "-s -w ${VERSION:+-X github.com/ramhq/ram/cmd/internal/base/buildinfo.Version=$VERSION}" ./cmd/ramd ./cmd/ramctrl

FROM debian:13-slim AS haproxy
RUN apt-get update \
 && apt-get install -y --no-install-recommends haproxy \
 && rm -rf /var/lib/apt/lists/*
USER haproxy
ENTRYPOINT ["haproxy", "-f"]

FROM debian:13-slim AS prometheus
RUN apt-get update \
 && apt-get install -y --no-install-recommends prometheus \
 && rm -rf /var/lib/apt/lists/*
USER prometheus
WORKDIR /var/lib/prometheus
ENTRYPOINT ["prometheus"]

FROM debian:13-slim AS node
# The user has the same ID in every build of the image, so that its volumes stay its own. ram makes the data directories,
# so Debian must not make one. Without LLVM, which only the compiler for long queries needs, the image is much smaller.
RUN groupadd --gid 999 postgres \
 && useradd --uid 999 --gid 999 --home-dir /var/lib/ram postgres \
 && mkdir -p /etc/postgresql-common/createcluster.d \
 && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/ram.conf \
 && apt-get update \
 && apt-get install -y --no-install-recommends postgresql-17 tini git openssh-client ca-certificates \
 && rm -rf /var/lib/apt/lists/* /usr/lib/*/libLLVM* /usr/lib/postgresql/*/lib/llvmjit* \
 && install -d -m 0700 -o postgres -g postgres /var/lib/ram /var/lib/ram-key
COPY --from=build /ramd /ramctrl /usr/bin/
# ramd is not root here, and cannot install the extension itself.
COPY pg/pgraft/pgraft* /usr/share/postgresql/17/extension/
USER postgres
ENV RAMD_DATA_DIR=/var/lib/ram \
    RAMD_KEY_FILE=/var/lib/ram-key/cluster.key \
    RAM_TOKEN_FILE=/var/lib/ram/admin.token
# With this signal ramd shuts PostgreSQL down too, which cannot outlive a container.
STOPSIGNAL SIGUSR1
# tini is process 1: it passes signals on, and waits for processes that have lost their parent.
ENTRYPOINT ["tini", "--", "ramd"]
CMD ["start"]
