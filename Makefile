# Each target is one line of `make help`. Continuous integration runs the same targets (.ci/run).
export GOTOOLCHAIN := local
GO       ?= go
TOOLS    := bin/tools
PROTOS   := $(wildcard proto/dfs/v1/*.proto)
VERSION  ?= $(shell git describe --always --dirty 2>/dev/null || echo unknown)
COMMIT   := $(shell git log -1 --format='-X main.commit=%H -X main.date=%cI' 2>/dev/null)
PREFIX   ?= /usr/local
FUZZTIME ?= 10s
SEEDS    ?= 200
SIMS     ?= TestSimulation,TestLife
SOAK     ?= 30m
CODED    ?= 10m
TRIALS   ?= 30
CHAOS    ?= 5m
FREEZES  ?= 100
RESTARTS ?= 100
HOST_TESTS := FirstDay|ThreeMachines|MachineReplaced|CablePulled|HalfSwitchedOff|NewAddresses|Names|NothingReadable|BadLine|Renewal|LocksInAnOutage
AXE      := out/axe-core-4.14.1.js
AXE_SUM  := 29348999450cdf2849a8e70b7912fc2da85a849da39c0d0d5394f51d4a9ed95c
BENCH     = $(if $(ROWS),-rows '$(ROWS)') $(if $(ROUNDS),-rounds $(ROUNDS)) $(if $(MIB),-mib $(MIB))
SCALE     = $(if $(ROWS),-rows '$(ROWS)') $(if $(FILES),-files $(FILES)) $(if $(SERVERS),-servers $(SERVERS)) \
            $(if $(REPLICAS),-replicas $(REPLICAS)) $(if $(CLIENTS),-clients $(CLIENTS)) $(if $(DIR),-dir '$(DIR)')
# The slowest packages come first, so that the others run beside them.
PKGS     ?= ./testcluster ./fusefs ./internal/compat ./cmd/dfs ./master ./...
# make lint has vet. Memory is cheaper than collecting garbage (GOGC). Without GORACE each process that a test starts sleeps for a
# second at its end.
TEST     := GOGC=400 GORACE=atexit_sleep_ms=0 $(GO) run ./internal/suite/report -vet=off -timeout 40m

.DEFAULT_GOAL := help

help: ## this list
	@awk -F':.*## ' '/^[a-z-]+:.*## / {printf "  %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## bin/dfs, the one binary
	$(GO) build -ldflags "-X main.version=$(VERSION) $(COMMIT)" -o bin/dfs ./cmd/dfs

install: build ## bin/dfs and its manual under PREFIX (/usr/local), and /sbin/mount.dfs for fstab; DESTDIR goes before both
	install -D -m 755 bin/dfs $(DESTDIR)$(PREFIX)/bin/dfs
	@set -e; for page in dfs.1 dfs.toml.5 mount.dfs.8; do file=$(DESTDIR)$(PREFIX)/share/man/man$${page##*.}/$$page; \
	  bin/dfs man $$page >bin/$$page; install -D -m 644 bin/$$page $$file; echo $$file; done
	install -d $(DESTDIR)/sbin
	ln -sf $(PREFIX)/bin/dfs $(DESTDIR)/sbin/mount.dfs
	ln -sf $(PREFIX)/bin/dfs $(DESTDIR)/sbin/mount.fuse.dfs

static: ## bin/static/dfs, without cgo, for the container image
	CGO_ENABLED=0 $(GO) build -trimpath -buildvcs=auto -ldflags "-s -w -X main.version=$(VERSION)" -o bin/static/dfs ./cmd/dfs

packages: build static ## a deb and an rpm, with systemd units, and a container image, in out/packages
	cd tools && $(GO) run ./packages -version '$(VERSION)'

demo: build ## a real cluster: store, kill a chunkserver and the leader mid-write, repair, read everything back
	bin/dfs demo

test: ## the short tier: all tests but those that call suite.Long
	$(TEST) -short $(PKGS)

# Each package runs once without the race detector, in full. The long tests mostly wait and the detector computes, so they run
# side by side.
test-all: test-quick ## all tests, the short tier with the race detector, and csi-sanity
	@$(MAKE) -j2 --no-print-directory test-long test-race
	@$(MAKE) --no-print-directory csi-sanity

# test-long runs the packages that have long or scaled tests, and test-quick all others.
LISTED    = $(shell $(GO) list $(PKGS))
WITH_LONG = $(patsubst %/,dfs/%,$(dir $(shell git grep --untracked -lE 'suite\.(Long|Scale)' -- '*_test.go')))
test-each = $(if $(1),$(TEST) $(1))
test-quick:
	@$(call test-each,$(filter-out $(WITH_LONG),$(LISTED)))
	cd tools && $(GO) test ./wrap

test-long:
	@$(call test-each,$(filter $(WITH_LONG),$(LISTED)))

# The detector would see nothing in internal/compat, whose tests run another program, or in the packages and the slow tests
# that compute on one goroutine.
NO_RACES := dfs/(internal/(compat|namespace)|master/(chunks|placement|repair|locks|lease|cluster))
SERIAL   := ^Test(WriteBackAtDepthLimit|SnapshotsEqualTheirCopies|SumsEqualARecount)$$
test-race:
	$(TEST) -race -short -skip '$(SERIAL)' $$($(GO) list $(PKGS) | grep -Evx '$(NO_RACES)')

# CI has time for a quarter of test-race. It takes the packages whose goroutines share state, without their slow tests that
# make one call at a time. Of three larger packages it takes the tests whose names suggest overlapping or background work.
RACY       := ./master ./chunkserver ./master/raftlog ./fusefs ./client/... ./internal/rpc ./fusefs/internal/kcache \
              $(addprefix ./master/,replicas/... meta coherence session audit gc) ./gateway ./gateway/frontend ./gateway/s3/objects
ONE_BY_ONE := ^Test(Posix|FS|RandomModel|CensusEqualsRecount|TornTailAndCorruptionAreToldApart|FailEveryOperation)$$
OVERLAPS   := Concurrent|Parallel|During|WhileUsed|HandlesOf|Cache|Prefetch|ReadAhead|WriteBack|SoleWriter|AsyncClose
race-share: ## the part of the short tier that CI runs with the race detector
	$(TEST) -race -short -skip '$(ONE_BY_ONE)' $(RACY)
	$(TEST) -race -short -run '$(OVERLAPS)' ./testcluster ./chunkserver/store ./master/kv

# Each of these compiles everything once more, without cgo or with a patched runtime.
release-check: packages ## the packages, and two replayed seeds; run it before a release, and after a change to their tools
	cd tools && $(GO) test ./packages
	$(MAKE) sim SEEDS=2

csi-sanity: $(TOOLS)/csi-sanity ## the CSI project's conformance tests, on a cluster with TLS and a mount (needs root)
	$(TEST) -count=1 -run '^TestSanity$$' ./cmd/dfs/internal/csi -sanity $(CURDIR)/$(TOOLS)/csi-sanity

compat: ## what earlier releases have stored and offered, held against this build; make test-all has it, too
	$(GO) test -count=1 ./internal/compat/...
	$(GO) test -count=1 -run '^TestStoredMount' ./fusefs ./cmd/dfs/internal/mount

browser: build $(AXE) ## the web page in Chromium, with a check of accessibility; screenshots in out/browser (needs chromium and npm)
	cd tools && $(GO) test -count=1 -timeout 10m ./browser -dfs $(CURDIR)/bin/dfs -axe $(CURDIR)/$(AXE) -out $(CURDIR)/out/browser

hosts: ## real clusters in network namespaces: the manual's procedures, CHAOS of faults, FREEZES of the leader, bad lines (needs root)
	$(TEST) -count=1 -timeout 0 -parallel 3 -run '^Test(Runbook|Chaos|LeaderFrozen|$(HOST_TESTS))$$' ./cmd/dfs \
	  -runbook all -chaos $(CHAOS) -freezes $(FREEZES) -hosts-rounds $(or $(ROUNDS),1)

hosts-share: ## the part of hosts that CI runs (needs root)
	$(TEST) -count=1 -parallel 4 -run '^Test(Runbook|Chaos|LeaderFrozen)$$' ./cmd/dfs -runbook share -chaos 45s -freezes 10

restarts: build ## RESTARTS restarts and kills of a mount's worker under load, the cost of a restart, and faults with real timeouts (needs root)
	$(GO) test -count=1 -v -timeout 60m -parallel 3 -run '^TestRestart' ./cmd/dfs -restarts $(RESTARTS) -restarts-dfs $(CURDIR)/bin/dfs

mixed: ## this build and that of BASE=commit use each other's servers, as during an upgrade (needs root)
	internal/compat/mixed $(or $(BASE),$(error say with which commit: BASE=commit))

interop: build ## Hadoop's client, distcp, Spark and Python's data tools do a day's work through WebHDFS; CLIENTS picks some
	tools/interop/run $(CLIENTS)

doors: interop # its former name

s3-clients: build ## boto3, the JavaScript SDK, S3A, aws, rclone, restic, DuckDB, pyarrow, Delta Lake and versitygw's test suite use S3; CLIENTS picks some
	tools/interop/s3/run $(CLIENTS)

nfs: build ## a libnfs client uses a mount through NFS-Ganesha; needs root
	tools/interop/nfs/run

kubernetes: static ## the Helm chart on a real Kubernetes of one node, in namespaces of its own; STEPS picks some (needs root)
	tools/kubernetes/run test $(STEPS)

race: ## all tests with the race detector, also the long ones
	$(TEST) -race -timeout 2h $(PKGS)

sim: ## whole clusters in random minutes and in random weeks, SEEDS seeds or the one SEED, SIMS picks which; and random operations on one file
	cd tools && $(GO) run ./replay -tests $(SIMS) $(if $(SEED),-first $(SEED) -seeds 1 -twice 1,-seeds $(SEEDS))
	$(if $(SEED),,$(GO) test -run TestHandlesOfOneFile -count $(SEEDS) ./testcluster)

programs: ## real programs on a mount, PostgreSQL, qemu-img and a build of this project among them (needs root)
	$(GO) test -timeout 20m -run TestPrograms ./fusefs -programs-all

# Half of the random operations run while the mounts restart, so the restarts add little time.
posix: ## the POSIX cases, the random exerciser, the differential test and real programs on a mount, at full length (needs root)
	$(GO) test -timeout 240m -run 'TestPosix|TestExercise|TestDifferential|TestPrograms|TestDirectoryStress' ./fusefs -exercise-ops 500000 -differential-calls 100000 -differential-seed 0 -programs-all -programs-long -stress-ops 1000
	$(GO) test -timeout 240m -run '^Test(Posix|Exercise|Differential)$$' ./fusefs -exercise-ops 500000 -differential-calls 100000 -differential-seed 0 -restart-every 2s

soak: build ## the random exerciser on two mounts for SOAK while chunkservers are killed and restarted (needs root)
	$(GO) test -timeout 0 -run 'TestSoak' -v ./fusefs -soak $(SOAK) -soak-dfs $(CURDIR)/bin/dfs

soak-coded: build ## the exerciser and SQLite on files that are coded whenever they are closed, for CODED, with snapshots and kills (needs root)
	$(GO) test -count=1 -timeout 0 -run '^TestCodedSoak$$' -v ./fusefs -coded-soak $(CODED) -soak-dfs $(CURDIR)/bin/dfs

wipe: ## real processes code MIB (2048) of files, and twice lose the disks of two chunkservers
	$(GO) test -count=1 -timeout 0 -run '^TestCodedDataSurvivesWipes$$' -v ./cmd/dfs -wipe-mib $(or $(MIB),2048)

crash: ## fail and crash the disk at every operation: chunk store and Raft log
	$(GO) test -race -timeout 20m -run 'Crash|Fail|Fault|Corrupt' ./internal/vfs ./chunkserver/store ./master/raftlog ./master/kv

fuzz: ## every fuzz target for FUZZTIME
	@set -e; for pkg in $$(grep -rl --include=*_test.go '^func Fuzz' . | xargs -n1 dirname | sort -u); do \
	  for f in $$(grep -ho '^func Fuzz[A-Za-z0-9_]*' $$pkg/*_test.go | sed 's/func //'); do \
	    echo "$$pkg $$f"; $(GO) test -run '^$$' -fuzz "^$$f$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 100x $$pkg; done; done

bench: build ## measure three masters with TLS; with BASE=commit: what is slower than there. ROWS=regexp, ROUNDS and MIB shorten it
	$(GO) run ./bench -dfs bin/dfs $(if $(BASE),-base $(BASE),-json out/bench.json) $(BENCH) $(if $(PLAIN),-plain)

scale: build ## how costs grow up to 30 million files, with 1,000 simulated chunkservers; ROWS=regexp, FILES, SERVERS, REPLICAS, CLIENTS, DIR
	$(GO) run ./bench/scale -dfs bin/dfs $(SCALE)

scale-small: build ## the same at small sizes; only counts and outcomes can fail it
	$(GO) run ./bench/scale -dfs bin/dfs -small $(SCALE)

bench-peers: build ## mounts of dfs beside MooseFS and SeaweedFS, if they are in PATH; ROWS=stream or small, ROUNDS, MIB (needs root)
	$(GO) run ./bench -dfs bin/dfs -peers -mib 256 -rounds 3 $(BENCH)

stalls: build ## how long a frozen or killed server holds programs up, TRIALS times each; ROWS=chunkserver or master picks one table
	$(GO) run ./bench -dfs bin/dfs -stalls $(TRIALS) $(if $(ROWS),-rows '$(ROWS)')

alerts: ## check the example Prometheus configuration, and test its alert rules (needs promtool)
	PATH=$(CURDIR)/$(TOOLS):$$PATH; cd monitoring && promtool check config prometheus.yml && promtool test rules alerts_test.yml

planted: ## whether the tests find bugs that are planted for them; ROWS=regexp picks some
	$(GO) run ./internal/planted $(if $(ROWS),'$(ROWS)')

lint: $(TOOLS)/staticcheck ## vet and staticcheck
	$(GO) vet ./...
	$(TOOLS)/staticcheck ./...

fmt: $(TOOLS)/gofumpt ## format the code, and wrap its comments
	cd tools && $(GO) run ./wrap $$(git ls-files -co --exclude-standard '../*.go')
	$(TOOLS)/gofumpt -w $$(git ls-files -co --exclude-standard '*.go' | grep -v '\.pb\.go$$')

fmt-check: $(TOOLS)/gofumpt ## fail when a file is not formatted
	@out=$$($(TOOLS)/gofumpt -l $$(git ls-files -co --exclude-standard '*.go' | grep -v '\.pb\.go$$')); \
	  if [ -n "$$out" ]; then echo "not formatted (run make fmt):"; echo "$$out"; exit 1; fi

gen: gen-proto gen-docs gen-alerts ## generate Go from proto/ (needs Debian's protobuf-compiler), the reference pages and the alert rules

gen-alerts: ## generate only the alert rules, from the table of health findings
	$(GO) test -count=1 -run TestAlerts ./internal/onclient/health -rewrite

gen-proto: $(TOOLS)/protoc-gen-go $(TOOLS)/protoc-gen-go-grpc
	PATH=$(CURDIR)/$(TOOLS):$$PATH protoc -I proto --go_out=paths=source_relative:proto --go-grpc_out=paths=source_relative:proto $(PROTOS)

gen-docs: build ## generate only the reference pages: commands, configuration and mount options
	bin/dfs man --markdown dfs.1 >docs/reference/commands.md
	bin/dfs man --markdown dfs.toml.5 >docs/reference/configuration.md
	bin/dfs man --markdown mount.dfs.8 >docs/reference/mount-options.md

gen-manifests: ## render deploy/manifests from the Helm chart (needs helm)
	$(GO) test -count=1 -run TestManifestsMatchTheChart ./deploy -rewrite

gen-check: ## fail when generated code or a generated reference page is out of date
	@command -v protoc >/dev/null || { echo "protoc is missing: install Debian's package protobuf-compiler"; exit 1; }
	@rm -rf out/gen && mkdir -p out/gen && cp -r proto docs/reference out/gen
	@$(MAKE) -s gen
	@diff -r out/gen/proto proto && diff -r out/gen/reference docs/reference || \
	  { echo "generated files were out of date; make gen has updated them"; exit 1; }

cover: ## coverage by package
	$(GO) test -coverprofile=out/cover.out $(PKGS) && $(GO) tool cover -func=out/cover.out | tail -1

clean: ## remove what make built
	rm -rf bin out

out/axe-core-%.js:
	mkdir -p out && cd out && npm pack --silent --ignore-scripts axe-core@$*
	tar -xOzf out/axe-core-$*.tgz package/axe.min.js >$@.new
	echo '$(AXE_SUM)  $@.new' | sha256sum --check --quiet && mv $@.new $@
$(TOOLS)/csi-sanity: tools/csi-sanity/go.mod
	cd tools/csi-sanity && $(GO) build -o ../../$(TOOLS)/ github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity
$(TOOLS)/gofumpt: tools/go.mod
	cd tools && $(GO) build -o ../$(TOOLS)/ mvdan.cc/gofumpt
$(TOOLS)/staticcheck: tools/go.mod
	cd tools && $(GO) build -o ../$(TOOLS)/ honnef.co/go/tools/cmd/staticcheck
$(TOOLS)/protoc-gen-go: tools/go.mod
	cd tools && $(GO) build -o ../$(TOOLS)/ google.golang.org/protobuf/cmd/protoc-gen-go
$(TOOLS)/protoc-gen-go-grpc: tools/go.mod
	cd tools && $(GO) build -o ../$(TOOLS)/ google.golang.org/grpc/cmd/protoc-gen-go-grpc

.PHONY: help build install static packages kubernetes demo test test-all test-quick test-long test-race race-share release-check csi-sanity compat browser mixed hosts hosts-share restarts interop doors s3-clients nfs race sim alerts planted programs posix soak soak-coded wipe crash fuzz bench scale scale-small bench-peers stalls lint fmt fmt-check gen gen-proto gen-docs gen-alerts gen-manifests gen-check cover clean
