# The targets of earlier releases forward to today's. Each prints the command that replaces it.
former.static        = bin/static/dfs
former.test-all      = check csi-sanity
former.test-quick    = test
former.test-long     = check ONLY='^full $(PACKAGES)'
former.race-share    = check ONLY='^race $(PACKAGES)'
former.test-race     = check ONLY='^race $(PACKAGES)'
former.hosts-share   = check ONLY='^full cmd/dfs Test(Runbook|Chaos|LeaderFrozen)'
former.compat        = check ONLY='^full (internal/compat|.* TestStoredMount)'
former.mixed         = check ONLY='^full .* Test(MixedReleases|Upgrade)\b' MAY_LACK=nothing DFS_TEST_BASE=$(BASE)
former.browser       = check ONLY='^full .* TestBrowser\b' MAY_LACK=nothing
former.alerts        = check ONLY='^full .* TestAlertRules' MAY_LACK=nothing
former.gen-check     = check ONLY='^full .* TestGeneratedFiles' MAY_LACK=nothing
former.race          = soak ONLY='^race $(PACKAGES)'
former.crash         = soak ONLY='^race (internal/vfs|chunkserver/store|master/raftlog|master/kv) .*(Crash|Fail|Fault|Corrupt)'
former.fuzz          = soak ONLY='^fuzz'
former.hosts         = check soak ONLY='^(full|soak) cmd/dfs '
former.restarts      = soak ONLY='^soak cmd/dfs TestRestart'
former.wipe          = soak ONLY='^soak .* TestCodedDataSurvivesWipes'
former.posix         = check soak ONLY='^(full|soak) fusefs '
former.programs      = soak ONLY='^soak fusefs TestPrograms'
former.soak-coded    = soak ONLY='^soak fusefs TestCodedSoak'
former.csi-sanity    = soak ONLY='^soak .* TestSanity'
former.release-check = packages soak ONLY='^soak .* Test(Packages|SeedsReplay)'
former.doors         = interop ONLY=webhdfs
former.s3-clients    = interop ONLY=s3
former.nfs           = interop ONLY=nfs
former.kubernetes    = interop ONLY=kubernetes
former.bench-peers   = bench ONLY=peers
former.stalls        = bench ONLY=stalls
former.scale         = bench ONLY=scale
former.scale-small   = bench ONLY=scale SMALL=true
former.fmt-check     = lint
former.gen-proto     = gen ONLY=proto
former.gen-docs      = gen ONLY=docs
former.gen-alerts    = gen ONLY=alerts
former.gen-manifests = gen ONLY=manifests

FORMER := $(patsubst former.%,%,$(filter former.%,$(.VARIABLES)))
$(FORMER):
	$(MAKE) --no-print-directory $(former.$@)

planted:
	$(GO) run ./internal/planted '$(value ROWS)'

cover:
	mkdir -p out && $(GO) test -timeout 1h -coverprofile=out/cover.out $(or $(PKGS),./...) && $(GO) tool cover -func=out/cover.out | tail -1

.PHONY: $(FORMER) planted cover

# FOR has replaced SOAK, and ONLY has replaced PKGS.
ifdef SOAK
FOR := $(SOAK)
endif
ifdef PKGS
PACKAGES := ($(subst $() ,|,$(subst ...,\S*,$(subst /...,(/\S*)?,$(patsubst ./%,%,$(PKGS:/=))))))\s
ONLY     := ^\w+ $(PACKAGES)
endif
