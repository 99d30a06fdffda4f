# `make help` lists the targets. Each one installs what it needs first:
# the checkout into .venv, where the sources run, or a wheel with compiled modules into build/wheel.
# PYTHON creates both environments; any Python from 3.15 on.
# This file must work with make 3.81, which macOS has.

IS_RECENT := import sys; sys.version_info >= (3, 15) or sys.exit(1)
IS_SUITABLE := $(IS_RECENT); import ensurepip
PYTHON ?= $(shell for name in python3 python3.15 python; do \
		$$name -c '$(IS_SUITABLE)' 2>/dev/null && echo $$name && exit; \
	done; echo python3)
CHECK_PYTHON = { $(PYTHON) -c '$(IS_SUITABLE)' 2>/dev/null || { \
	echo "error: pyetcd needs Python 3.15 or newer with venv and pip, which $(PYTHON) ($$($(PYTHON) -V 2>/dev/null || echo not found)) is not."; \
	echo "Install one (with uv: uv python install 3.15; with Homebrew: brew install python) and try again, or pass PYTHON=PATH."; \
	exit 1; } >&2; }
# The versions of the runtime dependencies, which the install script and the image also use
LOCK := pyetcd/deployment/constraints.txt
DEPENDENCIES := pyproject.toml $(wildcard $(LOCK))
BUILD_INPUTS := build/inputs.txt
CONSTRAINT := --constraint $(LOCK)
PIP = -m pip --disable-pip-version-check install --quiet $(CONSTRAINT)
BIN := .venv/bin
RUNTIME := .venv/runtime.stamp
TOOLS := .venv/tools.stamp
# Without bytecode, because most modules of the tools are never imported.
PIP_TOOLS = $(PIP) --no-compile
PYTEST := $(BIN)/python -m pytest
SITE := .venv/site.stamp
COMPILED_RUNTIME := build/wheel/runtime.stamp
WHEEL := build/wheel/installed.stamp
CONDA := build/conda/installed.stamp
CONDA_RUNTIME := build/conda-wheel/runtime.stamp
CONDA_WHEEL := build/conda-wheel/installed.stamp
SEAWEEDFS := build/seaweedfs/installed.stamp
NEWEST_ETCD := build/etcd/installed.stamp
NODE := build/node/installed.stamp
HELM := build/helm/installed.stamp
LINTERS := build/linters/installed.stamp
RELEASE_TOOLS := .venv/release.stamp
DEBIAN_PACKAGES := build/debian-packages.stamp
ARCHIVE := build/archive/built.stamp
ARCHIVE_COPY := build/archive/tests/installed.stamp
PYTHON_ETCD3 := build/python-etcd3/installed.stamp
KUBERNETES := build/kubernetes/bin/kubelet
DRIVERS := $(patsubst %,build/drivers/%/installed.stamp,newest debian12 node java)
DRIVER_SOURCES := scripts/bench/client_faults/drivers
# PYTHONSAFEPATH, because otherwise the packages in the current directory hide the installed ones.
INSTALLED := PYTHONSAFEPATH=1 build/wheel/bin/python
CRASHES := tests/cluster/test_crash.py
SOURCES := raft pyetcd scripts examples tests deploy/chart deploy/etcd3/etcd3 setup.py
SHELL_SCRIPTS = $(wildcard .ci/run .ci/install) $(filter-out %.py %__pycache__,$(wildcard tests/docs/stand_ins/*)) \
	$(shell find raft pyetcd scripts examples tests deploy -name "*.sh")

# Members start faster with bytecode.
unexport PYTHONDONTWRITEBYTECODE

define HELP
The four commands for a change (CONTRIBUTING.md)
  test               after an edit: the quick tests; TESTS=tests/raft selects some
  check              before a commit: lint and the quick tests; TESTS=tests/raft adds those slow tests
  ci                 before a merge: everything that CI runs
  check-release      before a release, in a disposable machine: CI, simulations and faults

Everyday work
  run                start a cluster of three; COMPILED=1 compiles it first
  fix                format the code and the Markdown
  setup              install pyetcd and the tools into .venv, and the git hooks

The cluster of `make run`
  kill               kill a member: MEMBER=infra0
  start              start it again: MEMBER=infra0

Parts of the four commands
  lint               check formatting, types, imports, links and shell scripts
  lint-workflows     check the GitHub workflows
  test-slow          the slow tests
  test-wheel         the tests on the compiled modules
  test-conda         the tests on the compiled modules, with conda-forge's Python and the newest dependencies
  test-imitated-mac  the quick tests with the limits of macOS, as root
  test-extended      what CI leaves out
  test-extended-suite  its part that runs the tests with the marker "extended"

Simulations and faults (tests/faults.md)
  sim                run all simulators for five minutes; SEED=8812 replays one run of raft
  sim-pyetcd         simulate both APIs
  sim-coordination   simulate locks, leases and watches
  sim-links          simulate all cases of broken links: about two hours
  sim-ci             the sample that CI runs
  soak               simulate until interrupted
  faults             inject faults into real members, as root
  test-kubernetes    run a Kubernetes control plane and the Helm chart, as root
  kubernetes-node    start a private Kubernetes node to try the chart by hand, as root
  test-machines      run every task of pyetcd apply on containers with systemd, as root
  test-stand-ins     run the same tasks with stand-ins for SSH and systemd, as root
  test-containers    run the image and the Compose file on Docker Engine
  test-archive       build the Linux archive, and test it, also in a root without Python, as root
  test-wine          run a cluster, the fixtures and the lab on Windows' Python, under Wine
  mutants            check that the simulators find known bugs

Measurements (docs/reference/performance.md)
  bench              measure speed; ETCD=PATH also measures etcd
  client-faults      compare client libraries under faults with etcd, as root: ETCD=PATH ETCD_V2=PATH

Generated files
  docs               the references of flags, commands and metrics
  site               the manual as a site in build/site
  site-serve         serve that site
  messages           the v3 messages, from their .proto files
  client             the blocking client's methods, from those of the asyncio client
  golden             the expected output of golden tests
  lock               the versions of the dependencies; ARGS=--upgrade takes the newest

Steps of the release workflow, which write to dist (RELEASING.md)
  release            build the source distributions, the pure wheels and the chart
  release-archive    build the archive, and try it
  release-wheels     build the compiled wheels for Linux; needs Docker
  release-image      build the image; needs Docker
  check-tag          fail unless TAG names the version of this commit
  check-approval     fail unless a person must approve the publishing jobs
  publish            push the images to IMAGE, and create the release on GitHub

Builds and tools
  wheel              compile pyetcd into build/wheel
  archive            build the Linux archive in dist, which brings its own Python
  venv               create an empty .venv
  etcd               build etcd 3.7 for the extended tests
  helm               install Helm for the tests of the chart
  seaweedfs          install an S3 server for the tests of backups
  python-etcd3       install python-etcd3 for the tests of its replacement
  drivers            install the libraries for client-faults
  clean              delete all environments and caches
endef

.PHONY: help setup check lint fix test test-slow test-extended test-extended-suite test-stand-ins check-release
.PHONY: test-imitated-mac test-wheel test-conda seaweedfs wheel release golden sim sim-pyetcd sim-ci soak faults
.PHONY: archive test-archive lint-workflows release-archive release-wheels release-image check-tag check-approval publish
.PHONY: sim-coordination sim-links test-kubernetes kubernetes-node test-machines test-containers test-wine etcd helm python-etcd3 client-faults drivers
.PHONY: mutants bench run start kill docs site site-serve messages client lock ci clean venv

# `make run COMPILED=1` runs the compiled wheel, and `make run` the sources, even if .venv holds a copy.
PLAYGROUND := -P -m pyetcd playground --from-make
ifeq ($(filter-out 0,$(COMPILED)),)
run: $(RUNTIME)
	@exec env PYTHONPATH=. $(BIN)/python $(PLAYGROUND)
else
run: $(COMPILED_RUNTIME)
	@exec build/wheel/bin/python $(PLAYGROUND)
endif

help:
	@: $(info $(HELP))

# These use the environment that `make run` has created.
start kill: RUNNING = $(dir $(firstword $(wildcard $(BIN)/pyetcd build/wheel/bin/pyetcd)))
start kill:
	@PYTHONPATH=. $(or $(RUNNING),$(error no cluster is running; start one with: make run))python \
		$(PLAYGROUND) $@ $(or $(MEMBER),$(error name a member: make $@ MEMBER=infra0))

# The quick tests run in one process per core, or with WORKERS=0 in pytest's own. SHUFFLE=7 runs them
# in the random order that this seed determines.
WORKERS ?= logical
PARALLEL := --numprocesses=$(WORKERS) --maxprocesses=8
test: $(TOOLS)
	$(PYTEST) $(TESTS) -m "not slow" $(PARALLEL) --dist=worksteal --durations=10 \
		$(if $(SHUFFLE),-p random_order --random-order-seed=$(SHUFFLE))

# `make -j3 test-slow` runs the parts at the same time. They wait more than they compute.
SLOW_PARTS := $(addprefix test-slow-,cluster faults docs pyetcd backups library clients sim scripts others)
test-slow: $(SLOW_PARTS)
-include .ci/slow-tests.mk

# A new user's story on Windows' Python; see tests/faults.md.
test-wine: $(TOOLS)
	$(BIN)/python -m scripts.laptops --wine --only story

# What CI leaves out to stay within 30 minutes. RELEASING.md says which tests belong here.
test-extended: $(TOOLS) test-wheel test-imitated-mac test-wine
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin
	$(BIN)/mypy --platform win32 --cache-dir .mypy_cache/win32 -p raft -p pyetcd -p examples --exclude '/test_|examples/web'
	$(BIN)/python -m scripts.laptops --wine --only quick
	$(MAKE) test-extended-suite

# Slow tests wait more than they compute, so two cores have time for three. More would cause elections.
SIDE_BY_SIDE := --numprocesses=3

# Without the tests that have targets of their own, so that a release runs each scenario once
test-extended-suite: $(TOOLS) $(NEWEST_ETCD) $(SEAWEEDFS) site
	$(PYTEST) -m 'extended and not (systemd or containers or kubernetes)' -k 'not stand_ins' \
		--ignore tests/deploy/test_archive.py $(SIDE_BY_SIDE) --dist=loadfile --durations=10 --timeout=900

# Without CI, because the tests that need Linux are skipped. See tests/faults.md.
test-imitated-mac: $(TOOLS)
	CI= sh scripts/laptops/mac.sh $(PYTEST) -q $(TESTS) -m "not slow" $(PARALLEL) --dist=worksteal

# Tests the compiled modules, also in real members, in the environment of the target's first prerequisite.
# Tests that replace parts of the sources are left out, as are the simulators and the reader of etcd's files.
UNCOMPILED := raft/sim raft/lab pyetcd/base/bbolt
PYTEST_COMPILED = PYTHONSAFEPATH=1 $(<D)/bin/python -m pytest -q -o pythonpath=
# Makes warnings errors in the members' processes too, except for mypyc's (see pyproject.toml).
STRICT := PYTHONWARNINGS='error,ignore:the (type'
define TEST_COMPILED
PYTHONSAFEPATH=1 $(<D)/bin/python -c 'from raft.consensus import core; assert core.__file__.endswith(".so"), f"not compiled: {core}"'
$(PYTEST_COMPILED) -m "(not (slow or sampled) or every_build) and not sources_only" \
	tests/raft tests/pyetcd $(addprefix --ignore tests/,$(UNCOMPILED))
$(STRICT) $(PYTEST_COMPILED) $(CRASHES) tests/cluster/test_user_story.py tests/cluster/test_tls.py
endef

test-wheel: $(WHEEL)
	$(TEST_COMPILED)

# The same on conda-forge's Python. It is built for an old C library, so some names of `os` and
# `socket` are missing. The Pythons that uv downloads lack the same names. The simulations run the
# sources, and find what the newest dependencies have removed or deprecated.
test-conda: $(CONDA_WHEEL)
	$(TEST_COMPILED)
	$(PYTEST_COMPILED) $(addprefix tests/pyetcd/v3/services/,test_coroutines.py test_tokens.py)
	$(<D)/bin/python -W error -m scripts.sim --seeds 1
	$(<D)/bin/python -W error -m scripts.sim.coordination --seeds 1

wheel: $(WHEEL)

archive: $(BUILD_INPUTS)
	@$(CHECK_PYTHON)
	@$(PYTHON) -m scripts.archive
	@touch $(ARCHIVE)

# `make archive` always builds, to get the latest fixes of Python, whereas the tests reuse a current build.
$(ARCHIVE): $(BUILD_INPUTS) $(if $(wildcard dist/pyetcd-*-linux-*.tar.gz),,FORCE)
	@$(MAKE) archive

test-archive: $(ARCHIVE_COPY) $(TOOLS)
	$(PYTEST) -m extended tests/deploy/test_archive.py
	$(TEST_COMPILED)

# The archive's interpreter and modules, together with the tools that the tests need
$(ARCHIVE_COPY): $(ARCHIVE)
	rm -rf $(@D) && cp -a build/archive/pyetcd-*/ $(@D)
	cd build && archive/python/bin/python -m pip --disable-pip-version-check --python ../$(@D)/bin/python \
		install --quiet --no-compile --no-warn-script-location pip 'pyetcd-server[dev]'
	$(ADD_CHECKOUT)
	touch $@

VERSION = $(shell sed -n 's/^VERSION: Final = "\(.*\)"/\1/p' pyetcd/version.py)
ARCHITECTURE = $(shell uname -m)
ARCHITECTURES := x86_64 aarch64

release: $(RELEASE_TOOLS) $(HELM)
	for package in . raft pyetcd/client deploy/etcd3; do $(BIN)/uv build --quiet --out-dir dist $$package || exit; done
	build/helm/bin/helm package --destination dist deploy/chart

release-archive: archive
	cd build/archive/pyetcd-*/ && PATH="$$PWD:$$PATH" bin/python -I "$(CURDIR)/scripts/try_release.py"

# The settings are in pyproject.toml.
release-wheels: $(RELEASE_TOOLS)
	$(BIN)/uv build --quiet --sdist --clear --out-dir build/release
	$(BIN)/cibuildwheel --platform linux --output-dir dist $(ARGS) build/release/*.tar.gz

release-image:
	docker build --file Containerfile --tag pyetcd:$(ARCHITECTURE) .
	docker run --rm --interactive --entrypoint python pyetcd:$(ARCHITECTURE) - <scripts/try_release.py
	mkdir -p dist && docker save --output dist/image-$(ARCHITECTURE).tar pyetcd:$(ARCHITECTURE)

check-tag:
	@test "$$TAG" = v$(VERSION) || { echo "error: the tag $$TAG does not match the version $(VERSION)" >&2; exit 1; }

check-approval:
	@gh api 'repos/{owner}/{repo}/environments/release' --jq '.protection_rules[].type' | grep -qx required_reviewers \
		|| { echo "error: the environment 'release' needs required reviewers; see RELEASING.md" >&2; exit 1; }

publish: PUBLISHED = $(or $(IMAGE),$(error name the image: make publish IMAGE=REGISTRY/OWNER/NAME)):$(VERSION)
publish:
	for name in $(ARCHITECTURES); do docker load --input dist/image-$$name.tar \
		&& docker tag pyetcd:$$name $(PUBLISHED)-$$name && docker push $(PUBLISHED)-$$name || exit; done
	docker buildx imagetools create --tag $(PUBLISHED) $(addprefix $(PUBLISHED)-,$(ARCHITECTURES))
	gh release create v$(VERSION) --verify-tag --notes 'The image is $(PUBLISHED). CHANGELOG.md lists the changes.' \
		CHANGELOG.md dist/pyetcd* dist/etcd3-*

# What a commit must pass. Changes no files, and generates the same examples each time.
check: lint
	$(PYTEST) -q -m "not slow" $(PARALLEL) --dist=worksteal --hypothesis-profile=ci
	$(if $(TESTS),$(PYTEST) -q $(TESTS) -m "slow and not extended" --hypothesis-profile=ci)

# One after another, because most of them depend on timing. See RELEASING.md.
check-release: $(DEBIAN_PACKAGES)
	$(MAKE) ci
	$(MAKE) sim SECONDS=100
	$(MAKE) faults
	$(MAKE) test-archive
	$(MAKE) test-machines ONLY='documented-steps backups-are-restored'

lint: $(TOOLS)
	$(BIN)/ruff format --check --quiet $(SOURCES)
	$(BIN)/ruff check --quiet $(SOURCES)
	$(BIN)/shellcheck $(SHELL_SCRIPTS)
	$(BIN)/mypy
	$(BIN)/lint-imports --no-logo
	$(BIN)/python scripts/tidy.py
	$(BIN)/python scripts/refill.py --check
	$(BIN)/python -m scripts.config_docs --check
	$(BIN)/python scripts/v3_messages.py --check
	$(BIN)/python scripts/blocking_client.py --check

lint-workflows: $(LINTERS) $(TOOLS)
	$(<D)/bin/actionlint -shellcheck $(BIN)/shellcheck
	$(<D)/bin/zizmor --quiet --offline .github

fix: $(TOOLS)
	$(BIN)/ruff check --fix --exit-zero --quiet $(SOURCES)
	$(BIN)/ruff format $(SOURCES)
	$(BIN)/python scripts/refill.py

# Rewrites the golden files; read the diff before you commit it.
golden: $(TOOLS)
	$(PYTEST) -q -m "not slow" --rewrite

# All six simulators with fresh seeds, for SECONDS each; ONLY='raft links' selects some, and FIRST
# sets the first seed. With SEED=8812, each of these three targets replays one run and prints what
# happens. See tests/faults.md.
SIMULATE := $(BIN)/python -m tests.simulations $(ONLY)
RAFT_ONLY := SEED replays only raft; use the replay command that the failed run has printed
sim: $(RUNTIME)
	$(and $(SEED),$(filter-out raft,$(ONLY)),$(error $(RAFT_ONLY)))
	$(if $(SEED)$(ONLY),,$(BIN)/python -m tests.raft.consensus.link_patterns)
	$(if $(SEED),$(BIN)/python -m raft.sim $(SEED),$(SIMULATE) --seconds $(or $(SECONDS),40) $(FIRST:%=--first %))

sim-pyetcd: $(RUNTIME)
	$(BIN)/python -m scripts.sim $(if $(SEED),$(SEED),--seeds 200)

sim-coordination: $(RUNTIME)
	$(BIN)/python -m scripts.sim.coordination $(if $(SEED),$(SEED),--seeds 200)

sim-links: $(RUNTIME)
	$(BIN)/python -m scripts.sim.links $(if $(SEED),--seed $(SEED))

# Always the same seeds, so that CI's result depends only on the code. `make sim` tries new ones.
# CI gives them a low priority, hence the long timeout.
sim-ci: $(RUNTIME)
	$(SIMULATE) --first 1001 --seeds 1 --timeout 1400

# Runs until you press Ctrl-C, after which `tee` must still record the summary.
soak: $(RUNTIME)
	$(SIMULATE) | tee -a -i soak.log

# Real members and real faults on the installed wheel; needs root. See tests/faults.md.
# SMALL_STEPS=1 runs the sources with tiny steps, as some simulations do.
# PLAIN=1 uses IP addresses and passwords instead of the settings of `pyetcd init`.
faults: $(if $(SMALL_STEPS),$(TOOLS),$(WHEEL))
	$(if $(SMALL_STEPS),$(BIN)/python,$(INSTALLED)) -m scripts.soak \
		--seconds $(or $(SECONDS),600) $(if $(SMALL_STEPS),--small-steps) $(if $(PLAIN),--plain)

# ONLY='lost-volume scale' selects the tests whose names begin with these words. $(call SELECT,NAMES) is
# the option for pytest, and $(call REQUIRE_NAMES,FOLDER,SELECT) fails if a name selects nothing.
SELECT = -k '$(subst _ test_,_ or test_,$(patsubst %,test_%_,$(subst -,_,$(1))))'
REQUIRE_NAMES = $(foreach name,$(ONLY),$(PYTEST) -qq --collect-only $(1) $(call $(2),$(name)) \
	|| { echo "error: no test is named $(name); see tests/faults.md" >&2; exit 1; };)
# With CI, a missing prerequisite fails a test instead of skipping it.
NO_SKIPS := env CI=true $(PYTEST) -v --durations=20

# A kubeadm control plane with simulated nodes, and the Helm chart on a real kubelet; needs root. See tests/faults.md.
# The chart's tests mostly wait for Kubernetes, so three at a time share one node.
PARTS = $(or $(ONLY),kubeadm chart)
ON_NODE := $(BIN)/python -m tests.deploy.kubernetes.node
test-kubernetes: $(TOOLS) $(KUBERNETES) $(HELM) $(SEAWEEDFS)
	@$(call REQUIRE_NAMES,tests/deploy/kubernetes,SELECT)
	$(if $(filter kubeadm,$(PARTS)),$(NO_SKIPS) tests/deploy/kubernetes $(call SELECT,kubeadm))
	$(if $(filter-out kubeadm,$(PARTS)),$(ON_NODE) $(NO_SKIPS) tests/deploy/kubernetes \
		$(call SELECT,$(filter-out kubeadm,$(PARTS))) $(SIDE_BY_SIDE) --dist=worksteal)

kubernetes-node: $(TOOLS) $(KUBERNETES) $(HELM)
	$(ON_NODE)

# The deployment scenarios on Debian containers with systemd; needs root. See tests/faults.md. One test
# covers several tasks, so here ONLY='rotate replace' selects those that have a word anywhere in their names.
NEEDS_ARCHIVE = $(filter archive deploy,$(or $(ONLY),archive))
ON_SYSTEMD = tests/docs -m systemd -k '($(subst $() , or ,$(strip $(subst -,_,$(1))))) $(if $(NEEDS_ARCHIVE),,and not archive)'
test-machines: $(TOOLS) $(if $(NEEDS_ARCHIVE),$(ARCHIVE))
	@$(call REQUIRE_NAMES,,ON_SYSTEMD)
	PYETCD_COMPILE=$(filter-out 0,$(COMPILED)) $(NO_SKIPS) $(call ON_SYSTEMD,$(or $(ONLY),systemd)) $(SIDE_BY_SIDE) --dist=worksteal

# The same scenarios with stand-ins for SSH and systemd
test-stand-ins: $(TOOLS)
	$(NO_SKIPS) tests/docs -k stand_ins $(SIDE_BY_SIDE) --dist=worksteal

# The image on the running Docker Engine, or else on a private one; see tests/faults.md.
test-containers: $(TOOLS) $(NEWEST_ETCD) $(NODE)
	@$(call REQUIRE_NAMES,tests/deploy/containers,SELECT)
	PATH="$(CURDIR)/build/node/bin:$$PATH" $(NO_SKIPS) tests/deploy/containers $(call SELECT,$(ONLY))

# Injects known bugs, one at a time, and fails if the simulations or `raft.lab check` miss one.
mutants: $(TOOLS)
	$(BIN)/python -m tests.mutants
	$(BIN)/python -m tests.raft.lab.mutation
	$(PYTEST) -q -m extended tests/mutants tests/raft/lab

# Measures the installed wheel, or with FROM_ARCHIVE=1 the Linux archive. `make bench ETCD=/path/to/etcd`
# also measures a real etcd. See docs/reference/performance.md.
MEASURED := $(if $(FROM_ARCHIVE),$(ARCHIVE_COPY),$(WHEEL))
MEASURE = PYTHONSAFEPATH=1 $(<D)/bin/python -m
BESIDE := $(if $(ETCD),--etcd $(ETCD))
bench: $(MEASURED)
	$(<D)/bin/python $(PIP) 'pyetcd-server[bench]'
	$(MEASURE) scripts.bench $(BESIDE)
	$(MEASURE) scripts.bench.failover $(BESIDE)
	$(MEASURE) scripts.bench.clients $(BESIDE)
	$(MEASURE) scripts.bench.aged $(BESIDE)
	$(MEASURE) scripts.bench.fleet $(BESIDE)
	$(MEASURE) scripts.bench.go_requests $(BESIDE)
	$(MEASURE) scripts.bench.restarts $(BESIDE)

# Reports where a client library does worse than on etcd; needs root. It continues from the results in
# build/client-faults. For the options, run `make client-faults ARGS=--help`.
client-faults: $(MEASURED) $(DRIVERS)
	$(MEASURE) scripts.bench.failover --clients --rounds 5 --results build/client-faults \
		$(BESIDE) $(if $(ETCD_V2),--etcd-v2 $(ETCD_V2)) $(ARGS)

docs: $(TOOLS)
	$(BIN)/python -m scripts.config_docs

# Builds the manual as a site in build/site. Its search needs a web server, which `make site-serve` starts.
# Ruff formats the signatures in the API reference.
MKDOCS := PATH="$(CURDIR)/$(BIN):$$PATH" mkdocs
site: $(SITE)
	$(MKDOCS) build --config-file scripts/site/mkdocs.yml

site-serve: $(SITE)
	$(MKDOCS) serve --config-file scripts/site/mkdocs.yml

# Generates pyetcd/protocol/messages from pyetcd/protocol/proto.
messages: $(TOOLS)
	$(BIN)/python scripts/v3_messages.py

# Generates the methods of the blocking client from those of the asyncio client.
client: $(TOOLS)
	$(BIN)/python scripts/blocking_client.py

# Resolves all extras first, so that the versions also suit the tools. uv is installed without the
# old lock file, which may contradict pyproject.toml.
RESOLVE := $(BIN)/uv pip compile --quiet --universal --python-version 3.15 --no-annotate pyproject.toml
lock: venv
	$(BIN)/python -m pip --disable-pip-version-check install --quiet $$(grep -o 'uv==[0-9.]*' pyproject.toml)
	mkdir -p build && cp $(LOCK) build/all-extras.txt
	$(RESOLVE) --all-extras --output-file build/all-extras.txt $(ARGS)
	$(RESOLVE) --extra s3 --constraints build/all-extras.txt --custom-compile-command 'make lock' --output-file $(LOCK)

ci:
	.ci/run

# Installs the git hooks, unless the user keeps hooks elsewhere.
setup: $(TOOLS)
	@if git rev-parse --git-dir >/dev/null 2>&1 && ! git config core.hooksPath >/dev/null; \
	then $(BIN)/pre-commit install; else echo "no hooks installed"; fi

clean:
	rm -rf .venv build .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache *.egg-info

# An existing environment is kept unless it is incomplete, or its Python is too old or was uninstalled.
CREATE_VENV = { test -x $(BIN)/pip && $(BIN)/python -c '$(IS_RECENT)' 2>/dev/null \
	|| { $(CHECK_PYTHON) && $(PYTHON) -m venv $$($(BIN)/python -c '$(IS_RECENT)' 2>/dev/null || echo --clear) .venv; }; }
venv:
	@$(CREATE_VENV)

# Nothing to do after `pip install .`, so that `make run` also works offline.
$(RUNTIME): $(DEPENDENCIES) $(if $(realpath $(BIN)/python),,venv)
	@test $(BIN)/pyetcd -nt pyproject.toml -a $(BIN)/pyetcd -nt $(LOCK) || { \
		echo "installing pyetcd into .venv: half a minute" && \
		$(CREATE_VENV) && \
		$(BIN)/python $(PIP) --editable .; }
	@touch $@

# Always an editable installation, so that the tools run the sources.
$(TOOLS): $(RUNTIME)
	@echo "installing the tools for developers into .venv: a minute or two"
	@$(BIN)/python $(PIP_TOOLS) --editable '.[dev]'
	@touch $@

$(SITE): $(RUNTIME)
	@$(BIN)/python $(PIP_TOOLS) --editable '.[site]'
	@touch $@

$(RELEASE_TOOLS): $(RUNTIME)
	@$(BIN)/python $(PIP_TOOLS) --editable '.[release]'
	@touch $@

# Those of CI, and the ones that only the release checks need
$(DEBIAN_PACKAGES): $(wildcard .ci/install)
	.ci/install age debootstrap e2fsprogs systemd
	@mkdir -p $(@D) && touch $@

$(LINTERS):
	micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --channel conda-forge actionlint=1.7.12 zizmor=1.23.1
	touch $@

$(CONDA):
	@command -v micromamba >/dev/null || { \
		echo "the tests on a Python of conda-forge need micromamba"; exit 1; }
	micromamba create --quiet --yes --prefix $(CURDIR)/build/conda --channel conda-forge python=3.15
	touch $@

# The S3 server that the tests of backups start
seaweedfs: $(SEAWEEDFS)

$(SEAWEEDFS):
	@command -v micromamba >/dev/null || { \
		echo "the tests against an S3 server need micromamba"; exit 1; }
	micromamba create --quiet --yes --prefix $(CURDIR)/build/seaweedfs --channel conda-forge seaweedfs=4.18
	touch $@

# The checksums of the sources. Their times would not reveal a deleted file, or an edit during a build.
SUM_INPUTS := find $(DEPENDENCIES) setup.py raft pyetcd scripts/compiler scripts/archive \
	-type f ! -name '*.pyc*' ! -name '*.md' -exec cksum {} + | LC_ALL=C sort
$(BUILD_INPUTS): FORCE
	@mkdir -p $(@D) && $(SUM_INPUTS) | cmp -s - $@ || $(SUM_INPUTS) >$@
FORCE:

# pip shows the progress of a build only among all its other output.
$(COMPILED_RUNTIME) $(CONDA_RUNTIME): $(BUILD_INPUTS)
	@$(CHECK_PYTHON)
	@echo "compiling pyetcd into $(@D): a minute or two on two cores"
	@$(PYTHON) -m venv --clear $(@D)
	@PYETCD_COMPILE=1 $(@D)/bin/python -m pip install --verbose $(CONSTRAINT) . 2>&1 \
		| tee $(@D)/pip.log | grep --line-buffered -o 'compiling pyetcd: .*' || true
	@test -x $(@D)/bin/pyetcd || { tail -n 40 $(@D)/pip.log; exit 1; }
	@touch $@

# Without optimization, which saves CI a minute. `make test-wheel` tests what users get.
$(CONDA_RUNTIME): export MYPYC_OPT_LEVEL := 0
$(CONDA_RUNTIME): override PYTHON := build/conda/bin/python
$(CONDA_RUNTIME): $(CONDA)
# The newest dependencies instead of the locked ones, because those are what pip installs for users.
$(CONDA_RUNTIME) $(CONDA_WHEEL): CONSTRAINT :=

etcd: $(NEWEST_ETCD)

# `go install` rejects etcd's modules, so they are built as dependencies of an empty one.
$(NEWEST_ETCD):
	mkdir -p $(@D) && echo 'module etcd' >$(@D)/go.mod
	go -C $(@D) get $(foreach name,server etcdctl etcdutl,go.etcd.io/etcd/$(name)/v3@v3.7.5)
	go -C $(@D) build -buildvcs=false -o bin/ $(foreach name,server etcdctl etcdutl,go.etcd.io/etcd/$(name)/v3)
	mv $(@D)/bin/server $(@D)/bin/etcd
	touch $@

helm: $(HELM)

$(HELM):
	@command -v micromamba >/dev/null || { \
		echo "the tests of the Helm chart need micromamba"; exit 1; }
	micromamba create --quiet --yes --prefix $(CURDIR)/build/helm --channel conda-forge kubernetes-helm=4.2.0
	touch $@

# It needs an environment of its own, because it fails with current versions of protobuf and tenacity.
python-etcd3: $(PYTHON_ETCD3)

$(PYTHON_ETCD3):
	$(PYTHON) -m venv --clear $(@D)
	$(@D)/bin/python -m pip --disable-pip-version-check install --quiet --no-compile \
		etcd3==0.12.0 grpcio==1.86.1 protobuf==3.20.3 tenacity==6.1.0
	touch $@

# Needs Node.js 26, Maven 3.10 and Java 25.
drivers: $(DRIVERS)

build/drivers/%/installed.stamp: $(DRIVER_SOURCES)/%.txt
	$(PYTHON) -m venv --clear $(@D)
	$(@D)/bin/python -m pip --disable-pip-version-check install --quiet --no-deps --requirement $<
	touch $@

build/drivers/node/installed.stamp: $(wildcard $(DRIVER_SOURCES)/node/*.js*)
	mkdir -p $(@D) && cp $^ $(@D)
	cd $(@D) && npm ci --engine-strict --loglevel=error --ignore-scripts --no-audit --no-fund
	touch $@

build/drivers/java/installed.stamp: $(addprefix $(DRIVER_SOURCES)/java/,pom.xml Driver.java)
	rm -rf $(@D) && mkdir -p $(@D) && cp $^ $(@D)
	cd $(@D) && mvn --quiet --batch-mode validate dependency:copy-dependencies -DoutputDirectory=.
	cd $(@D) && javac --release 25 -cp '*' Driver.java && jar --create --file driver.jar *.class
	touch $@

$(NODE):
	micromamba create --quiet --yes --prefix $(CURDIR)/build/node --channel conda-forge nodejs=26
	touch $@

$(KUBERNETES):
	micromamba create --quiet --yes --prefix $(CURDIR)/build/kubernetes --channel conda-forge \
		kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 coredns=1.8.4
	touch $@

# The checkout comes last on the path: `tests` and `scripts` are found there, raft and pyetcd are not.
ADD_CHECKOUT = $(@D)/bin/python -c 'import site; open(site.getsitepackages()[0] + "/checkout.pth", "w").write("$(CURDIR)")'
$(WHEEL) $(CONDA_WHEEL): %/installed.stamp: %/runtime.stamp
	$(@D)/bin/python $(PIP_TOOLS) 'pyetcd-server[dev]'
	$(ADD_CHECKOUT)
	touch $@
