# One image for the server, the command line and the client.
#
#   docker build -t raftlock .
#   docker run --rm raftlock --version
#   docker build --build-arg EXTRAS=server,audit -t raftlock .     # nodes that ship their audit to S3
#   docker build --build-arg BUILD=compiled -t raftlock .          # quicker nodes: docs/compiled.md
#
# A node in it listens on all interfaces, so it needs authentication or RAFTLOCK_INSECURE=true.
# docs/containers.md says how a cluster is run with it.
ARG BASE=python:3.14-slim-bookworm

FROM ${BASE} AS build
# Of pyproject.toml's optional dependencies, each by its name: none brings another one.
ARG EXTRAS=server
WORKDIR /src
COPY pyproject.toml requirements.lock ./
# What is needed, in the locked versions, before the source: this layer lasts until a dependency changes.
RUN python -c "import tomllib; p = tomllib.load(open('pyproject.toml', 'rb'))['project']; \
extras = [need for extra in '${EXTRAS}'.split(',') for need in p['optional-dependencies'][extra]]; \
print(*p['dependencies'], *(need for need in extras if not need.startswith('raftlock[')), sep='\n')" >needed.txt \
 && python -m venv --without-pip /opt/raftlock \
 && pip --python /opt/raftlock/bin/python install --quiet --no-cache-dir --disable-pip-version-check \
      --only-binary :all: --constraint requirements.lock --requirement needed.txt \
 && python -m venv /opt/build \
 && /opt/build/bin/pip install --quiet --no-cache-dir --disable-pip-version-check \
      --constraint requirements.lock hatchling
# plain or compiled. The compiler stays in this stage.
ARG BUILD=plain
RUN case "$BUILD" in \
      plain) ;; \
      compiled) \
        apt-get update -qq && apt-get install -y -qq --no-install-recommends gcc libc6-dev >/dev/null \
        && /opt/build/bin/pip install --quiet --no-cache-dir --disable-pip-version-check \
             --constraint requirements.lock msgspec mypy setuptools ;; \
      *) echo "BUILD is '$BUILD'; it may be plain or compiled" >&2; exit 1 ;; \
    esac
COPY README.md LICENSE ./
COPY deploy/compiled_hook.py deploy/
COPY wire wire
COPY raftlock raftlock
RUN if [ "$BUILD" = compiled ]; then export HATCH_BUILD_HOOK_ENABLE_CUSTOM=true; fi \
 && /opt/build/bin/pip wheel --quiet --disable-pip-version-check --no-deps --no-build-isolation --wheel-dir /dist . \
 && pip --python /opt/raftlock/bin/python install --quiet --no-cache-dir --disable-pip-version-check --no-deps \
      /dist/*.whl

FROM ${BASE}
LABEL org.opencontainers.image.title="raftlock" \
      org.opencontainers.image.description="A replicated lock service: fenced, fair, fail-closed locks" \
      org.opencontainers.image.licenses="Apache-2.0"
# Python's images leave out the standard library's bytecode: each health check would compile it anew.
RUN python -m compileall -q "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
# As the first process of a container a program gets no default signal handling, and nobody reaps its orphans: tini does.
RUN apt-get update -qq \
 && apt-get install -y -qq --no-install-recommends tini >/dev/null \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/apt /var/log/dpkg.log /var/cache/debconf \
 && groupadd --gid 10001 raftlock \
 && useradd --uid 10001 --gid raftlock --home-dir /var/lib/raftlock --shell /usr/sbin/nologin raftlock \
 && install -d -o raftlock -g raftlock -m 0750 /var/lib/raftlock
COPY --from=build /opt/raftlock /opt/raftlock
# Nothing is written outside the data directory: the root file system may be read-only.
ENV PATH=/opt/raftlock/bin:$PATH \
    PYTHONDONTWRITEBYTECODE=1 \
    RAFTLOCK_DATA_DIR=/var/lib/raftlock \
    RAFTLOCK_LISTEN_HOST=0.0.0.0 \
    RAFTLOCK_HTTP_ADDRESS=0.0.0.0:7421
USER 10001:10001
VOLUME /var/lib/raftlock
EXPOSE 7401 7411 7421
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=30s --retries=3 CMD ["raftlock", "healthcheck"]
ENTRYPOINT ["tini", "--", "raftlock"]
CMD ["server"]
