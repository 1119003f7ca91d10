# The one list of commands. `make demo` and `make test` work on a fresh clone.
CARGO ?= cargo
# --locked takes the versions from Cargo.lock. Programs are named by --bin, not by their package: cargo would choose the
# features of dependencies for that package alone. People and tests use one profile (Cargo.toml).
BUILD = $(CARGO) build --locked --release
RUN = $(CARGO) run --locked --release --quiet --bin
TARGET = $(or $(CARGO_TARGET_DIR),target)
PREFIX ?= /usr/local

.PHONY: help setup build build-kube kubernetes python demo install optimised package check-package test releases doors page posix verify fix jepsen jepsen-volumes proof faults bugs mutants bench model fuzz fuzz-corpus sim sim-faults

help:
	@echo "make demo     a cluster stores and returns a real tree of files, and loses two servers meanwhile"
	@echo "make test     the unit tests, the stories on real clusters, and the tests of the Python SDK"
	@echo "make releases builds earlier releases from the history; without them make test skips the tests of upgrades"
	@echo "make build    the program, target/release/gfs"
	@echo "make build-kube  the controller and the driver for Kubernetes, target/release/gfs-kube"
	@echo "make python   the wheel of the Python SDK, in target/wheels"
	@echo "make install  the program, its man pages and completions, to PREFIX (/usr/local)"
	@echo "make optimised  a faster program, target/optimised/gfs; needs llvm-profdata (an hour on 2 cores)"
	@echo "make package  a .deb and a .tar.gz of it in target/package; with OPTIMISE=no, of the program of make build"
	@echo "make check-package  installs and uses the .deb on a temporary copy of this system (root)"
	@echo "make posix    tests the mount with pjdfstest, fsx, fio and a build while servers are killed; needs root, /dev/fuse"
	@echo "              with XFSTESTS=DIRECTORY, a clone of xfstests, also its tests of locks"
	@echo "              posix and doors use closed clusters; with OPEN=1, open ones"
	@echo "make verify   formatting and lints, changes nothing"
	@echo "make fix      formats, and applies what the lints can correct"
	@echo "make doors    programs that speak S3 use a cluster, each as its users do; needs Python, iproute2 and micromamba (DOORS=name for one)"
	@echo "make page     clicks through the web page in Chromium, and takes screenshots; needs Chromium and npm (PARTS=name for one)"
	@echo "make kubernetes  the chart and the driver on a Kubernetes of five nodes; needs root, Debian and micromamba (PROOFS=names for some)"
	@echo "make jepsen   tests a real cluster under faults of processes, network, disks and members (an hour)"
	@echo "make jepsen-volumes  only the runs of make jepsen with two volumes, on open and closed clusters (10 minutes)"
	@echo "make proof    16 clients append 10,000 records each under faults; measures waits after losses (half an hour)"
	@echo "make faults   triggers every fail point under load; wrong clocks and slow disks (40 minutes)"
	@echo "make bugs     shows that the workloads find five deliberate bugs; needs root, /dev/fuse (5 minutes after the build)"
	@echo "make mutants  finds changes to FILES, or to the lines since BASE (main~1), that no test notices; needs Python"
	@echo "make bench    the benchmarks, each next to the limit of the machine without gfs"
	@echo "make fuzz     every decoder under libFuzzer (GFS_FUZZ_SECONDS each, 20 if not set; needs cargo-fuzz)"
	@echo "make sim      simulates a whole cluster per seed (SEEDS=0..40 TIME=20s); sim-faults: with fail points"
	@echo "make model    explores the chunk protocol exhaustively: half an hour and 6 GiB"

# What the build needs beside Rust: a C++ compiler and libclang, and RocksDB, compiled once for this user.
setup:
	@.ci/setup
	@.ci/rocksdb

build: setup
	$(BUILD) --bin gfs

# By its package: it is no default member, and has dependencies and features of its own.
build-kube:
	$(BUILD) --package gfs-kube

# Installs maturin below target/python first.
python:
	@python/run wheel

demo: setup
	$(BUILD) --bin gfs --bin demo
	@GFS_BIN=$(TARGET)/release/gfs $(TARGET)/release/demo

# DESTDIR is for packages: the files go below it.
install: build
	deploy/install "$(TARGET)/release/gfs" "$(DESTDIR)$(PREFIX)"

optimised: setup
	$(BUILD) --bin gfs-bench
	deploy/optimise "$(TARGET)/release/gfs-bench"

# Packs the optimised program if this machine can build it. OPTIMISE=no packs that of `make build`.
OPTIMISE ?= yes
package:
	@if [ "$(OPTIMISE)" != no ] && deploy/optimise --check; \
	then $(MAKE) optimised && deploy/package "$(TARGET)/optimised/gfs"; \
	else echo "packing the program of make build, which is slower"; $(MAKE) build && deploy/package "$(TARGET)/release/gfs"; fi

# Installs, upgrades and removes the package on a temporary copy of this system (root only).
check-package: package
	deploy/check target/package/*.deb

# The stories start the program that people run, and a simulation whose servers are optimised, but not its checkers. They mostly
# wait for servers: more of them run at a time than there are processors. So do many unit tests. Only Python can load
# the library gfs-python, so pytest tests it.
TEST = GFS_BIN=$(abspath $(TARGET))/release/gfs GFS_SIM_BIN=$(abspath $(TARGET))/release/gfs-sim \
	$(CARGO) test --locked --release --config .ci/tests.toml --workspace --exclude gfs-python --exclude gfs-kube --no-fail-fast
SIMULATION = --config 'profile.release.package.gfs-jepsen.opt-level=0' --config 'profile.release.package.gfs-sim.opt-level=0'
STORIES = 6
UNITS = 4
test: setup
	$(BUILD) --bin gfs
	$(BUILD) $(SIMULATION) --bin gfs-sim
	$(TEST) --doc --quiet
	GFS_BIN=$(abspath $(TARGET))/release/gfs python/run test; others=$$?; \
	RUST_TEST_THREADS=$(UNITS) $(TEST) --lib --bins --examples --test slice || others=$$?; \
	$(CARGO) test --locked --release --config .ci/tests.toml --package gfs-kube || others=$$?; \
	tests/kubernetes/check-chart || others=$$?; \
	RUST_TEST_THREADS=$(STORIES) $(TEST) --test integration && exit $$others

# RELEASES=COMMIT builds another one.
releases: setup
	@tests/releases/build $(RELEASES)

# The programs come from PyPI, crates.io and conda-forge, and are kept in target/doors. Building those in Rust takes minutes, once.
DOORS ?=
doors: build
	@GFS_BIN=$(abspath $(TARGET))/release/gfs tests/s3_clients/run $(DOORS)

# tests/web_ui/run describes the parts. The screenshots go to target/page.
page: setup
	$(BUILD) --bin gfs --example page_fixtures
	@GFS_BIN=$(abspath $(TARGET))/release/gfs tests/web_ui/run $(PARTS)

# Kubernetes comes from conda-forge and Debian, and is kept in target/kubernetes. tests/kubernetes/run can also leave a cluster running.
# The proofs of upgrades begin with the last release, which is built once; with GFS_OLD_BIN, with that program.
LAST_RELEASE = d60651da
kubernetes: build build-kube
	@$(if $(GFS_OLD_BIN),,tests/releases/build $(LAST_RELEASE))
	@GFS_OLD_BIN=$(or $(GFS_OLD_BIN),$(TARGET)/releases/$(LAST_RELEASE)/gfs) tests/kubernetes/run all $(PROOFS)

# The programs come from crates.io, and are kept in target/judges.
posix: build
	@GFS_BIN=$(abspath $(TARGET))/release/gfs tests/posix/run

verify: setup
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --release --all-targets -- -D warnings
	$(CARGO) clippy --locked --release --package gfs-kube --all-targets -- -D warnings
	@python/run lint
	@if $(CARGO) deny --version >/dev/null 2>&1; then $(CARGO) deny check; \
	else echo "cargo-deny is not installed: licences and advisories were not checked"; fi

fix: setup
	$(CARGO) clippy --locked --release --all-targets --fix --allow-dirty --allow-staged
	$(CARGO) clippy --locked --release --package gfs-kube --all-targets --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all
	@python/run fix

# Runs each workload under each of these mixes: no fault, chunkservers lost, masters lost, restarts, cuts around chunkservers,
# cuts around masters, bad links, power and disks, changing members, too much load or too few servers,
# changes of access, and a bit of everything. Faults of the network and of power need root, iproute2 and xfsprogs, and are left out
# without them; so is the workload `doors` without root and /dev/fuse. With GFS_CLOSED=1, all clusters are closed.
# WORKLOADS=files,doors runs only these.
MIXES = none,kill+pause,leader+leader-pause+master,restart+rolling+storm+startup
MIXES := $(MIXES),cut+cut-clients+cut-data+cut-heartbeats+cut-servers+flap
MIXES := $(MIXES),cut-leader+cut-master+halves+minority+bridge+ring+deaf+mute
MIXES := $(MIXES),delay+loss+reorder+duplicate+corrupt+forge+slow
MIXES := $(MIXES),power+power-one+disk-dead+disk-full+bit-rot,disk-lost+disk-swapped+disk-cloned+join-master+join-shadow+replace
MIXES := $(MIXES),overload+last-lost,access+kill+leader
MIXES := $(MIXES),kill+pause+leader+leader-pause+master+restart+cut+cut-leader+halves+bridge+deaf+mute+flap+loss
jepsen: build
	$(RUN) gfs-jepsen -- matrix --time 7s --nemesis $(MIXES) $(addprefix --workload=,$(WORKLOADS))
	$(if $(WORKLOADS),,$(MAKE) jepsen-volumes)

# Clusters with two volumes. An open and a closed one run side by side, because runs mostly wait. WORKLOADS=append,doors runs others.
VOLUME_MIXES = kill+leader+leader-pause+master,restart+rolling+startup+access
VOLUME_MIXES := $(VOLUME_MIXES),cut-groups+cut-leader+cut-heartbeats+cut-clients+halves
VOLUME_MATRIX = $(TARGET)/release/gfs-jepsen matrix --volumes 2 --time 12s --workload=$(or $(WORKLOADS),$(VOLUME_WORKLOADS))
VOLUME_WORKLOADS = mixed,volumes
jepsen-volumes: build
	$(BUILD) --bin gfs-jepsen
	GFS_CLOSED=1 $(VOLUME_MATRIX) --nemesis $(VOLUME_MIXES) & closed=$$!; \
		$(VOLUME_MATRIX) --nemesis $(subst +access,,$(VOLUME_MIXES)); open=$$?; wait $$closed && exit $$open

PROOF = $(RUN) gfs-jepsen --
PROOF_RUN = $(PROOF) run --workload append --clients 16 --operations 10000
# Each record is on every replica once, at its offset. No client waits longer than promised after the loss of any server, and
# reads and writes don't wait for a new leader (P10). The GiB that a lost chunkserver held is replicated elsewhere within a minute.
# Damaged replicas are repaired and never served. Any commands keep the invariants of the masters' state; `make test` tries a
# hundred sequences. What earlier releases stored is whole. Locks exclude each other, and no increment under a lock is lost, when
# leaders are killed and holders are cut off or frozen.
proof: build
	$(PROOF_RUN) --nemesis kill,pause,cut
	$(PROOF_RUN) --nemesis leader,cut-leader,leader-pause
	$(PROOF) measure leader --rounds 100 --p99 300ms --within 500ms --data-p99 100ms
	$(PROOF) measure leader --by vanish --rounds 20 --within 1s --data-p99 200ms
	$(PROOF) measure leader --by cut --rounds 20 --within 2s --data-p99 200ms
	$(PROOF) measure primary --rounds 50 --within 500ms
	$(PROOF) measure primary --by cut --rounds 20 --within 5s
	$(PROOF) measure chunkserver --rounds 3 --within 60s
	$(PROOF) rot --corruptions 1000
	$(PROOF) run --workload locks --nemesis leader --time 60s
	$(PROOF) run --workload locks --nemesis holder-cut-10s --time 90s
	$(PROOF) run --workload locks --nemesis holder-cut-60s --time 270s
	$(PROOF) run --workload locks --nemesis holder-freeze-60s --time 135s
	PROPTEST_CASES=5000 $(CARGO) test --locked --release --package gfs-master --lib state::tests
	$(TEST) --test integration -- --ignored large_clusters_of_earlier_releases_open_whole
	$(TEST) --test integration -- --ignored receiver_that_is_dead_for_ten_minutes_misses_no_event

# Builds programs with fail points (docs/develop/decisions/0016) beside the ordinary ones, and runs the tests that need them.
FAULTY = GFS_BIN=$(TARGET)/faults/gfs $(TARGET)/faults/gfs-jepsen
.PHONY: faulty-programs
faulty-programs: setup
	$(BUILD) --features faults --bin gfs --bin gfs-jepsen
	@mkdir -p $(TARGET)/faults && cp $(TARGET)/release/gfs $(TARGET)/release/gfs-jepsen $(TARGET)/faults/
faults: faulty-programs
	$(FAULTY) faults
	$(FAULTY) matrix --time 10s --nemesis clock-jump+clock-drift+disk-slow+kill+pause+leader+cut-heartbeats+cut-servers
	$(FAULTY) matrix --time 10s --nemesis clock-jump+clock-drift+disk-slow+leader+cut-groups --volumes 2 --workload mixed,volumes

# Tests the workloads: each must pass without a bug, and have a finding with each deliberate bug (`gfs_proto::fault::has_bug`).
bugs: faulty-programs
	GFS_BIN=$(TARGET)/faults/gfs jepsen/bugs $(TARGET)/faults/gfs-jepsen

# Tests the tests: makes small changes to FILES, or to the lines that differ from BASE, and lists those that no test notices.
# It uses the unit tests of the changed crates, and the stories whose names contain a word of WITH. AGAIN=1 gives the survivors
# of the last run the tests that were added since. tests/mutants/main.py says how it works, and has more OPTIONS.
BASE ?= main~1
mutants: setup
	@python/run mutants $(FILES) --base $(BASE) --stories $(WITH) $(if $(AGAIN),--again) $(OPTIONS)

bench: build
	$(RUN) gfs-bench
	@python/run bench

# Explores all states of the protocol model; `make test` explores only the first ones.
model:
	$(RUN) gfs-model -- check
	$(RUN) gfs-model -- bugs
	$(RUN) gfs-model -- variants
	$(RUN) gfs-model -- fence
	$(RUN) gfs-model -- claims
	$(RUN) gfs-model -- volumes
	$(RUN) gfs-model -- locks
	$(RUN) gfs-model -- lookups

# Runs the targets under libFuzzer, then those of the commands, the gateway and the mount, without coverage. `make test` runs
# each of them on a few inputs.
GFS_FUZZ_SECONDS ?= 20
fuzz: build
	@$(RUN) gfs-fuzz -- run --seconds $(GFS_FUZZ_SECONDS)
	@GFS_FUZZ_SECONDS=$(GFS_FUZZ_SECONDS) $(CARGO) test --locked --release --quiet --package gfs-cli --package gfs-gateway --package gfs-mount fuzz_targets_pass_a_long_run -- --ignored --nocapture

# Reduces each corpus to the smallest set of inputs that covers the same code.
fuzz-corpus: build
	@$(RUN) gfs-fuzz -- minimise

# Each seed is a process; a failing one prints the command that repeats it.
SEEDS ?= 0..40
TIME ?= 20s
sim: setup
	$(RUN) gfs-sim -- sweep --seeds $(SEEDS) --time $(TIME)
	$(RUN) gfs-sim -- sweep --seeds $(SEEDS) --time $(TIME) --volumes

# The same with fail points, armed as the seed decides.
sim-faults: setup
	$(CARGO) test --locked --release --quiet --package gfs-sim --features faults
	$(RUN) gfs-sim --features gfs-sim/faults -- sweep --seeds $(SEEDS) --time $(TIME)
	$(RUN) gfs-sim --features gfs-sim/faults -- sweep --seeds $(SEEDS) --time $(TIME) --volumes
