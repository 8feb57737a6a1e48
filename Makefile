# Targets that build, check and run Ranch. `make help` lists them.
SHELL := /bin/bash
.DEFAULT_GOAL := help

# Outside the checkout, so that a fresh clone reuses earlier build results.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/ranch/target
# Tests write their data here: durability tests need a real disk, and /tmp may be a tmpfs.
export TMPDIR ?= $(CARGO_TARGET_DIR)/tmp
# Compilers and apt also use it, and fail if it does not exist.
$(shell mkdir -p "$(TMPDIR)")

# Extra arguments for the command a target runs: make up ARGS="--listen 127.0.0.1:8080"
ARGS ?=

# Destination of `make docs`.
SITE ?= $(CARGO_TARGET_DIR)/site

# Destination of `make install`. RANCH_BINARY is installed, or run by `make up`, instead of
# building.
export PREFIX ?= /usr/local
export DESTDIR ?=
export RANCH_BINARY ?=
# cargo builds jemalloc with make, which would inherit DESTDIR and install the library there.
unexport MAKEFLAGS

.PHONY: help up build quick install check test test-all test-long test-helm test-systemd test-tls test-windows test-wheel test-released-clients verify fix docs reference request-costs bench model sim chaos soak campaign bugs deny dist test-dist deps tools

help: ## List the targets.
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-9s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

up: ## Build and run a whole ranch on this machine until Ctrl-C.
	@exec scripts/up $(ARGS)

build: ## Install missing build tools, and build the release binaries.
	@scripts/build

quick: deps ## Build an optimized binary that recompiles quickly, for measurements: TARGET/quick/ranch.
	cargo build --workspace --locked --profile quick --bin ranch $(ARGS)

install: ## Install binary, systemd units, user: make install DESTDIR=/tmp/root PREFIX=/usr
	@scripts/install

# The tests of `make test`, as a nextest filter. They need neither root nor a program that `make up` does not install.
BASIC_TESTS = not (binary(processes) | binary(world) | test(/^full_disk::/) | test(/^crash::each_write_to_a_segment/)) \
    | test(/^api::access::/) | test(/^api::admin::/) | test(/^api::bad_input::/) | test(/^api::isolation::/) \
    | test(/^api::sq::/) | test(/^failover::kills::/) | test(/^lifecycle::join::/) \
    | test(/^lifecycle::upgrade::an_upgrade_goes/) | test(/^scenarios::tenants_near/) | test(/^scenarios::the_checker/)
# The tests of the stage test-rust.
RUST_TESTS = not ($(BASIC_TESTS))
# A stage fails without a matching test, unless the caller has chosen tests that may belong to another stage.
CHOSEN = $(if $(ARGS),--no-tests warn $(ARGS))
TEST_BINARY = $(CARGO_TARGET_DIR)/debug/ranch

test: test-build ## Run the unit tests, the model, the simulation, and clusters of real processes.
	@echo 'Left to `make test-all`: lints, most process tests, deployments, proxies, S3, TLS, the previous release, clients, the explorer and the manual.'
	@echo 'Left to `make test-long`: the long tests. The summary counts the omitted Rust tests as skipped.'
	@scripts/nextest --cargo-quiet --status-level slow --filterset '$(BASIC_TESTS)' $(CHOSEN)

# These stages have no deadlines, so they use the CPU time that the process tests leave.
UNTIMED_STAGES = test-dependencies test-workflows test-site test-release-scripts test-examples test-reference test-lints previous-release
.PHONY: $(UNTIMED_STAGES) test-build test-untimed test-rust test-previous-release test-some-with-tls test-portable test-clients test-explorer
STAGES = $(MAKE) --no-print-directory --assume-old=deps --assume-old=test-build

test-all: test ## Run `make test`, and then every other check of CI.
	@$(STAGES) --jobs test-rust test-untimed
	@$(STAGES) test-previous-release
	@$(STAGES) --jobs --output-sync test-some-with-tls test-portable
	@$(STAGES) --jobs --output-sync test-clients test-explorer

check: ## Run the stages of test-all that your changes can affect: make check BASE=HEAD~3.
	@ARGS= scripts/check $(ARGS)

test-long: deps tools ## Run the long tests, or one of them: make test-long ARGS=three_sites.
	@scripts/deps clients proxies ssh s3 embeddings
	NEXTEST_PROFILE=long scripts/nextest $(ARGS)
	NEXTEST_PROFILE=long-tls RANCH_TEST_TLS=1 scripts/nextest $(CHOSEN)

test-build: deps
	@scripts/nextest --no-run

test-rust: test-build
	@scripts/deps chaos clients proxies ssh s3
	@scripts/nextest --filterset '$(RUST_TESTS)' $(CHOSEN)

test-untimed:
	@nice $(STAGES) $(UNTIMED_STAGES)

# It copies the dependencies that test-build has compiled.
previous-release: test-build
	@scripts/previous-release >/dev/null

test-previous-release: previous-release
	RANCH_PREVIOUS_BINARY=$$(scripts/previous-release) NEXTEST_PROFILE=previous-release scripts/nextest --run-ignored only $(CHOSEN)

test-some-with-tls: test-build
	NEXTEST_PROFILE=tls RANCH_TEST_TLS=1 scripts/nextest $(CHOSEN)

test-clients: test-build
	RANCH_BINARY=$(TEST_BINARY) scripts/clients

test-explorer: test-build
	RANCH_BINARY=$(TEST_BINARY) tests/explorer/check

test-portable: test-build
	tests/portable/run.py --server $(TEST_BINARY) --client $(TEST_BINARY)

test-examples: test-build
	cargo test --workspace --locked --doc --quiet

test-reference: test-build
	scripts/reference --check $(TEST_BINARY)

test-site:
	@scripts/deps docs
	scripts/docs --optional $(SITE)

test-dependencies:
	@scripts/deps lint
	scripts/deny bans licenses sources

test-workflows:
	@scripts/deps workflows
	scripts/actionlint

test-release-scripts:
	python3 -B -m unittest discover --quiet --start-directory scripts/release/tests

test-lints: deps
	scripts/lint
	scripts/measure page --figures check
	scripts/release/version check
	python3 scripts/test_outdated.py
	python3 bench/test_measure.py
	cargo fmt --all --check
	cargo clippy --workspace --all-targets --locked --quiet -- -D warnings

test-windows: deps ## Test the client for Windows under Wine, and check that it compiles for macOS.
	cargo build --workspace --locked --quiet --bin ranch --test tidy
	scripts/ports/test-windows $(TEST_BINARY) $(ARGS)

test-wheel: deps ## Build a wheel of the client, and test it with pipx and uvx, also from the git URL.
	cargo build --workspace --locked --quiet --bin ranch --test tidy
	scripts/ports/test-wheel $(TEST_BINARY)

test-released-clients: deps ## Run the previous release's client tests with this server, and with these libraries.
	scripts/released-clients $(ARGS)

test-helm: build ## Test the Helm chart with Kubernetes' controllers, and its pods as processes. Needs root.
	@scripts/deps kubernetes
	RANCH=$(CARGO_TARGET_DIR)/release/ranch scripts/helm/check.py

test-systemd: $(if $(RANCH_BINARY),,build) ## Test set-up, backups, upgrades and power cuts with real systemd in QEMU. Needs root or sudo.
	@RANCH_BINARY="$(or $(RANCH_BINARY),$(CARGO_TARGET_DIR)/release/ranch)" tests/systemd/run $(ARGS)

test-tls: deps tools ## Run all tests with TLS between nodes and routers.
	NEXTEST_PROFILE=all RANCH_TEST_TLS=1 scripts/nextest $(ARGS)

verify: test-lints ## Check formatting, lints and conventions. Changes no source.
	cargo test --workspace --locked --quiet --test tidy

fix: ## Format the code and apply the automatic fixes of clippy.
	scripts/lint --fix
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

docs: ## Build the manual as a site, and check its links.
	@scripts/deps docs
	@scripts/docs $(SITE)

reference: deps ## Generate the references of commands and settings, and the man pages.
	cargo build --workspace --locked --quiet --bin ranch --test tidy
	scripts/reference $(TEST_BINARY)

REQUEST_COSTS = $(CURDIR)/tests/sim/tests/cluster/request_costs.txt
ROUND_TRIPS = $(CURDIR)/tests/sim/tests/cluster/round_trips.txt

request-costs: deps ## Record the costs and round trips of requests, which tests guard.
	rm -f $(REQUEST_COSTS) $(ROUND_TRIPS)
	for seed in 1 2 3 4 5 6; do \
		RANCH_SIM_SEED=$$seed RANCH_RECORD_COSTS=$(REQUEST_COSTS) RANCH_RECORD_ROUND_TRIPS=$(ROUND_TRIPS) \
			scripts/nextest --test cluster than_recorded || exit; \
	done

bench: build ## Measure throughput and latency of a running cluster (RANCH_URL, RANCH_KEY).
	$(CARGO_TARGET_DIR)/release/ranch bench $(ARGS)

# The fixed seeds of `make test` begin with 0.
SEED ?= 1000
SEEDS ?= 1000

# The profile of `make model` and `make sim`. `quick` is for long campaigns.
SIM_PROFILE ?= dev

# `--test` enables the same features as in `make test`, so no library is built twice.
model: deps ## Compare the router and the store with the model: make model SEED=1 SEEDS=10000.
	cargo build --workspace --locked --quiet --profile $(SIM_PROFILE) --bin ranch-model --test tidy
	$(CARGO_TARGET_DIR)/$(SIM_PROFILE:dev=debug)/ranch-model --seed $(SEED) --seeds $(SEEDS) $(ARGS)

sim: deps ## Simulate clusters under load and faults: make sim ARGS="--seed 1 --seeds 1000".
	cargo build --workspace --locked --quiet --profile $(SIM_PROFILE) --bin ranch-sim --test simulation
	$(CARGO_TARGET_DIR)/$(SIM_PROFILE:dev=debug)/ranch-sim $(ARGS)

# Scenarios of `make chaos`, about a minute each.
SCENARIOS = kill-leader pause-leader deposed-leader partition-leader bridge majority-gone \
    bad-links home-network lost-router lost-zone \
    unknown-outcomes power-cut-all full-disk bit-rot-minority stale-backup rolling-restart rolling-upgrade \
    swap-addresses cert-rotation grow-shrink replace-dead kill-while-moving slow-follower \
    majority-lost big-shard-moves move-tenants add-shards flood noisy-neighbour locks folders \
    three-sites mixed

chaos: build tools ## Run the main fault scenarios, a minute each, and check the responses.
	@failed=; for scenario in $(SCENARIOS); do \
	    $(CARGO_TARGET_DIR)/release/ranch-chaos run $$scenario --minutes 1 \
	        --report chaos-report/$$scenario $(ARGS) || failed="$$failed $$scenario"; \
	done; [ -z "$$failed" ] || { echo "make chaos: failed:$$failed"; exit 1; }

soak: build tools ## Inject faults of every kind for a given time: make soak ARGS="--minutes 60".
	$(CARGO_TARGET_DIR)/release/ranch-chaos run mixed --report chaos-report/soak $(ARGS)

campaign: build tools ## Run every scenario with many seeds, and print a summary: make campaign ARGS="--seeds 20".
	@scripts/campaign $(ARGS)

bugs: deps tools ## Apply the seeded bugs, and check that a test catches each: make bugs ARGS="03 07".
	@scripts/deps ssh
	cargo build --workspace --locked --quiet --bin ranch-chaos --test tidy
	RANCH_PREVIOUS_BINARY=$$(scripts/previous-release) && export RANCH_PREVIOUS_BINARY && \
	RUSTC_WRAPPER=$(CURDIR)/scripts/rustc-for-tests $(CARGO_TARGET_DIR)/debug/ranch-chaos bugs --scratch $(CARGO_TARGET_DIR)/bugs $(ARGS)

deny: ## Check licences, advisories and banned crates of all dependencies.
	@scripts/deny

dist: ## Fill dist/ with the binaries and packages of a release: make dist ARGS=x86_64.
	@scripts/release/build $(ARGS)
	@scripts/release/package

test-dist: ## Test the files in dist/ on a bare Debian: install script, binary, package, image; and the wheel. Needs root or sudo.
	@scripts/release/test
	@scripts/ports/test-wheel dist/ranch-linux-$$(uname -m) dist/ranch-*manylinux*_$$(uname -m).whl

deps:
	@scripts/deps
	@scripts/rocksdb

tools:
	@scripts/deps chaos
