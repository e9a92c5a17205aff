# One image for the server, the command line and the client.
#
#   docker build -t raftlock .
#   docker run --rm raftlock --version
#   docker build --build-arg EXTRAS=audit -t raftlock .            # can ship the audit log to S3
#
# The server listens on all interfaces, so it needs authentication (docs/security.md) or RAFTLOCK_INSECURE=true.
# To run a cluster, see docs/operations.md#containers.
ARG BASE=python:3.14-slim-bookworm

FROM ${BASE} AS build
# Extras from pyproject.toml besides server, etcd and redis, separated by commas. List each one: here, sql does not imply audit.
ARG EXTRAS=""
WORKDIR /src
COPY pyproject.toml requirements.lock ./
# Install the locked dependencies before copying the source, so this layer stays cached until they change.
RUN python -c "import tomllib; p = tomllib.load(open('pyproject.toml', 'rb'))['project']; \
extras = [need for extra in 'server,etcd,redis,${EXTRAS}'.strip(',').split(',') for need in p['optional-dependencies'][extra]]; \
print(*p['dependencies'], *(need for need in extras if not need.startswith('raftlock[')), sep='\n')" >needed.txt \
 && python -m venv --without-pip /opt/raftlock \
 && pip --python /opt/raftlock/bin/python install --quiet --no-cache-dir --disable-pip-version-check \
      --only-binary :all: --constraint requirements.lock --requirement needed.txt \
 && python -m venv /opt/build \
 && /opt/build/bin/pip install --quiet --no-cache-dir --disable-pip-version-check \
      --constraint requirements.lock hatchling
COPY LICENSE ./
COPY wire wire
COPY raftlock raftlock
RUN /opt/build/bin/pip wheel --quiet --disable-pip-version-check --no-deps --no-build-isolation --wheel-dir /dist . \
 && pip --python /opt/raftlock/bin/python install --quiet --no-cache-dir --disable-pip-version-check --no-deps \
      /dist/*.whl

FROM ${BASE}
LABEL org.opencontainers.image.title="raftlock" \
      org.opencontainers.image.description="A replicated lock service: fenced, fair, fail-closed locks" \
      org.opencontainers.image.licenses="Apache-2.0"
# The Python images omit the standard library's bytecode. Without it, every health check would recompile it.
RUN python -m compileall -q "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
# tini runs as PID 1 to forward signals and reap orphaned processes.
RUN apt-get update -qq \
 && apt-get install -y -qq --no-install-recommends tini >/dev/null \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/apt /var/log/dpkg.log /var/cache/debconf \
 && groupadd --gid 10001 raftlock \
 && useradd --uid 10001 --gid raftlock --home-dir /var/lib/raftlock --shell /usr/sbin/nologin raftlock \
 && install -d -o raftlock -g raftlock -m 0750 /var/lib/raftlock
COPY --from=build /opt/raftlock /opt/raftlock
# Nothing is written outside the data directory, so the root file system can be read-only.
ENV PATH=/opt/raftlock/bin:$PATH \
    PYTHONDONTWRITEBYTECODE=1 \
    RAFTLOCK_DATA_DIR=/var/lib/raftlock \
    RAFTLOCK_LISTEN_HOST=0.0.0.0 \
    RAFTLOCK_HTTP_ADDRESS=0.0.0.0:7421
USER 10001:10001
VOLUME /var/lib/raftlock
EXPOSE 7401 7411 7421 7431
STOPSIGNAL SIGTERM
# This checks a node. For `raftlock gateway`, pass --no-healthcheck and probe /readyz.
HEALTHCHECK --interval=5s --timeout=5s --start-period=30s --retries=3 CMD ["raftlock", "healthcheck"]
ENTRYPOINT ["tini", "--", "raftlock"]
CMD ["server"]
