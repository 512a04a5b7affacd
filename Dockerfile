# syntax=docker/dockerfile:1

# The build stage has pip, a C compiler and the sources; the runtime image has none of them.
FROM python:3.13-slim AS builder

RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev patchelf

ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1 PIP_ROOT_USER_ACTION=ignore
RUN python -m venv /opt/kvstore
WORKDIR /src

# Dependencies change less often than the code, so they get their own cached layer.
COPY requirements.lock .
RUN /opt/kvstore/bin/pip install --no-compile --only-binary=:all: -r requirements.lock

COPY pyproject.toml LICENSE ./
COPY raft raft
COPY wal wal
COPY kvstore kvstore
COPY docs docs
COPY release/image release/image
# `--build-arg EXTRAS=backup` adds the dependencies for backups to object storage.
ARG EXTRAS=""
# The folder gets its own interpreter and libraries, so that any Linux image can copy it. Its
# bytecode is checked by hash, because a copy may not keep the times of the files.
RUN /opt/kvstore/bin/pip install --no-compile --no-build-isolation ".${EXTRAS:+[$EXTRAS]}" \
    && /opt/kvstore/bin/pip uninstall --yes setuptools pip \
    && python release/image/self_contained.py /opt/kvstore \
    && python -m compileall -q -f --invalidation-mode=checked-hash /opt/kvstore \
    && /opt/kvstore/bin/kvstore version


FROM python:3.13-slim

LABEL org.opencontainers.image.title="kvstore" \
      org.opencontainers.image.description="A Raft-based, etcd-compatible key-value store" \
      org.opencontainers.image.licenses="MIT"

# Use a fixed UID so that volume ownership survives image upgrades.
RUN groupadd --gid 10001 kvstore \
    && useradd --uid 10001 --gid kvstore --no-create-home --shell /usr/sbin/nologin kvstore \
    && install -d -o kvstore -g kvstore -m 0700 /var/lib/kvstore

COPY --from=builder /opt/kvstore /opt/kvstore

# The user has no home, so XDG_STATE_HOME puts the agent's data on the volume.
ENV PATH=/opt/kvstore/libexec:/opt/kvstore/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    PYTHONDONTWRITEBYTECODE=1 \
    XDG_STATE_HOME=/var/lib/kvstore \
    ETCD_DATA_DIR=/var/lib/kvstore \
    ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 \
    ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380

# Kubernetes can verify runAsNonRoot only for a numeric user.
USER 10001:10001
VOLUME /var/lib/kvstore
EXPOSE 2379 2380

# Use only http.client: importing the server for each probe would cost more CPU than serving requests.
# A TLS port responds to plain HTTP with 400. The probe sends no secret, so it does not verify the certificate.
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=3 CMD ["python", "-c", \
    "import http.client as h, ssl; get = lambda c: c.request('GET', '/health') or c.getresponse().status; \
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT); tls.check_hostname = False; tls.verify_mode = ssl.CERT_NONE; \
    status = get(h.HTTPConnection('127.0.0.1', 2379, timeout=2)); \
    status = get(h.HTTPSConnection('127.0.0.1', 2379, timeout=2, context=tls)) if status == 400 else status; \
    raise SystemExit(status != 200)"]

# Use the exec form so that SIGTERM reaches the node, which then transfers leadership and closes its log.
STOPSIGNAL SIGTERM
ENTRYPOINT ["kvstore"]
CMD ["serve"]
