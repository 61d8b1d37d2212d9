# What one does with this repository. `make` alone lists it.

TIERS = test-cluster test-interop test-deploy test-simulation test-stress test-fuzz test-instructions test-upgrade \
	test-upgrade-old test-kubernetes test-compare test-compare-imports test-prosody test-openapi test-libraries test-directories test-manual test-dist

.PHONY: help run cluster test test-changed test-all $(TIERS) test-cluster-postgres test-cluster-redis test-kubernetes-short \
	simulate check lint audit bench bench-latency micro docs manual dist clean

# `.ci/setup` puts the programs here that it does not install with apt.
export PATH := $(PATH):$(CURDIR)/target/tools

help: ## this list
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 30

run: ## start a development server on loopback
	@binary=$$(.ci/build) && exec "$$binary"

cluster: ## start three nodes and a Redis on loopback, which are one server; STORE=postgres for PostgreSQL
	.ci/setup $(or $(STORE),redis)
	binary=$$(.ci/build release) && ROOKERY=$$binary STORE=$(STORE) deploy/cluster/run

test: ## run the tests that need only Rust and a C compiler
	@# Twice as many tests as CPUs, because many of them wait for a server or the disk.
	RUST_TEST_THREADS=$${RUST_TEST_THREADS:-$$((2 * $$(nproc)))} cargo test --workspace --tests --no-fail-fast

test-changed: ## run every tier that the changes since BASE=COMMIT call for; by default, those of the last day
	@verdicts=$$(CI_BASE="$(or $(BASE),$(CI_BASE))" .ci/select) && echo "$$verdicts" && \
		tiers=$$(echo "$$verdicts" | sed -n 's/^run \([^ ]*\).*/test-\1/p') && \
		if [ -n "$$tiers" ]; then $(MAKE) --keep-going --jobs=1 $$tiers; else echo "no change calls for a tier"; fi

test-all: ## run `make test` and every tier below; some need root
	@$(MAKE) --keep-going --jobs=1 test $(TIERS)

test-cluster: ## test clusters and their faults on PostgreSQL and Redis, as root
	.ci/tier cluster $(ARGS)

test-cluster-postgres: ## the part of test-cluster that runs on PostgreSQL, which is in CI's gate
	.ci/tier cluster-postgres $(ARGS)

test-cluster-redis: ## the part of test-cluster that runs on Redis
	.ci/tier cluster-redis $(ARGS)

test-interop: ## test with third-party clients, bots, gateways, XMPP servers, SIP software, directories and imports
	.ci/tier interop $(ARGS)

test-libraries: ## log in and send a message with the XMPP libraries of Debian 12
	.ci/tier libraries

test-directories: ## test accounts from Samba's Active Directory and from Keycloak, as root
	.ci/tier directories

test-deploy: ## test the chart, the alerts, the dashboards and the packages, as root
	.ci/tier deploy

test-manual: ## build the manual, and read it offline in Chromium
	.ci/setup manual browser
	@# It needs no server, so the runner must not build one.
	ROOKERY=/bin/false python3 -B tests/manual/run.py $(ARGS)

test-dist: ## run `make dist`, install each of its files and send messages through them, as root; also `cargo install`
	.ci/tier dist $(ARGS)

test-simulation: ## run the simulation with 5000 seeds, its mutants, and each scenario with 50 seeds
	.ci/tier simulation $(ARGS)

test-stress: ## test one node with kills under load, full disks and a soak
	.ci/tier stress $(ARGS)

test-fuzz: ## run each fuzzer with the same 20,000 inputs
	.ci/setup fuzz
	fuzz/run same

test-instructions: ## count the instructions and allocations of the hot paths, and compare them with the baseline
	.ci/setup instructions
	cargo xtask instructions

test-upgrade: ## build the previous release, and upgrade from it under load
	.ci/tier upgrade $(ARGS)

test-upgrade-old: ## build 0.2.0, and open the rooms and directory accounts that it has stored
	.ci/tier upgrade-old

test-kubernetes: ## run the chart on a Kubernetes built for the run, as root; ARGS=--help lists scenarios and options
	.ci/tier kubernetes $(ARGS)

test-kubernetes-short: ## three scenarios of test-kubernetes, on both stores and with the development build
	binary=$${ROOKERY:-$$(.ci/build)} && ROOKERY=$$binary \
		.ci/tier kubernetes --store postgres --store redis --parallel install-ha rolling-restart scale-up

test-compare: ## play generated sequences on Rookery, Prosody and ejabberd, and compare them; ARGS=--help lists the options
	.ci/tier compare $(ARGS)

test-compare-imports: ## import generated installations of ejabberd and Prosody, and compare the answers; ARGS=--help lists the options
	.ci/tier compare-imports $(ARGS)

test-prosody: ## play the scenes of real clients on Debian's Prosody, and list the differences
	.ci/setup prosody
	cargo run --package rookery-conformance --example prosody

test-openapi: ## send generated requests to the administration API, and check the answers against its OpenAPI file
	.ci/setup openapi
	tests/openapi/run

simulate: ## play fresh seeds of the simulation and print those that fail: RUNS=10000, or MINUTES=60
	tests/simulation/fresh

check: ## check format, lints, layers and documents; needs only cargo
	.ci/check

lint: ## lint the Python and shell files, and check CI's table of tiers and the dependencies' licences
	.ci/setup lint
	status=0; .ci/lint || status=1; python3 -B .ci/test_select.py --quiet || status=1; \
		cargo deny check --allow unused-wrapper licenses bans sources && exit $$status

audit: ## look the dependencies up in the advisory database
	.ci/setup audit
	.ci/advisories

bench: ## compare one node and a cluster with other servers, in over an hour; PREVIOUS_ROOKERY adds an earlier binary
	.ci/setup bench redis
	status=0; for each in run everyday; do \
		benches/peers/$$each.py $(if $(PREVIOUS_ROOKERY),--previous "$(PREVIOUS_ROOKERY)") || status=1; done; \
		benches/peers/backend.py && benches/peers/directories.py && benches/peers/groups.py && benches/peers/sizing.py && exit $$status

bench-latency: ## run the tests that have latency limits on a release build, one at a time, and enforce those limits
	binary=$$(.ci/build release) && ROOKERY=$$binary BENCH_LATENCY=1 cargo test --workspace --test faults --test hostile --test soak -- \
		--include-ignored --test-threads=1 slow_reader hostile_inputs under_mixed_load

micro: ## time the parts of the server alone
	cargo bench --workspace --bench '*'

docs: ## write the generated documents, and the pages of the code
	cargo xtask docs
	.ci/setup docs
	for each in schema readme dashboards; do target/venv/bin/python helm/$$each.py || exit; done
	cargo doc --workspace --no-deps

manual: ## build the manual as a site with search, in target/manual
	.ci/setup manual
	deploy/manual/build target/manual

dist: ## build all files of a release into target/dist: archive, Debian package, image, chart, alerts, manual
	deploy/dist/build

clean: ## remove everything that was built
	cargo clean
