# The common development tasks. .ci/run runs all checks that a change must
# pass.

GO ?= go

# The project is pure Go. With cgo, Pebble would compile a C library, and every
# test would use the system's linker.
export CGO_ENABLED ?= 0

# No target is a file.
.PHONY: $(shell sed -nE 's/^([a-z0-9 -]+):.*/\1/p' Makefile)

# These targets include the long tests; see internal/testing/longtest.
generate test-all-short test-clock-ahead soak-race soak-models cover: export ELLIPTICS_TEST_LONG = 1

# TEST includes the test files that are too slow to build for the quick tests; see docs/testing.md.
TEST = $(GO) test -tags full
# ALL includes the example that go.mod hides from the pattern.
ALL = ./... ./examples/distribution

DAILY = build check test test-long test-race generate lint clean
describe = awk -F ':.* \#\# ' '/^[a-z0-9-]+:.* \#\# / && $(1)index(" $(DAILY) ", " " $$1 " ") { printf "  make %-21s%s\n", $$1, $$2 }' Makefile
help: ## list the targets
	@echo 'Daily targets:' && $(call describe,)
	@echo && echo 'Other targets:' && $(call describe,!)

# The targets use the flags of the README's commands, because Go would compile every package again
# for other flags. They leave "go vet" to lint.
build: ## build ./elliptics-registry
	$(GO) build ./cmd/elliptics-registry

# Each generated file has a test that compares it; see internal/testing/goldentest.
GENERATORS = $(shell git grep --untracked -lE 'goldentest\.|stabletest\.Check' -- '$(IN)*_test.go')
generate: ## update the generated pages and golden files, or only those of IN=cmd
	@UPDATE_GOLDEN=1 $(TEST) -vet=off -count 1 $(sort $(dir $(GENERATORS:%=./%))) \
		-run "^($$(sed -nE 's/^func (Test[[:alnum:]_]+).*/\1/p' $(GENERATORS) </dev/null | paste -sd '|' -))$$"

check: ## test and lint the packages and pages that have changed on this branch, or since BASE=REVISION
	GO="$(GO)" tools/check.sh $(BASE)

test: ## run the quick tests of all packages, which need only Go
	GOGC=400 $(GO) test ./... -vet=off

test-long: ## run the long tests, which "make test" omits, with a sample of their seeds and repetitions
	GO="$(GO)" tools/test-long.sh

test-all-short: ## run the quick and the long tests with -short, which omits sequential tests and most seeds
	$(TEST) -short $(ALL) -vet=off

test-elliptics: ## test the client and the driver on three local groups, or on ELLIPTICS_TEST_REMOTES
	GO="$(GO)" tools/test-elliptics.sh

test-kubernetes: ## follow docs/guide/10-kubernetes.md under load, on a temporary node or on CLUSTER; see the script
	GO="$(GO)" tools/test-kubernetes.sh

# The race detector needs cgo. The tag pebblegozstd keeps Pebble from compiling
# Zstandard in C, and GORACE shortens the one-second sleep at the exit of each
# test binary. The arithmetic of TLS and bcrypt is not instrumented, because it
# shares no memory and would take a fifth of the time. It must not use the
# specialized allocators, which hide from the detector that memory is reused.
# Without inlining, the project's own packages compile a third faster.
ARITHMETIC = $(addprefix crypto/internal/fips140/,bigmod edwards25519/... mlkem nistec/...) golang.org/x/crypto/blowfish
RACE = GOEXPERIMENT=nosizespecializedmalloc GORACE=atexit_sleep_ms=50 CGO_ENABLED=1 $(GO) test -race $(ARITHMETIC:%=-gcflags=%=-race=false) '-gcflags=./...=-l -dwarf=false' \
	-tags full,pebblegozstd -vet=off -timeout 30m $(TESTFLAGS)

# The code in these directories is concurrent even in a sequential test.
CONCURRENT = internal/backend/cluster/consensus internal/backend/cluster/peers internal/backend/local \
	internal/base/bulk internal/base/ctxlock internal/base/loop internal/base/task internal/store/quorum
test-race: export ELLIPTICS_TEST_LONG = concurrent
test-race: ## run the concurrent tests with the race detector; soak-race runs all tests
	$(RACE) -short $(CONCURRENT:%=./%/...)
	tests=$$(tools/concurrent-tests.sh $(CONCURRENT)) && $(RACE) -short $$tests

# Fixtures age, so a test that passes today can fail tomorrow. The offset does
# not affect timeouts or file times. Only a few packages also run twelve years
# ahead, because an archived store takes minutes to catch up on so many hours.
DAYS ?= 2 40 400
test-clock-ahead: ## run the quick and the long tests with the clock set ahead: DAYS="2 400"
	@dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && \
	export GOFLAGS="$$GOFLAGS -overlay=$$($(GO) -C tools/clock run . "$$dir")" && \
	for days in $(DAYS); do \
		echo "$$days days ahead" && \
		CLOCK_OFFSET=$$((days * 24))h $(TEST) -count 1 -timeout 1h $(TESTFLAGS) $(ALL) || exit 1; \
	done && \
	echo "12 years ahead" && \
	CLOCK_OFFSET=105192h $(TEST) -short -count 1 $(TESTFLAGS) ./internal/server/access/... ./internal/images/gc ./internal/store

# Clients that the tests build get the same clock offset; those installed on
# the system do not.
test-e2e-clock-ahead: ## push and pull with real clients, with the clock 40 days ahead
	@dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && \
	export GOFLAGS="$$GOFLAGS -overlay=$$($(GO) -C tools/clock run . "$$dir")" && \
	CLOCK_OFFSET=960h $(GO) test -tags e2e -count 1 -parallel 4 -run '^Test(Docker|Podman|Buildah|Containerd|Skopeo|Crane|Oras|Regctl|Conformance)$$' ./e2e

# Each checkout gets its own cache. With -trimpath, clones have the same cache keys, and a result
# from another clone names files whose nolint comments golangci-lint then cannot read.
check lint: export GOLANGCI_LINT_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/golangci-lint/$(firstword $(shell pwd | cksum))
lint: ## run the linters: gofmt, golangci-lint with vet, go.mod
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); [ -z "$$unformatted" ] || { echo "not formatted: $$unformatted" >&2; exit 1; }
	@lint=$$(GO="$(GO)" tools/install.sh golangci-lint)/golangci-lint && set -x && \
		"$$lint" run --allow-parallel-runners --build-tags e2e,full $(ALL) && \
		"$$lint" run --allow-parallel-runners --build-tags e2e,full --config .golangci-new.yml $(ALL) && \
		for mod in benchmarks/http tools/notation tools/provider tools/browser tools/faultfs tools/clock; do (cd $$mod && "$$lint" run --allow-parallel-runners ./...) || exit 1; done
	for mod in $$(git ls-files go.mod "*/go.mod"); do $(GO) -C "$$(dirname "$$mod")" mod tidy -diff || exit 1; done

test-e2e: ## run real clients against the program, and inject faults; needs Debian and root
	.ci/run clients faults chaos

# FUZZTIME is a count, because with a duration a slow machine can time out in
# the middle of an input and fail.
FUZZTIME ?= 5000x
fuzz: ## run each fuzz target for FUZZTIME, with the random seed SEED
	GO="$(GO)" tools/fuzz.sh $(FUZZTIME) $(SEED)

# PROGRAM is the absolute path of a binary to test instead of building one.
FOR ?= 5m
SEED ?= 0
test-chaos: ## inject faults into each kind of cluster while clients work: FOR=1h SEED=N PROGRAM=FILE
	$(GO) test -tags e2e -timeout 0 -count 1 -v -run 'TestChaos(Groups|Cluster)$$' ./e2e -for $(FOR) -seed $(SEED) -program "$(PROGRAM)"

# These variables set the size of the soak tests. So do the E2E variables of soak-faults, which
# e2e/doc.go describes.
SOAK ?= 10m
SOAK_PACKAGES ?= $(ALL)
SOAK_PERCENT ?= 100
seeds = $$(($(1) * $(SOAK_PERCENT) / 100))

soak: soak-race soak-models soak-faults ## run the next three targets, which take much longer than CI: SOAK=1h

# Some packages run a dozen tests at once. With the race detector on two cores, requests would then
# wait for the CPU until they time out.
soak-race: ## run all tests of SOAK_PACKAGES with the race detector, and the Elliptics client under load for SOAK
	$(RACE) -timeout 2h -parallel 4 $(SOAK_PACKAGES)
	$(RACE) -timeout 0 ./elliptics -run TestSoak -soak $(SOAK)

soak-models: ## run the models and the simulations with their planted bugs, and with SOAK_PERCENT of many seeds
	GO="$(GO)" tools/test-long.sh -timeout 2h
	$(TEST) -timeout 4h ./driver -run Suite -big
	$(TEST) -timeout 4h ./driver -run 'TestDistributionModel|TestAnswersEqual|PlantedBugs' -seeds=$(call seeds,1000) -planted
	$(TEST) -timeout 4h ./driver -run TestCollectionModel -seeds=$(call seeds,20000)
	$(TEST) -timeout 4h ./internal/images -run 'TestModel$$' -seeds=$(call seeds,20000)
	$(TEST) -timeout 4h ./internal/images -run TestModelUndeletes -seeds=$(call seeds,5000)
	$(TEST) -timeout 4h ./cmd/elliptics-registry -run TestModelOfPurges -seeds=$(call seeds,500)
	$(TEST) -timeout 4h ./internal/distribution/driverfs -run 'TestModel$$' -seeds=$(call seeds,20000)
	$(TEST) -timeout 4h ./internal/images/model -run RandomScenarios -seeds=$(call seeds,5000)
	$(TEST) -timeout 4h ./internal/backend/cluster -run TestSimulation -seeds=$(call seeds,1000) -planted
	$(TEST) -timeout 4h ./internal/backend/groups -run TestSimulation -seeds=$(call seeds,1000) -planted
	$(TEST) -timeout 4h ./internal/store/catchup -run TestSimulation -seeds=$(call seeds,1000) -planted
	$(TEST) -timeout 4h ./internal/bucket -run TestSimulation -seeds=$(call seeds,1000) -planted
	$(TEST) -timeout 4h ./internal/admin/blockadmin -run PlantedBugs -planted
	$(TEST) -timeout 4h ./internal/admin/blockadmin -run TestModelOfPurgedBlocks -seeds=$(call seeds,1000)
	$(TEST) -timeout 4h ./internal/admin/scanner -run TestModel -seeds=$(call seeds,500) -planted
	$(TEST) -timeout 4h ./internal/server -run TestModelOfBlocks -seeds=$(call seeds,500) -planted
	$(TEST) -timeout 4h ./internal/server/teamretention -run PlantedBugs -planted
	$(TEST) -timeout 4h ./internal/server/access/tokens -run TestModelOfSignIns -seeds=$(call seeds,1000)
	$(TEST) -timeout 4h ./internal/server/webhook -run TestModel -seeds=$(call seeds,500) -planted
	$(TEST) -timeout 4h ./internal/replication/mirror -run Model -seeds=$(call seeds,2000) -planted
	$(TEST) -timeout 4h ./internal/server -run TestCopyModel -planted
	$(TEST) -timeout 4h ./internal/supplychain/search -run TestModelOfBases -seeds=$(call seeds,1000)
	$(TEST) -timeout 4h ./internal/supplychain/search -run PlantedBugs -planted
	$(TEST) -timeout 4h ./e2e/calendar -run PlantedBugs -planted
	$(TEST) -timeout 4h ./e2e/damage -sweep.trials=0 -planted
	$(TEST) -timeout 4h ./internal/replication/follow -run TestSimulation -seeds=$(call seeds,2000)
	$(TEST) -timeout 4h ./cmd/elliptics-registry -run TestFeaturesTogether -seeds=$(call seeds,100) -planted
	$(TEST) -timeout 4h ./internal/server -run 'TestStatusAgreesWithClients|TestStatusAfterEachAccident' -seeds=$(call seeds,1000) -accidents.each
	$(TEST) -timeout 1h ./internal/replication/follow -run TestPollsProgressUnderRateLimits -count $(call seeds,200) -cpu 1,4

soak-faults: export E2E_LIFE ?= $(SOAK)
soak-faults: export E2E_DAMAGE ?= 250
soak-faults: export E2E_DISK ?= 50
soak-faults: export E2E_EVICTION ?= 1024
soak-faults: export E2E_FULL ?= 1
soak-faults: export E2E_GROWTH ?= 10240
soak-faults: export E2E_MEMORY ?= 1024
soak-faults: export E2E_RECOVERY ?= 100
soak-faults: ## run each chaos test for SOAK, and the tests of damage and of full disks at a large size
	$(GO) test -tags e2e -timeout 0 -parallel 1 -v -run 'Chaos|Life|DamagedData|DiskThatFails|FullDisk|TenDisks|DiskIsLost|GrowAndRejoin|TestMemory|StrandedPushes' ./e2e -for $(SOAK)

nightly: ## run the slow checks: fuzzing, shifted clocks, cross builds, govulncheck, Kubernetes, and soak
	.ci/run nightly

bench: ## run the benchmarks, see docs/reference/performance.md
	$(TEST) -run '^$$' -bench . -short ./...

bench-compare: ## check for performance regressions against an older binary, in ten minutes: OLD=PROGRAM
	@[ -n "$(OLD)" ] || { echo "add OLD=PROGRAM: an elliptics-registry that was built before the change" >&2; exit 1; }
	$(GO) -C benchmarks/http run . regress -old "$(abspath $(OLD))" -size 128MiB -counts 0.1

cover: ## write a coverage report to cover.html
	$(TEST) -coverpkg=./... -coverprofile=cover.out $(ALL)
	$(GO) tool cover -html=cover.out -o cover.html

dist: ## build the release artifacts in dist/, for all platforms or for TARGETS=linux/amd64
	$(GO) -C tools/dist run . $(if $(TARGETS),-targets $(TARGETS))

images: ## build only the container images elliptics-registry:local and :local-compat, in dist/
	$(GO) -C tools/dist run . -images -targets $(or $(TARGETS),linux/$(shell $(GO) env GOARCH))

clean: ## remove the build output
	rm -rf elliptics-registry cover.out cover.html dist
