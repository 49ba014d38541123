# Each target is one line of `make help`. docs/testing.md describes the tests, and .ci/run is what must pass before a change lands.
export GOTOOLCHAIN := local
export PATH := $(CURDIR)/bin/tools:$(PATH)
GO       ?= go
TOOLS    := bin/tools
VERSION  ?= $(shell git describe --always --dirty 2>/dev/null || echo unknown)
COMMIT   := $(shell git log -1 --format='-X main.commit=%H -X main.date=%cI' 2>/dev/null)
STATIC   := bin/static/dfs-amd64 bin/static/dfs-arm64
PREFIX   ?= /usr/local
SOURCES   = $$(git ls-files -co --exclude-standard '*.go' | grep -v '\.pb\.go$$')
AXE      := 4.14.2
AXE_SUM  := 4f9b0b180ddb9182920e95d5ae9cf1c4d55b71b9ceacf1d1cf42b06b13de7e34

# $(call flags,ROWS MIB) passes on the variables that are set, as in -rows='^read$' -mib='64'.
flags = $(foreach name,$(1),$(if $(value $(name)),-$(shell echo $(name) | tr A-Z_ a-z-)='$(value $(name))'))

help: ## this list
	@awk -F':.*## ' '/^[a-z]+:.*## / {printf "  %-9s %s\n", $$1, $$2}' Makefile

build: bin/dfs ## bin/dfs, the one binary

install: build ## bin/dfs and its manual under PREFIX (/usr/local), and /sbin/mount.dfs for fstab; DESTDIR goes before both
	install -D -m 755 bin/dfs $(DESTDIR)$(PREFIX)/bin/dfs
	@set -e; for page in dfs.1 dfs.toml.5 mount.dfs.8; do file=$(DESTDIR)$(PREFIX)/share/man/man$${page##*.}/$$page; \
	  bin/dfs man $$page >bin/$$page; install -D -m 644 bin/$$page $$file; echo $$file; done
	install -d $(DESTDIR)/sbin
	ln -sf $(PREFIX)/bin/dfs $(DESTDIR)/sbin/mount.dfs
	ln -sf $(PREFIX)/bin/dfs $(DESTDIR)/sbin/mount.fuse.dfs
	ln -sf $(PREFIX)/bin/dfs $(DESTDIR)/sbin/umount.fuse.dfs

hadoop: out/hadoop/dfs-hadoop.jar ## out/hadoop/dfs-hadoop.jar, the file system for Spark and Hadoop; it needs Maven 3.10 and JDK 25

packages: $(STATIC) ## debs and rpms, with systemd units and the jar if it was built, and container images, for amd64 and arm64, in out/packages
	cd tools && $(GO) run ./packages -version '$(VERSION)' $(STATIC:%=../%)

demo: build ## a real cluster: store, kill a chunkserver and the leader mid-write, repair, read everything back
	bin/dfs demo

test: ## the short tests, which need no root; ONLY=regexp selects tests, and CHANGED=1 the edited packages, also in the next four targets
check: ## the long tests too, an upgrade from the last release, and the race detector
ci: ## the part of check that CI runs, without what has passed on these sources
later: ## the deferred rest of check; it continues where it was stopped, and FOR=0 only says what is left
soak: ## new seeds, fuzzing, chaos and planted bugs, the least recently run first; FOR=1h limits the time, SEED repeats a failure
TIERS := test check ci later soak
$(TIERS):
	@echo 'Downloading missing modules, and building the test runner.'
	@$(GO) mod download # Tests that build a program may have no network.
	@$(GO) build -o $(TOOLS)/run ./internal/suite/run
	@$(TOOLS)/run $(call flags,ONLY CHANGED FOR SEED JOBS MAY_LACK V) $@

# Memory is cheaper than collecting garbage, also in the compiler and the linker.
$(TIERS) lint: export GOGC := 400
# Page faults are slow on virtual machines, so programs keep their free pages until the kernel needs them.
$(TIERS) lint: export GODEBUG := madvdontneed=0

sim: ## SEEDS (200) seeds of the simulations from FIRST on, or one SEED twice, so that they replay exactly; SIMS selects one
	cd tools && $(GO) run ./replay $(if $(SIMS),-tests $(SIMS)) $(if $(SEED),-first $(SEED) -seeds 1 -twice 1,$(call flags,FIRST SEEDS))

interop.webhdfs    = tools/interop/run $(CLIENTS)
interop.s3         = tools/interop/s3/run $(CLIENTS)
interop.nfs        = tools/interop/nfs/run
interop.jobs       = $(MAKE) hadoop && tools/interop/jobs/run $(STEPS)
interop.kubernetes = $(MAKE) bin/static/dfs && tools/kubernetes/run test $(STEPS)
interop: build ## other projects' clients use dfs; ONLY=webhdfs (the default), s3, nfs, jobs or kubernetes; CLIENTS or STEPS selects some
	$(or $(interop.$(or $(ONLY),webhdfs)),$(error ONLY must be webhdfs, s3, nfs, jobs or kubernetes))

bench.speed  = ./bench $(if $(BASE),,-json out/bench.json) $(if $(PLAIN),-plain) $(call flags,BASE ROUNDS MIB)
bench.disks  = ./bench -hard-disks -mib 256 -rounds 3 $(call flags,ROUNDS MIB)
bench.wide   = ./bench -wide -rounds 5 -systems '^dfs$$|base' $(call flags,ROUNDS MIB BASE_DFS)
bench.closed = ./bench -closed-files -rounds 3 $(call flags,BASE ROUNDS)
bench.peers  = ./bench -peers -mib 256 -rounds 3 $(call flags,ROUNDS MIB SYSTEMS BASE_DFS SUBTREE)
bench.lan    = ./bench -peers -lan -rounds 7 -rows '^tree' -systems '^dfs$$|MooseFS|base' $(call flags,ROUNDS MIB SYSTEMS BASE_DFS SUBTREE)
bench.stalls = ./bench -stalls $(or $(TRIALS),30)
bench.scale  = ./bench/scale $(call flags,SMALL FILES SERVERS REPLICAS CLIENTS DIR)
bench.report = ./bench/report $(call flags,SECTION)
bench: build ## measure; ONLY=speed (the default), peers, lan, disks, wide, closed, stalls, scale or report; ROWS=regexp selects rows, BASE=commit compares (needs root)
	$(GO) run $(or $(bench.$(or $(ONLY),speed)),$(error ONLY must be speed, peers, lan, disks, wide, closed, stalls, scale or report)) -dfs bin/dfs $(call flags,ROWS)

lint: $(TOOLS)/gofumpt $(TOOLS)/staticcheck ## check the format, and run vet and staticcheck
	@out=$$($(TOOLS)/gofumpt -l $(SOURCES)); [ -z "$$out" ] || { printf 'Run make fmt for these files:\n%s\n' "$$out"; exit 1; }
	$(GO) vet ./...
	$(GO) vet -C tools ./...
	$(TOOLS)/staticcheck ./...

fmt: $(TOOLS)/gofumpt ## format the code, and wrap its comments
	cd tools && $(GO) run ./wrap $$(git ls-files -co --exclude-standard '../*.go')
	$(TOOLS)/gofumpt -w $(SOURCES)

# A test generates into another directory, TO, and compares.
TO            = .
gen.proto     = $(MAKE) -s $(TOOLS)/protoc-gen-go $(TOOLS)/protoc-gen-go-grpc && protoc -I proto proto/dfs/v1/*.proto \
                --go_out=paths=source_relative:$(TO)/proto --go-grpc_out=paths=source_relative:$(TO)/proto
gen.docs      = $(MAKE) -s build && for page in dfs.1:commands dfs.toml.5:configuration mount.dfs.8:mount-options; do \
                bin/dfs man --markdown $${page%:*} >$(TO)/docs/reference/$${page\#*:}.md || exit; done
gen.alerts    = $(GO) test -count=1 ./internal/onclient/health -rewrite
gen.manifests = helm version --short && $(GO) test -count=1 ./deploy -rewrite
gen: ## generate Go from proto/ (needs protoc), the reference pages and the alert rules; ONLY=proto, docs, alerts or manifests (needs helm)
	@$(foreach part,$(or $(ONLY),proto docs alerts),$(or $(gen.$(part)),$(error ONLY must be proto, docs, alerts or manifests)) &&) true

clean: ## remove what make has built, and the recorded outcomes of tests
	rm -rf bin out

# The go command decides whether these are up to date.
bin/dfs:
	$(GO) build -ldflags "-X main.version=$(VERSION) $(COMMIT)" -o $@ ./cmd/dfs
bin/static/dfs $(STATIC):
	CGO_ENABLED=0 GOARCH=$(word 2,$(subst -, ,$@)) $(GO) build -trimpath -buildvcs=auto -ldflags "-s -w -X main.version=$(VERSION)" -o $@ ./cmd/dfs

$(TOOLS)/csi-sanity: tools/csi-sanity/go.mod
	cd tools/csi-sanity && $(GO) build -o ../../$@ github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity
$(TOOLS)/%: tools/go.mod
	cd tools && $(GO) build -o ../$@ $$($(GO) list -find tool | grep '/$*$$')
out/releases/dfs-%: # Optimizing it would take longer than its tests do.
	set -e; sources=$$(mktemp -d); trap 'rm -rf $$sources' EXIT; git archive $* | tar x -C $$sources; \
	  $(GO) build -C $$sources -gcflags 'dfs/...=-N -l -dwarf=false' -ldflags "-s -w -X main.version=$*" -o '$(CURDIR)/$@' ./cmd/dfs
out/hadoop/dfs-hadoop.jar: $(wildcard hadoop/pom.xml hadoop/src/main/*/*/* hadoop/src/main/*/*/*/*)
	mvn -q -B -f hadoop/pom.xml package && touch $@
out/systemd/root:
	rm -rf $@.new && mkdir -p $@.new
	debootstrap --variant=minbase --include=systemd,systemd-sysv,systemd-container,dbus,fuse3,iproute2 bookworm $@.new && mv $@.new $@
DEB = set -e; packages=$$(mktemp -d); $(GO) -C tools run ./packages -version $1 -out $$packages ../bin/static/dfs; install -D -m 644 $$packages/*.deb $(abspath $@); rm -r $$packages
out/systemd/dfs.deb: bin/static/dfs
	$(call DEB,$(VERSION))
out/systemd/dfs-%.deb:
	set -e; sources=$$(mktemp -d); trap 'rm -rf $$sources' EXIT; git archive $* | tar x -C $$sources; cd $$sources; \
	  $(MAKE) bin/static/dfs VERSION=$*; $(call DEB,$*)
out/axe/axe.js: Makefile
	mkdir -p $(@D) && cd $(@D) && npm pack --silent --ignore-scripts axe-core@$(AXE)
	tar -xOzf $(@D)/axe-core-$(AXE).tgz package/axe.min.js >$@.new
	echo '$(AXE_SUM)  $@.new' | sha256sum --check --quiet && mv $@.new $@

.PHONY: help build install hadoop packages demo $(TIERS) sim interop bench lint fmt gen clean bin/dfs bin/static/dfs $(STATIC)
