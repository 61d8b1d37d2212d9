# What one does with this repository. `make` alone lists it.

.PHONY: help run cluster test test-prosody test-openapi test-kubernetes simulate check bench micro docs clean

help: ## this list
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 24

run: ## start a development server on loopback
	cargo run --profile quick

cluster: ## start three nodes and a Redis on loopback, which are one server; STORE=postgres for PostgreSQL
	.ci/setup cluster $(STORE)
	cargo build --release
	STORE=$(STORE) deploy/cluster/run

test: ## install what the tests need, then run all of them, cheap ones first
	.ci/setup test
	.ci/test

test-prosody: ## play the scenes of real clients on Debian's Prosody, and list the differences
	.ci/setup prosody
	cargo run --package rookery-conformance --example prosody

test-openapi: ## send generated requests to the administration API, and check the answers against its OpenAPI file
	.ci/setup openapi
	cargo build
	tests/openapi/run

test-kubernetes: ## run the chart on a Kubernetes built for the run, as root; ARGS=--help lists scenarios and options
	.ci/setup kubernetes
	python3 -B -m unittest discover --quiet --start-directory tests/kubernetes
	python3 -B tests/kubernetes/run.py $(ARGS)

simulate: ## play fresh seeds of the simulation and print those that fail: RUNS=10000, or MINUTES=60
	tests/simulation/fresh

check: ## everything that must hold besides the tests
	.ci/setup check
	.ci/lint
	cargo metadata --locked --format-version 1 >/dev/null
	cargo fmt --all --check
	cargo xtask layers
	cargo xtask tidy
	cargo xtask musts
	target/cargo-deny/bin/cargo-deny check --allow unused-wrapper licenses bans sources
	.ci/advisories
	cargo clippy --workspace --all-targets -- --deny warnings
	@# With the examples, cargo enables the same features as for clippy, and checks no dependency again.
	RUSTDOCFLAGS='--deny warnings' cargo doc --workspace --no-deps --lib --bins --examples

bench: ## the same load on the server, its peers and a relay, and one table: 15 minutes
	.ci/setup bench
	benches/peers/run.py

micro: ## time the parts of the server alone
	cargo bench --workspace --bench '*'

docs: ## write the generated documents, and the pages of the code
	cargo xtask docs
	.ci/setup docs
	for each in schema readme dashboards; do target/venv/bin/python helm/$$each.py || exit; done
	cargo doc --workspace --no-deps

clean: ## remove everything that was built
	cargo clean
