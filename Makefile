# `make` alone lists the targets.
SHELL := /bin/bash
PYTHON_VERSION := $(shell cat .python-version)
PYTHON ?= $(if $(shell python$(PYTHON_VERSION) -V 2>/dev/null),python$(PYTHON_VERSION),python3)
VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.set-up
RUN_STAMP := $(VENV)/.set-up-to-run
SHIP_STAMP := $(VENV)/.set-up-to-ship

# The tests start hundreds of processes. Without cached bytecode each would compile every module again.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help setup cluster test test-slow test-all test-rest coverage test-oldest sim mutants explore chaos abuse upgrade-test lint bench bench-page etcd toolchains conformance go-test go setup-etcd-clients etcd-clients etcd-go etcd-patroni etcd-table redis-clients docs dist dist-test image docker-cluster docker-test compose-test helm-test clean

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-19s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: $(STAMP) ## Make .venv with the locked versions (skipped when nothing changed)

# Makes the venv $(1), unless it is there with a Python that is new enough. $(2): how long what follows takes.
IS_NEW_ENOUGH = -c 'import sys; sys.exit(sys.version_info < ($(subst .,$(comma),$(PYTHON_VERSION))))'
comma := ,
define make_venv
$(1)/bin/python $(IS_NEW_ENOUGH) 2>/dev/null || { \
  $(PYTHON) $(IS_NEW_ENOUGH) || { echo "raftlock needs Python $(PYTHON_VERSION) or newer, and $(PYTHON) is $$($(PYTHON) -V). Name another: make PYTHON=..." >&2; exit 1; }; \
  echo "setting up $(1), once: $(2)"; $(PYTHON) -m venv --clear $(1); }
endef

# A cluster needs ten packages and the tests a hundred more, so they are installed separately.
PIP = $(BIN)/python -m pip install --quiet --disable-pip-version-check --constraint requirements.lock

$(RUN_STAMP): pyproject.toml requirements.lock
	@$(call make_venv,$(VENV),half a minute or so)
	@# lz4 here: for Python 3.15 pip must compile it, with tools that the next line would not fetch.
	@$(PIP) hatchling editables lz4
	@$(PIP) --no-build-isolation --editable '.[server]'
	@touch $@

$(STAMP): $(RUN_STAMP)
	@echo "installing the tests' tools into $(VENV), once: a minute or so"
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --requirement requirements.lock
	@touch $@

$(SHIP_STAMP): $(RUN_STAMP)
	@$(PIP) --no-build-isolation --editable '.[audit]'
	@touch $@

cluster: $(if $(AUDIT_S3),$(SHIP_STAMP),$(RUN_STAMP)) ## Run three nodes on loopback until Ctrl-C; data in .raftlock/ (AUDIT_S3=s3://BUCKET/PREFIX ships the audit)
	@exec $(BIN)/raftlock dev --nodes 3 --data .raftlock --base-port 7401 $(if $(AUDIT_S3),--audit-s3 '$(AUDIT_S3)')

# The tests of etcd's clients have targets of their own, which install those clients.
CLIENTS := tests/etcd/clients
# So do the tests of the built packages, and the conformance suite.
PACKAGES := tests/packages
CONFORMANCE := tests/conformance
# More workers than cores, because many tests wait for real processes.
PYTEST = $(BIN)/pytest --quiet --numprocesses 4 --dist loadgroup --ignore $(CLIENTS) --ignore $(PACKAGES) --ignore $(CONFORMANCE) $(PYTEST_FLAGS)

# Fewer workers, because few of these tests wait and each worker collects them all. Whole files, so that fixtures are set up once,
# and in their order, so that the end-to-end tests do not come last.
test: $(STAMP) ## Run the quick tests (three minutes on two cores; PYTEST_FLAGS=…)
	@$(PYTEST) --numprocesses 3 --dist loadfile --no-loadscope-reorder -m 'not slow'

test-slow: $(STAMP) ## Run the slow tests, and the property tests at full size
	@$(PYTEST) -m 'slow or hypothesis' --hypothesis-profile full

test-all: $(STAMP) ## Run both, each test once
	@$(PYTEST) --hypothesis-profile full

coverage: PYTEST_FLAGS += --cov
coverage: test ## Run the quick tests, and check that they cover 95% of the pure cores' branches

test-rest: $(STAMP) ## After `make test`: run what it left out or skipped, and the property tests at full size
	@$(PYTEST) --hypothesis-profile full --skip-passed

test-oldest: $(STAMP) ## Run all tests with the oldest libraries that pyproject.toml allows
	@rm -rf $(VENV)/oldest
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --target $(VENV)/oldest \
	  $$(sed -n '/^dependencies/,/^sql/p' pyproject.toml | grep -o '[a-z0-9-]*>=[0-9.]*' | tr '>' '=')
	@PYTHONPATH=$(abspath $(VENV)/oldest) $(MAKE) --no-print-directory test-all

sim: $(STAMP) ## Run the simulator (SEEDS=0-199 PROFILE=…)
	@$(BIN)/python -m tests.verification.sim --seeds $(or $(SEEDS),0-199) $(if $(PROFILE),--profile $(PROFILE)) --jobs 2

mutants: $(STAMP) ## Plant each known bug, and check that a test catches it
	@$(BIN)/python -m tests.verification.mutants --jobs 2

explore: $(STAMP) ## Model-check the worlds that close within minutes
	@$(BIN)/python -m tests.verification.explore $(addprefix --world=,lease cut cancel offer offer-late writer-gives-up names-cancel)

chaos: $(STAMP) ## Inject faults into a real cluster and check its history (SEED=… MINUTES=… SHARDS=…)
	@exec $(BIN)/python jepsen-style $(if $(SEED),--seed $(SEED)) $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SHARDS),--shards $(SHARDS))

abuse: $(STAMP) ## Check that normal clients are served beside malformed input and floods
	@exec $(BIN)/python jepsen-style abuse

upgrade-test: $(STAMP) ## Upgrade from 0.2.0 behind HAProxy under load (needs git's history, or RAFTLOCK_TEST_OLD_SOURCE=CHECKOUT)
	@$(BIN)/pytest --quiet -rsP tests/upgrade

lint: $(STAMP) ## Check style and types
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .
	@$(BIN)/mypy

bench: $(STAMP) ## Measure the throughput of a temporary local cluster
	@$(BIN)/python -m bench throughput

bench-page: $(STAMP) $(BIN)/etcd go ## Measure all figures of docs/performance.md and the README, in 22 minutes (PARTS=…)
	@$(BIN)/python -m bench page $(PARTS)

$(BIN)/etcd: bench/peers/get-etcd | $(RUN_STAMP)
	@bench/peers/get-etcd $(BIN)

etcd: $(STAMP) $(BIN)/etcd ## Put Debian's etcd 3.5 into .venv, for `bench compare` and the tests (needs apt)

JDK := $(VENV)/jdk

$(BIN)/go: | $(RUN_STAMP)
	@tests/get-toolchain $(VENV) go

$(JDK)/.set-up: | $(RUN_STAMP)
	@tests/get-toolchain $(VENV) jdk

toolchains: $(BIN)/go $(JDK)/.set-up ## Put the current Go and JDK into .venv (needs micromamba; 0.8 GB)

conformance: $(STAMP) $(BIN)/go ## Run the same scenarios with the clients for Python, JavaScript, Go and Java
	@$(BIN)/pytest --quiet $(CONFORMANCE) $(PYTEST_FLAGS)

go-test: $(BIN)/go ## Check the Go client: gofmt, go vet, and its tests under the race detector (needs gcc)
	@unformatted=$$($(BIN)/gofmt -d wire/clients/go bench tests 2>&1); [ -z "$$unformatted" ] || { echo "$$unformatted"; exit 1; }
	@$(BIN)/go -C wire/clients/go vet ./...
	@$(BIN)/go -C wire/clients/go test -race ./...

# A `go` command that finds etcd's client.
GO := $(VENV)/go/go

$(GO): | $(BIN)/go
	@$(CLIENTS)/get-go $(@D)

go: $(GO) ## Put Go and etcd's Go client into .venv/go (needs apt and micromamba; 1.2 GB)

# The Python clients of etcd and of Redis have venvs of their own, so that their dependencies do not constrain raftlock's.
CLIENTS_VENV := $(VENV)/etcd-clients

# Patroni runs as another user under root, and a link to Python may lead through root's home.
$(CLIENTS_VENV)/.set-up: private PYTHON = $(realpath $(BIN)/python)
$(VENV)/%-clients/.set-up: tests/%/clients/requirements.lock tests/%/clients/programs/package-lock.json | $(RUN_STAMP)
	@$(call make_venv,$(@D),half a minute or so)
	@$(@D)/bin/python -m pip install --quiet --disable-pip-version-check --no-compile --no-deps --requirement $<
	@cd $(<D)/programs && npm ci --silent --no-audit --no-fund --ignore-scripts
	@touch $@

setup-etcd-clients: $(CLIENTS_VENV)/.set-up $(if $(shell command -v etcdctl),,$(BIN)/etcd) ## Install etcdctl, and etcd's clients for Python and Node.js

AGAINST ?= raftlock
CLIENTS_PYTEST = $(BIN)/pytest --quiet $(addprefix --against=,$(AGAINST))

etcd-clients: $(STAMP) setup-etcd-clients ## Test etcdctl, and etcd's clients for Python and Node.js (AGAINST=raftlock|etcd)
	@$(CLIENTS_PYTEST) --numprocesses 2 --maxschedchunk 1 $(CLIENTS)/test_client_libraries.py $(CLIENTS)/test_etcdctl.py

etcd-go: $(STAMP) $(GO) ## Test Go's concurrency package (AGAINST=raftlock|etcd)
	@$(CLIENTS_PYTEST) $(CLIENTS)/test_go_concurrency.py

etcd-patroni: $(STAMP) setup-etcd-clients ## Test Patroni's failover and switchover (needs PostgreSQL; AGAINST=raftlock|etcd)
	@$(CLIENTS_PYTEST) $(CLIENTS)/test_patroni.py

etcd-table: AGAINST = etcd raftlock
etcd-table: $(STAMP) setup-etcd-clients $(GO) ## Test all these clients on etcd and on raftlock, and print the table
	@$(CLIENTS_PYTEST) $(CLIENTS)

redis-clients: $(STAMP) $(VENV)/redis-clients/.set-up ## Test Redis's lock clients (needs npm, php-cli, php-redis, php-illuminate-cache and php-illuminate-redis)
	@$(BIN)/pytest --quiet tests/redis/clients

docs: $(STAMP) ## Build the documentation as a site, into .site/
	@NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict --config-file docs/site/mkdocs.yml
	@echo "built; read it with: python3 -m http.server --bind 127.0.0.1 --directory .site 8000"

dist: $(STAMP) $(BIN)/helm $(JDK)/.set-up ## Build the packages for Python, Node.js, Go, Java and Helm, into dist/
	@$(BIN)/python -m deploy.release

dist-test: dist $(BIN)/go ## Install each of them outside the checkout, and take a lock with it
	@$(BIN)/pytest --quiet $(PACKAGES)

DEPLOY = $(PYTHON) -m deploy.$(1)

image: ## Build the container image (CONTAINER_ENGINE=docker|podman|..., IMAGE_EXTRAS=audit)
	@exec $(call DEPLOY,image)

docker-cluster: ## Run three nodes in containers until Ctrl-C
	@exec $(call DEPLOY,docker_cluster)

docker-test: ## Test a cluster in containers under a partition, a kill and a restart
	@exec $(call DEPLOY,docker_test)

compose-test: ## Test compose.yaml: up, use, down and up again
	@exec $(call DEPLOY,compose_test)

$(BIN)/helm: deploy/helm/get-tools | $(RUN_STAMP)
	@deploy/helm/get-tools $(BIN) helm

$(BIN)/kube-apiserver: deploy/helm/get-tools | $(RUN_STAMP)
	@deploy/helm/get-tools $(BIN) kubernetes

helm-test: $(STAMP) $(BIN)/etcd $(BIN)/helm $(BIN)/kube-apiserver ## Test the Helm chart on a real API server, with its pods in containers (needs root and micromamba)
	@$(if $(HELM_TEST_IMAGE),,IMAGE_EXTRAS=audit $(call DEPLOY,image) --tag raftlock-helm-test)
	@HELM_TEST_IMAGE='$(or $(HELM_TEST_IMAGE),raftlock-helm-test:latest)' $(BIN)/pytest --quiet --exitfirst --show-capture=stdout tests/helm $(HELM_TESTS)

clean: ## Remove .venv, caches and the cluster's data
	rm -rf $(VENV) .raftlock .raftlock-* .site .pytest_cache .mypy_cache .ruff_cache .hypothesis .coverage* dist
