# The one list of commands. `make demo` and `make test` work on a fresh clone.
CARGO ?= cargo
# For rustc's allocator: our large crates take gigabytes. It is not exported, because it would change what benchmarks compare.
HUGE_PAGES = MALLOC_CONF=thp:always
# --locked takes the versions from Cargo.lock. Programs are named by --bin, not by their package: cargo would choose the
# features of dependencies for that package alone. Cargo.toml says who uses which profile.
BUILD = $(HUGE_PAGES) $(CARGO) build --locked --release
RUN = $(CARGO) run --locked --release --quiet --bin
UNIT_TESTS = $(CARGO) test --locked --release --lib
TARGET = $(or $(CARGO_TARGET_DIR),target)
PREFIX ?= /usr/local
# .ci/setup installs some programs there.
export PATH := $(PATH):$(abspath $(TARGET))/tools/bin
# One code generation unit for each crate (Cargo.toml) takes the least CPU time, but would leave most of many cores idle.
ifeq ($(shell test "$$(nproc)" -ge 8 && echo many),many)
export CARGO_PROFILE_RELEASE_CODEGEN_UNITS ?= 16
endif
# Long checks have a short form, for QUICK=1: $(call size,FULL,SHORT) is one of two values. In that form, $(call sample,N) lets a
# command run one in N of its cases, which SEED chooses, and a line that begins with $(FULL_ONLY) is left out.
size = $(if $(filter 1,$(QUICK)),$(2),$(1))
sample = $(call size,,SAMPLE=$(1))
FULL_ONLY = $(call size,,@: )
SEEDED = $(addprefix --seed=,$(SEED))

.PHONY: help help-all setup setup-tests build build-kube python demo install optimised package dist check-dist check-package check-install docs
.PHONY: test test-all test-secured test-in-volume test-random test-releases test-s3-clients test-s3-ceph test-ui releases record-logs
.PHONY: verify audit fix release-check kubernetes posix jepsen jepsen-volumes acceptance disk-errors faults bugs mutants bench bench-long
.PHONY: release-builds package-builds test-timing test-containers soak hadoop test-hadoop bench-hadoop bench-page bench-render
.PHONY: across-features erasure-coding model fuzz fuzz-corpus sim sim-faults doors page proof

define HELP
  make demo             a cluster stores and returns a real tree of files, and loses two servers meanwhile
  make build            the program, target/release/gfs
  make install          the program, its man pages and completions, to PREFIX (/usr/local)
  make test             the quick tests; ONLY="WORD.." builds and runs just the Rust tests with these names
  make test-all         also the slow tests
  make verify           formatting, style, lints, licences and documentation; changes nothing
  make fix              formats, and applies what the lints can correct
  make docs             the manual as a searchable site, in target/site

make help-all also lists the packages, the long checks and the benchmarks.
endef

define HELP_ALL
Build and try
  make demo             a cluster stores and returns a real tree of files, and loses two servers meanwhile
  make build            the program, target/release/gfs
  make build-kube       the controller and the driver for Kubernetes, target/release/gfs-kube
  make python           the wheel of the Python SDK, in target/wheels
  make hadoop           the connector for Spark and Hadoop, target/gfs-hadoop.jar; needs a JDK and Python
  make install          the program, its man pages and completions, to PREFIX (/usr/local)
  make optimised        a faster program, target/optimised/gfs; needs llvm-profdata (an hour on 2 cores)
  make package          a .deb and a .tar.gz of it in target/package; with OPTIMISE=no, of the program of make build
  make dist             all files of a release, for glibc 2.28, in target/dist; needs micromamba, Python and a JDK
  make docs             the manual as a searchable site, in target/site

Check a change
  make test             unit and integration tests of every component
                        ONLY="WORD.." builds and runs just the Rust tests with these names, CRATE=gfs-raft those of a crate
  make test-all         also the slow tests; with TESTS=slow, only those
  make releases         builds earlier releases from the history; without them the upgrade tests are skipped
  make verify           formatting, style, lints, licences and documentation; changes nothing
  make fix              formats, and applies what the lints can correct
  make mutants          finds changes to FILES, or to the lines since BASE (main~1), that no test notices; needs Python

Check a release
  make release-check    the long checks on one commit, with a table at the end; resumes (CHECKS="NAME.." for some)
                        QUICK=1 gives it, or any of the targets below, a short form; SEED=N repeats a run
  make audit            security advisories of the dependencies; needs the network
  make test-secured     the integration tests on secured clusters
  make test-in-volume   the Python tests inside a metadata volume
  make test-random      the masters' random tests with a fresh seed (SEED=N repeats one)
  make test-releases    builds every earlier release, and upgrades from it (RELEASES=COMMIT for one)
  make test-timing      the tests of time limits; needs an idle machine
  make test-s3-clients  real S3 clients; needs Python, iproute2 and micromamba (CLIENTS=NAME for one; OPEN=1: unsecured)
  make test-s3-ceph     Ceph's S3 tests; S3_TESTS=DIRECTORY names a clone of them
  make test-hadoop      the connector with Spark and Iceberg, and against HDFS; needs JDK 17, Python and micromamba
  make test-ui          clicks through the web UI, and takes screenshots; needs Chromium and Node.js 26 (PARTS=NAME for one)
  make posix            pjdfstest, fsx, fio and a build on the mount while servers are killed; needs root and /dev/fuse
                        (XFSTESTS=DIRECTORY, a clone of xfstests, adds its tests of locks; OPEN=1: unsecured)
  make test-containers  the manual's commands for containers, under Podman; needs root, Debian 12 and micromamba (ONLY=WORD for some)
  make kubernetes       the chart and the driver on five nodes; needs root, Debian and micromamba (ONLY="NAME.." for some)
  make jepsen           a real cluster under faults of processes, network, disks and members (80 minutes)
  make jepsen-volumes   only its runs with two metadata volumes (10 minutes)
  make acceptance       16 clients append 10,000 records each under faults; measures failover times (half an hour)
  make soak             90 minutes of use with kills and an upgrade, in search of leaks; needs /dev/fuse (TIME=90m)
  make across-features  random steps in many features at once, with restores, against a model (ten seeds from SEED on)
  make disk-errors      every file operation of real servers fails or hangs for a while, with 1 and 3 replicas; needs cc
  make erasure-coding   the simulation, faults, disk errors, damage, restores and random steps, on files with the code 2+2
  make faults           triggers every fail point under load; wrong clocks and slow disks (an hour)
  make bugs             shows that the workloads find five deliberate bugs; needs root and /dev/fuse
  make fuzz             the decoders under libFuzzer (GFS_FUZZ_SECONDS each, 20 if not set; needs cargo-fuzz)
  make sim              simulates a whole cluster per seed (SEEDS=0..40 TIME=20s); make sim-faults: with fail points
  make model            explores the chunk protocol exhaustively: half an hour and 6 GiB
  make bench            the benchmarks, each next to the limit of the machine without gfs
  make bench-page       measures and writes docs/benchmarks.md; needs root. make bench-render only writes it
  make bench-long       the other measurements of the manual: all rivals, ten million files, repair; needs root
  make bench-hadoop     streams, small files, word count and sort, side by side with HDFS
  make check-package    installs and uses the .deb on a temporary copy of this system; needs root
  make check-dist       that with the .deb of make dist; uses its tarball and wheel in a minimal Debian; needs root
  make check-install    installs this commit with cargo install --git, and runs the README's tour
endef

help:
	@:$(info $(HELP))

help-all:
	@:$(info $(HELP_ALL))

# Other names of targets.
doors: test-s3-clients
page: test-ui
proof: acceptance

# What the build needs beside Rust: a C++ compiler and libclang, and RocksDB, compiled once for this user.
setup:
	@.ci/setup
	@.ci/rocksdb

setup-tests: setup
	@.ci/setup tests

build: setup
	$(BUILD) --bin gfs

# By its package: it is no default member, and has dependencies and features of its own.
build-kube:
	$(BUILD) --package gfs-kube

# Installs maturin below target/python first.
python:
	@python/run wheel

hadoop:
	@hadoop/build

demo:
	@echo "== step 1 of 3: a C++ compiler, libclang and RocksDB"
	@$(MAKE) --no-print-directory setup
	@echo "== step 2 of 3: compiling gfs"
	$(BUILD) --config .ci/demo.toml --bin gfs --bin demo
	@echo "== step 3 of 3: the demo"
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

# The short form packs the program of `make build`.
dist:
	deploy/dist OPTIMISE=$(call size,$(OPTIMISE),no)

check-dist: dist
	deploy/check-dist "$(TARGET)/dist"

check-install: setup
	deploy/check-install

docs:
	@docs/site/build

# JOBS is the number of tests that run at a time. STORIES and UNITS are other names of it.
export JOBS ?= $(or $(STORIES),$(UNITS))
test: setup-tests
	@CRATE=$(CRATE) tests/run $(if $(ONLY)$(CRATE),only $(ONLY),quick)

TESTS ?= all
test-all: setup-tests
	@$(call sample,5) tests/run $(TESTS)

test-secured: setup-tests
	@$(call sample,12) GFS_SECURED=1 tests/run integration

test-in-volume: setup-tests
	@$(call sample,4) GFS_IN_VOLUME=1 python/run test

# `make test` repeats the same cases.
test-random: setup
	PROPTEST_RNG_SEED=$(or $(SEED),$(shell date +%s)) PROPTEST_CASES=$(call size,5000,100) $(UNIT_TESTS) --package gfs-state tests::

OTHER_RELEASES = $(or $(RELEASES),$(shell SEED=$(SEED) $(call sample,1000) tests/runner/sample $$(tests/releases/build --others)))
test-releases: setup-tests
	@tests/releases/build $(OTHER_RELEASES)
	@RELEASES="$(OTHER_RELEASES)" tests/run ignored from_all_other_releases

test-timing: setup-tests
	@$(call sample,3) tests/run ignored ::timing_

# Writes tests/releases/new.log, which later releases must apply with the same results.
record-logs: setup
	$(CARGO) test --locked --package gfs-state --lib record_logs -- --ignored

release-check:
	@tests/release-check $(CHECKS)

# Compiles what the rows of the release check need, so that their times are those of the checks.
release-builds: setup-tests
	@.ci/setup release
	$(MAKE) releases faulty-programs build-kube hadoop verify
	@tests/releases/build $(OTHER_RELEASES)
	@tests/run build
	$(BUILD) --config .ci/demo.toml --bin demo
	$(BUILD) --bins --example page_fixtures
	$(UNIT_TESTS) --no-run --package gfs-state --package gfs-cli --package gfs-gateway --package gfs-mount --package gfs-page
	$(UNIT_TESTS) --no-run --package gfs-transport --features faults
	$(BUILD) --bin gfs-sim --features gfs-sim/faults
	$(CARGO) test --locked --release --no-run --package gfs-sim --features faults
	$(RUN) gfs-fuzz -- build

# The same for the rows `package` and `install`, which share no compiled code with the others.
package-builds: dist check-install

# RELEASES=COMMIT builds another one.
releases: setup
	@tests/releases/build $(RELEASES)

# The programs come from PyPI, crates.io and conda-forge, and are kept in target/s3_clients. Building those in Rust takes minutes, once.
CLIENTS ?= $(DOORS)
test-s3-clients: setup-tests build
	@$(call sample,4) GFS_BIN="$(abspath $(TARGET))/release/gfs" tests/s3_clients/run $(CLIENTS)

test-s3-ceph: setup-tests build
	@GFS_BIN="$(abspath $(TARGET))/release/gfs" tests/s3_clients/ceph

# Spark, Iceberg and HDFS come from PyPI and conda-forge, and are kept in target/hadoop.
test-hadoop: build hadoop
	@$(call sample,10) GFS_BIN="$(abspath $(TARGET))/release/gfs" hadoop/run test

bench-hadoop: build hadoop
	@GFS_BIN="$(abspath $(TARGET))/release/gfs" hadoop/run bench \
		$(call size,,--rounds 1 --stream-mib 32 --small-files 20 --listed-files 100 --job-mib 32)

# tests/web_ui/run describes the parts. The screenshots go to target/page.
UI_PARTS = fixtures unsecured secured logins single access proxy coding memory
test-ui: setup
	$(BUILD) --bin gfs --example page_fixtures
	@GFS_BIN="$(abspath $(TARGET))/release/gfs" tests/web_ui/run $(or $(PARTS),$(call size,,$$($(call sample,3) tests/runner/sample $(UI_PARTS))))

# Kubernetes comes from conda-forge and Debian, and is kept in target/kubernetes. tests/kubernetes/run can also leave a cluster running.
# The upgrade test begins with the last release that has a lower cluster version, or with the program in GFS_OLD_BIN.
LAST_RELEASE = $(shell tests/releases/build --previous-cluster-version)
kubernetes: build build-kube
	@$(if $(GFS_OLD_BIN),,tests/releases/build $(LAST_RELEASE))
	@$(call sample,16) $(call size,,NODES=3) GFS_OLD_BIN=$(or $(GFS_OLD_BIN),$(TARGET)/releases/$(LAST_RELEASE)/gfs) \
		tests/kubernetes/run all $(ONLY) $(PROOFS)

# Podman comes from Debian and Docker Compose from conda-forge. Both are kept in target/containers.
test-containers: $(if $(GFS_BIN),,build)
	@$(call sample,2) tests/containers/run $(if $(ONLY),-k "$(ONLY)")

# The programs come from crates.io, and are kept in target/judges.
posix: setup-tests build
	@$(call sample,2) $(call size,,STEPS=3000 SECONDS_OF_TWO_MOUNTS=40 FIO_SIZE=32M BUILT_CRATE=gfs-macros) \
		GFS_BIN="$(abspath $(TARGET))/release/gfs" tests/posix/run

# $(call lint,PROGRAM,ARGUMENTS) runs a program that .ci/setup may have been unable to install.
lint = if command -v $(1) >/dev/null; then $(1) $(2); else tests/prerequisites/skip $(1) "needs the program $(1)"; fi
SCRIPTS = .ci/run .ci/rustc .ci/setup tests/run tests/release-check tests/runner/find-tests tests/runner/one-test tests/runner/results.sh
SCRIPTS += tests/prerequisites/skip tests/releases/build tests/s3_clients/ceph deploy/check-install deploy/run-tour docs/site/build
SCRIPTS += tests/runner/sample deploy/portable deploy/dist deploy/check deploy/check-dist
SCRIPTS += tests/releases/store-clusters hadoop/build hadoop/install hadoop/run
SCRIPTS += tests/containers/base.sh tests/containers/install tests/containers/machine tests/containers/run tests/kubernetes/cluster/install
# What `cargo clippy -- -D warnings` sets. With it, `cargo doc` reuses clippy's results instead of checking our crates again.
AS_CLIPPY = RUSTC_WORKSPACE_WRAPPER="$$(rustc --print sysroot)/bin/clippy-driver"
AS_CLIPPY += CLIPPY_ARGS=-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__
# The cheapest checks come first.
verify:
	@.ci/setup lints
	$(CARGO) fmt --all --check
	@$(call lint,actionlint,.github/workflows/*.yml)
	@$(call lint,shellcheck,--external-sources --source-path=SCRIPTDIR $(SCRIPTS))
	@$(call lint,cargo-deny,--log-level error check licenses bans sources)
	RUSTC_WRAPPER="$(CURDIR)/.ci/rustc" $(UNIT_TESTS) --quiet --package gfs-style
	@python/run lint
	@.ci/rocksdb
	$(HUGE_PAGES) $(CARGO) clippy --locked --release --workspace --all-targets -- -D warnings
	$(AS_CLIPPY) RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --release --workspace --no-deps

# Not part of `make verify`: its result changes without a commit.
audit:
	@.ci/setup lints
	@if cargo-deny fetch db; then cargo-deny check advisories; \
	else tests/prerequisites/skip audit "needs cargo-deny and the internet, for the database of advisories"; fi

fix: setup
	$(CARGO) clippy --locked --release --workspace --all-targets --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all
	@python/run fix

# Runs each workload under each of these mixes: no fault, chunkservers lost, masters lost, restarts, cuts around chunkservers,
# cuts around masters, bad links, power and disks, changing members, too much load or too few servers, damaged
# metadata, changes of access, and a bit of everything. A short run draws only one or two faults of its mix, so some faults also
# come alone: such a run lasts until its fault has taken effect.
# Faults of the network and of power need root, iproute2 and xfsprogs, and are left out without them; so is the workload
# `interfaces` without root and /dev/fuse. With GFS_SECURED=1, all clusters are secured.
# WORKLOADS=files,interfaces runs only these. JOBS is the number of runs at a time.
MIXES = none,kill+pause+mount-pause+sync-slow,leader+leader-pause+master,restart+rolling+storm+startup
MIXES := $(MIXES),cut+cut-clients+cut-data+cut-heartbeats+cut-servers+flap
MIXES := $(MIXES),cut-leader+cut-master+halves+minority+bridge+ring+deaf+mute
MIXES := $(MIXES),delay+loss+reorder+duplicate+corrupt+forge+slow
MIXES := $(MIXES),power+power-one+disk-dead+disk-full+bit-rot,disk-lost+disk-swapped+disk-cloned+join-master+join-shadow+replace
MIXES := $(MIXES),overload+last-lost,log-damage+table-damage,access+kill+leader
MIXES := $(MIXES),kill+pause+leader+leader-pause+master+restart+cut+cut-leader+halves+bridge+deaf+mute+flap+loss
LONE_WORKLOADS = append,files,interfaces,mounted-ends
LONE_FAULTS = log-damage,table-damage,master-log-damage,sync-slow,mount-pause,mount-hold
MATRIX = $(RUN) gfs-jepsen -- matrix --time 7s --jobs $(or $(JOBS),5) $(SEEDED)
jepsen: setup-tests build
	$(MATRIX) --nemesis $(MIXES) $(addprefix --workload=,$(WORKLOADS)) $(call size,,--sample 19)
	$(MATRIX) --nemesis $(LONE_FAULTS) --workload=$(or $(WORKLOADS),$(LONE_WORKLOADS)) $(call size,,--sample 7)
	$(if $(WORKLOADS),,$(MAKE) jepsen-volumes)

# Clusters with two volumes. An unsecured and a secured one run side by side, because runs mostly wait. WORKLOADS=append,interfaces runs others.
VOLUME_MIXES = kill+leader+leader-pause+master,restart+rolling+startup+access
VOLUME_MIXES := $(VOLUME_MIXES),cut-groups+cut-leader+cut-heartbeats+cut-clients+halves
VOLUME_MATRIX = $(TARGET)/release/gfs-jepsen matrix --volumes 2 --time 12s --workload=$(or $(WORKLOADS),$(VOLUME_WORKLOADS))
VOLUME_MATRIX += $(SEEDED) $(call size,,--sample 6)
VOLUME_WORKLOADS = mixed,volumes
jepsen-volumes: setup-tests build
	$(BUILD) --bin gfs-jepsen
	GFS_SECURED=1 $(VOLUME_MATRIX) --nemesis $(VOLUME_MIXES) & secured=$$!; \
		$(VOLUME_MATRIX) --nemesis $(subst +access,,$(VOLUME_MIXES)); unsecured=$$?; wait $$secured && exit $$unsecured

JEPSEN = $(RUN) gfs-jepsen --
APPENDS = $(JEPSEN) run --workload append --clients 16 --operations $(call size,10000,1000) $(SEEDED)
ROT = $(JEPSEN) rot --corruptions $(call size,1000,50) $(SEEDED)
LOCKS = $(JEPSEN) run --workload locks $(SEEDED) --nemesis
# Each record is on every replica once, at its offset. No client waits longer than promised after the loss of any server, and
# reads and writes don't wait for a new leader (P10). The GiB that a lost chunkserver held is replicated elsewhere within a minute.
# Damaged replicas are repaired and never served. Any commands keep the invariants of the masters' state; `make test` tries a
# hundred sequences. What earlier releases stored is whole. Locks exclude each other, and no increment under a lock is lost, when
# leaders are killed and holders are cut off or frozen.
acceptance: setup-tests build
	$(APPENDS) --nemesis kill,pause,cut
	$(APPENDS) --nemesis leader,cut-leader,leader-pause
	$(JEPSEN) measure leader $(call size,--rounds 100 --p99 300ms,--rounds 5) --within 500ms --data-p99 100ms
	$(JEPSEN) measure leader --by vanish --rounds $(call size,20,2) --within 1s --data-p99 200ms
	$(JEPSEN) measure leader --by cut --rounds $(call size,20,2) --within 2s --data-p99 200ms
	$(JEPSEN) measure primary --rounds $(call size,50,5) --within 500ms
	$(JEPSEN) measure primary --by cut --rounds $(call size,20,2) --within 5s
	$(JEPSEN) measure chunkserver $(call size,--rounds 3,--rounds 1 --holds 128) --within 60s
	$(JEPSEN) power $(SEEDED) $(call size,,--rounds 4)
	$(JEPSEN) restore $(SEEDED) $(call size,,--rounds 1)
	$(JEPSEN) lost-masters
	$(ROT)
	$(ROT) --all-replicas
	$(LOCKS) leader --time $(call size,60s,15s)
	$(FULL_ONLY)$(LOCKS) holder-cut-10s --time 90s
	$(FULL_ONLY)$(LOCKS) holder-cut-60s --time 270s
	$(FULL_ONLY)$(LOCKS) holder-freeze-60s --time 135s
	$(FULL_ONLY)PROPTEST_CASES=5000 $(UNIT_TESTS) --package gfs-state tests::
	$(FULL_ONLY)tests/run ignored large_clusters_of_earlier_releases dead_for_ten_minutes snapshot_of_a_million_files

# The cluster begins with the previous release.
soak: TIME = $(call size,90m,3m)
soak: setup-tests build
	@tests/releases/build $$(tests/releases/build --previous)
	$(JEPSEN) soak --time $(TIME) $(SEEDED)

across-features: setup-tests
	@$(call size,,RUNS=1) SEED=$(SEED) CODE=$(CODE) OPEN=$(OPEN) tests/run ignored long_run_across_features

# Each kind of file operation with each error, on all servers at once, while they run and while they start.
DISK_ERRORS = $(JEPSEN) disk-errors $(SEEDED) $(call size,,--rounds 4)
disk-errors: setup-tests build
	$(DISK_ERRORS) --replicas 1
	$(DISK_ERRORS) --replicas 3

# The fault `last-lost` has too few chunkservers for a code. The short form has either secured or unsecured clusters.
CODED = --code 2+2
CODED_MATRIX = $(JEPSEN) matrix $(CODED) --time 16s --workload mixed,cells,retry $(SEEDED) $(call size,,--jobs 3)
erasure-coding: setup-tests build
	$(MAKE) sim TIME=$(call size,40s,20s) OPTIONS="$(CODED)"
	for secured in $$($(call sample,2) tests/runner/sample 0 1); do export GFS_SECURED=$$secured; \
		$(CODED_MATRIX) --nemesis $(subst +last-lost,,$(MIXES)) $(call size,,--sample 8) && \
		$(CODED_MATRIX) --nemesis $(VOLUME_MIXES) --volumes 2 $(call size,,--sample 4) && \
		$(DISK_ERRORS) $(CODED) && \
		$(ROT) $(CODED) && \
		$(ROT) $(CODED) --all-replicas && \
		$(JEPSEN) restore $(CODED) $(SEEDED) $(call size,,--rounds 1) || exit; done
	$(FULL_ONLY)$(MAKE) across-features CODE=2+2
	$(FULL_ONLY)$(MAKE) across-features CODE=2+2 OPEN=1 SEED=$$(($(or $(SEED),2) + 5))

# Builds programs with fail points (docs/develop/decisions/0016) beside the ordinary ones, and runs the tests that need them.
FAULTY = GFS_BIN=$(TARGET)/faults/gfs $(TARGET)/faults/gfs-jepsen
CLOCKS = $(FAULTY) matrix --time 10s $(SEEDED) $(call size,,--sample 10) --nemesis clock-jump+clock-drift+disk-slow
.PHONY: faulty-programs
faulty-programs: setup-tests
	$(BUILD) --features faults --bin gfs --bin gfs-jepsen
	@mkdir -p $(TARGET)/faults && cp $(TARGET)/release/gfs $(TARGET)/release/gfs-jepsen $(TARGET)/faults/
faults: faulty-programs
	$(UNIT_TESTS) --package gfs-transport --features faults fault::
	@$(call sample,8) GFS_BIN=$(TARGET)/faults/gfs tests/run ignored \
		events_that_had_no_room removed_when_empty_or_given_up without_an_answer_stays_with_its_volume at_each_step_of_a_conversion
	$(FAULTY) faults $(SEEDED) $(call size,,--sample 20)
	$(CLOCKS)+kill+pause+leader+cut-heartbeats+cut-servers
	$(CLOCKS)+leader+cut-groups --volumes 2 --workload mixed,volumes

# Tests the workloads: each must pass without a bug, and report a violation with each deliberate bug (`gfs_proto::fault::has_bug`).
bugs: faulty-programs
	$(call sample,3) GFS_BIN=$(TARGET)/faults/gfs jepsen/bugs $(TARGET)/faults/gfs-jepsen

# Tests the tests: makes small changes to FILES, or to the lines that differ from BASE, and lists those that no test notices.
# It uses the unit tests of the changed crates, and the integration tests whose names contain a word of WITH. AGAIN=1 gives the survivors
# of the last run the tests that were added since. tests/mutants/main.py says how it works, and has more OPTIONS.
BASE ?= main~1
mutants: setup
	@python/run mutants $(FILES) --base $(BASE) --integration $(WITH) $(if $(AGAIN),--again) $(OPTIONS)

# Benchmarks fail on a wrong result or a broken count. They only report their times.
BENCH = $(RUN) gfs-bench --
SHORT_BENCH = --rounds 1 --seconds 0.3 --mib 64 --files 5000 --mount-files 100
bench: setup-tests build
	$(BENCH) $(call size,,$(SHORT_BENCH))
	@python/run bench $(call size,,--mib 32 --rounds 1)
	@tests/run ignored ten_million_chunks

bench-page: setup-tests
	$(BUILD) --bin gfs --bin gfs-bench
	python3 bench/page/measure.py $(TARGET)/release/gfs-bench $(OPTIONS)
	python3 bench/page/render.py

bench-render:
	python3 bench/page/render.py

bench-long: setup-tests build
	$(BENCH) --rivals $(call size,,$(SHORT_BENCH) small-objects --object-kib 4 --object-clients 32)
	$(FULL_ONLY)$(BENCH) names --files 10000000 --rounds 3 --seconds 6
	$(BENCH) mount --delay-ms 1 $(call size,--mount-files 1000,$(SHORT_BENCH))
	$(BENCH) volumes $(call size,,--rounds 1 --seconds 1)
	$(BENCH) versions $(call size,,--versions 10000 --seconds 1)
	$(FULL_ONLY)$(BENCH) paper
	$(BENCH) repair $(call size,,--links-mb 40 --files 1000)
	$(BENCH) fleet $(call size,,--servers 120 --chunks 20000 --clients 200 --pause 4)
	$(FULL_ONLY)$(BENCH) fleet idle --servers 342 --chunks 992000 --files 735000
	$(BENCH) fleet snapshot commands --servers 12 --chunks $(call size,1000000,10000)
	$(FULL_ONLY)$(BENCH) fleet idle outage --real --servers 64 --chunks 56000 --pause 4
	$(FULL_ONLY)$(BENCH) fleet --code 4+2 --chunks 1000000
	$(BENCH) sync-memory $(call size,,--files 10000)
	$(FULL_ONLY)$(JEPSEN) repair
	$(JEPSEN) repair --lost 2 --chunks $(call size,1000,100)
	$(FULL_ONLY)$(JEPSEN) repair --chunk-kib 4 --rate-mb 1000
	$(JEPSEN) grow $(call size,,--files 200)
	$(JEPSEN) stop primary --rounds $(call size,8,2)

# Explores all states of the protocol model; `make test` explores only the first ones.
MODELS = bugs variants fence claims volumes locks lookups reports appends prefetch read-only drafts holes blocks code
model:
	$(call size,,STATES=300000) $(RUN) gfs-model -- check
	$(RUN) gfs-model -- walk $(call size,60,10) $(SEED)
	for model in $$($(call sample,4) tests/runner/sample $(MODELS)); do \
		$(call size,,STATES=300000) $(RUN) gfs-model -- $$model || exit; done

# Runs the targets under libFuzzer, then those of the commands, the gateway, the mount and the web UI, without coverage.
# `make test` runs each of them on a few inputs.
GFS_FUZZ_SECONDS ?= $(call size,20,2)
fuzz: build
	@$(RUN) gfs-fuzz -- run --seconds $(GFS_FUZZ_SECONDS)
	@GFS_FUZZ_SECONDS=$(GFS_FUZZ_SECONDS) $(CARGO) test --locked --release --quiet --package gfs-cli --package gfs-gateway --package gfs-mount \
		--package gfs-page fuzz_targets_pass_a_long_run -- --ignored --nocapture

# Reduces each corpus to the smallest set of inputs that covers the same code.
fuzz-corpus: build
	@$(RUN) gfs-fuzz -- minimise

# Each seed is a process; a failing one prints the command that repeats it.
SEEDS ?= $(or $(SEED),0)..$(shell expr $(or $(SEED),0) + $(call size,40,2))
TIME ?= 20s
sim: setup
	$(RUN) gfs-sim -- sweep --seeds $(SEEDS) --time $(TIME) $(OPTIONS)
	$(RUN) gfs-sim -- sweep --seeds $(SEEDS) --time $(TIME) $(OPTIONS) --volumes
	$(RUN) gfs-sim -- sweep --seeds $(SEEDS) --time $(TIME) $(OPTIONS) --disk-errors

# The same with fail points, armed as the seed decides.
sim-faults: setup
	$(CARGO) test --locked --release --quiet --package gfs-sim --features faults
	$(RUN) gfs-sim --features gfs-sim/faults -- sweep --seeds $(SEEDS) --time $(TIME)
	$(RUN) gfs-sim --features gfs-sim/faults -- sweep --seeds $(SEEDS) --time $(TIME) --volumes
	$(RUN) gfs-sim --features gfs-sim/faults -- sweep --seeds $(SEEDS) --time $(TIME) $(CODED)
