# The parts of `make test-slow`, which .ci/run runs side by side. The Makefile includes this file.

.PHONY: $(SLOW_PARTS)
SLOW := $(PYTEST) -m "slow and not extended" --durations=10

FAULTS := cluster/test_soak.py cluster/test_go_client.py
test-slow-cluster: $(TOOLS)
	$(SLOW) tests/cluster $(addprefix --ignore tests/,$(FAULTS))

test-slow-faults: $(TOOLS)
	$(SLOW) $(addprefix tests/,$(FAULTS))

test-slow-docs: $(TOOLS)
	$(SLOW) tests/docs

CLIENTS := clients pyetcd/client pyetcd/ctl
BACKUPS := pyetcd/backup pyetcd/deployment
test-slow-pyetcd: $(TOOLS)
	$(SLOW) tests/pyetcd $(addprefix --ignore tests/,$(BACKUPS) $(CLIENTS))

test-slow-backups: $(TOOLS)
	$(SLOW) $(addprefix tests/,$(BACKUPS))

test-slow-library: $(TOOLS)
	$(SLOW) tests/pyetcd/client

test-slow-clients: $(TOOLS) $(PYTHON_ETCD3)
	$(SLOW) $(addprefix tests/,$(filter-out pyetcd/client,$(CLIENTS)))

# These run in virtual time. CI gives them a low priority, hence the long timeout.
SIMULATIONS := simulations scripts/sim raft/sim mutants
IN_REAL_TIME := tests/simulations/test_runner.py
test-slow-sim: $(TOOLS)
	$(SLOW) --timeout=900 $(addprefix tests/,$(SIMULATIONS)) --ignore $(IN_REAL_TIME)

test-slow-scripts: $(TOOLS)
	$(SLOW) tests/scripts $(IN_REAL_TIME) --ignore tests/scripts/sim

test-slow-others: $(TOOLS)
	$(SLOW) $(addprefix --ignore tests/,cluster docs pyetcd clients scripts $(SIMULATIONS))
