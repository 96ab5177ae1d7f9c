# `make` lists the targets. The tests have three levels: test, test-integration and release-check. For example:
#   make test PKG=./pg/... RUN=TestParseLSN    make test-integration AREA=clusters RUN='Patroni|Repmgr'
#   make release-check PART='docs soak-*'      make sim SEEDS=10000
#   make soak HOURS=6 SEED=7                   make soak LAYOUT=three,18 STEPS='backup switchover+loss'
#   make bench PKG=./reconcile/planner BENCH=Diff FLAGS=-benchtime=2s
#   make install PREFIX=/usr DESTDIR=/tmp/package
#   make packages ARCHITECTURES=amd64 APT_KEY=releases@example.org

SHELL       := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS   += --no-print-directory

# The packages, tests and benchmarks to run, further flags of go test, and the areas of make test-integration.
PKG   = ./...
RUN   = .
BENCH = .
FLAGS =
AREA  = versions faults clusters sim packages race stores

# Variables of make release-check; see testscripts/release/README.md.
PART   =
REPEAT =

# Variables of make sim and make soak; see testscripts/faults/README.md.
SEED   =
SEEDS  = 2000
HOURS  = 0.1
LAYOUT =
STEPS  =

PREFIX = /usr/local

# Variables of make compare.
ROWS         = .
CONTENDERS   = .
RUNS         = 3
SCALE        = 10
BACKUP_SCALE = 70
BUSY_SCALE   = 40
EARLIER      =
DURATION     = 10s
LASTING      = 1m
OUT          = examples/images

# The binaries are static; only the race detector and .ci/build/go-libzstd.sh use cgo. By default, a race-enabled
# process sleeps for a second at exit.
export CGO_ENABLED := $(if $(filter -race,$(FLAGS)),1,0)
export GORACE      := atexit_sleep_ms=0 $(GORACE)

# -trimpath lets all checkouts, and both make build and make test, share the build cache. VCS stamping fails in a
# checkout that belongs to another user. The linker discards DWARF from all programs, so the compiler need not write it.
override GOFLAGS := -trimpath -buildvcs=false -gcflags=all=-dwarf=false $(or $(GOFLAGS),$(shell go env GOFLAGS 2>/dev/null))
export GOFLAGS

SOURCE_VERSION = $(shell sed -n 's/^[[:space:]]*Version = "\(.*\)"$$/\1/p' cmd/internal/base/buildinfo/buildinfo.go)

# Version stamps depend only on the commit, so that builds are reproducible. safe.directory is needed because the
# checkout may belong to another user. A source archive has no commit, even within another repository, but its files
# have the commit's time.
GIT     = git -c safe.directory='*' --git-dir=.git
VERSION = $(SOURCE_VERSION)
COMMIT  = $(shell $(GIT) describe --always --dirty --abbrev=12 --exclude='*' 2>/dev/null)
DATE    = $(shell TZ=UTC $(GIT) show -s --date=format-local:%Y-%m-%dT%H:%M:%SZ --format=%cd 2>/dev/null || \
            date -u -r go.mod +%Y-%m-%dT%H:%M:%SZ)
STAMP   = github.com/ramhq/ram/cmd/internal/base/buildinfo
LDFLAGS = -s -w -X $(STAMP).Version=$(VERSION) -X $(STAMP).Commit=$(COMMIT) -X $(STAMP).Date=$(DATE)

# Tests that call testenv.Nightly run if RUN selects them, or if this is set in the environment.
export RAM_TEST_NIGHTLY ?= $(if $(filter-out .,$(RUN)),1)
# With the value "all", which make release-check sets, and on GitHub, a test fails if it lacks a program.
STRICTNESS = $(if $(filter all,$(RAM_TEST_NIGHTLY))$(GITHUB_ACTIONS),-require-all)
TIMEOUT    = $(if $(RAM_TEST_NIGHTLY),90m,45m)
# Go's test cache does not detect changes to PostgreSQL, hence -count=1. make check runs the full go vet.
TESTFLAGS = -count=1 -vet=off -timeout $(TIMEOUT) -p 3 -parallel 4 $(FLAGS)
# GOGC is for the compiler and the tests; the ramd processes of clusters run without it.
RUNTESTS  = GOGC=400 go run ./testscripts/harness/runtests -area $(patsubst integration-%,%,$@) $(STRICTNESS)
# RAM_CI_RECORD is a file in which make test notes the tests that it has skipped or abridged, so that make
# test-integration can omit the others. It describes a run of all tests, and a nightly run does more in some of them.
USES_RECORD = $(if $(RAM_TEST_NIGHTLY)$(filter-out .,$(RUN)),,$(RAM_CI_RECORD))

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' Makefile

.PHONY: build
build: ## static bin/ramd and bin/ramctrl
	@mkdir -p bin
	@go build -v -ldflags '$(LDFLAGS)' -o bin/ ./cmd/ramd ./cmd/ramctrl 2>&1 | awk "$$PROGRESS"
	@echo 'built bin/ramd and bin/ramctrl'

# Debian and RPM sort "~" before everything else, so a release supersedes all earlier development builds. Those
# are ordered by their time.
DEV_BUILD       = .$(subst :,,$(subst -,,$(DATE)))$(addprefix .,$(subst -,.,$(COMMIT)))
PACKAGE_VERSION = $(subst -,~,$(VERSION:v%=%))$(if $(filter %-dev,$(VERSION)),$(DEV_BUILD))
# amd64 and arm64 are for Linux. macos selects ramctrl for both architectures of macOS.
ARCHITECTURES   = amd64 arm64 macos
GORELEASER      = ARCHITECTURES='$(ARCHITECTURES)' PACKAGE_VERSION='$(PACKAGE_VERSION)' DATE='$(DATE)' \
                  RAM_LDFLAGS='$(LDFLAGS)' .ci/build/goreleaser.sh

.PHONY: packages
packages: manuals ## deb and rpm packages, archives and an apt repository for $(ARCHITECTURES), in bin/packages
	@$(GORELEASER) release --clean --snapshot --skip=sbom,sign,docker
	@cmd/packages/apt-repository.sh bin/packages

# The release workflow runs this for a tag. It needs Docker, micromamba, GITHUB_TOKEN, the image's name in IMAGE, and the
# workflow's identity token for the signature.
.PHONY: release
release: manuals
	@[ '$(VERSION)' = '$(SOURCE_VERSION)' ] || { echo 'release: the source has version $(SOURCE_VERSION); see testscripts/release/README.md' >&2; exit 1; }
	@.ci/release/check.sh verify HEAD
	@$(GORELEASER) release --clean

.PHONY: manuals
manuals:
	@rm -rf bin/manuals
	@go run ./cmd/packages bin/manuals '$(VERSION)' '$(DATE)'
	@gzip -9n bin/manuals/man/*.1
	@cat cmd/packages/notice $(wildcard /usr/share/doc/libzstd1/copyright /usr/share/doc/libc6/copyright) >bin/manuals/NOTICE

.PHONY: docs
docs: ## a searchable site of the Markdown files, in bin/docs; fails on a broken link or anchor
	@.ci/install/prerequisites.sh --docs
	@PYTHONDONTWRITEBYTECODE=1 mkdocs build --strict --config-file .ci/docs/mkdocs.yml
	@echo 'built bin/docs; to read it, run: python3 -m http.server --bind 127.0.0.1 --directory bin/docs'

.PHONY: demo
demo: prerequisites build ## run a local cluster that follows a Git repository (KEEP=1 leaves it running)
	@bash examples/demo.sh

# make check and make test-integration run these suites in full. With -short, most would be compiled and linked only to
# skip their tests.
LATER_SUITES = $(shell go list $(ELSEWHERE)) $(CLUSTER_TESTS)

# The cluster tests take longest, so they start first.
.PHONY: test
test: prerequisites ## unit tests, and the main paths on real PostgreSQL; run it before each commit
	@$(RUNTESTS) -record '$(USES_RECORD)' -- -short $(TESTFLAGS) -run '$(RUN)' \
	  $(if $(filter ./...,$(PKG)),./testscripts/stories $(filter-out $(LATER_SUITES),$(shell go list -e ./...)),$(PKG))

# The stages run one after the other, and a failure of one does not hide those of the others. Three areas run alone:
#   - clusters, because four clusters keep two cores busy, and more work beside them stalls their processes for seconds
#   - versions, because ramd does not delete a tablespace while the host has a server whose files it cannot read
#   - faults, because a busy machine exceeds its timeouts
# The two that mostly wait come first, so that .ci/run can use their idle time to compile for the others.
STAGES = $(filter versions faults,$(AREA)) $(filter clusters,$(AREA)) '$(filter-out clusters versions faults,$(AREA))'

.PHONY: test-integration
test-integration: ## the other tests of each commit (root); AREA selects among clusters, sim, packages, race, stores, versions and faults
	@failed=0; for stage in $(STAGES); do \
	  [ -z "$$stage" ] || $(MAKE) --keep-going --jobs 2 $$(printf 'integration-%s ' $$stage) || failed=1; \
	done; exit $$failed

.PHONY: release-check
release-check: ## every test and check on one frozen commit, with a record (root); it resumes, and PART selects parts
	@set -f; [ -z '$(REPEAT)' ] || .ci/release/check.sh repeat $(REPEAT)
	@set -f; .ci/release/check.sh run $(PART)

.PHONY: coverage coverage-counts
coverage: coverage-counts ## the tests of AREA, with the nightly ones, and their coverage in testscripts/coverage.md (root)
	@.ci/test/coverage.sh report

coverage-counts:
	@.ci/test/coverage.sh count $(AREA)

# Packages without goroutines do not need the race detector.
PURE = ./reconcile/planner ./reconcile/backups ./reconcile/failover ./reconcile/sim ./reconcile/state \
       ./reconcile/monitor/status

# The area clusters has every package whose tests import testscripts/harness/cluster, unless it has its own target.
IMPORTS_CLUSTER = {{range .TestImports}}{{if eq . "github.com/ramhq/ram/testscripts/harness/cluster"}}{{$$.ImportPath}}{{end}}{{end}}
CLUSTER_TESTS   = $(filter-out %/faults %/stores, \
                    $(shell go list -f '$(IMPORTS_CLUSTER)' $(patsubst ./...,./testscripts/...,$(PKG))))

.PHONY: integration-clusters integration-race integration-stores integration-faults integration-versions integration-sim
.PHONY: integration-packages
# All packages run at once and share four slots for clusters, so the timeout of each must cover the whole area. With
# -parallel 6, the last package still fills the slots while two of its tests run without one.
integration-clusters: integration-prerequisites
	@[ -n '$(firstword $(CLUSTER_TESTS))' ] || { echo 'test-integration: PKG has no cluster tests; set AREA' >&2; exit 1; }
	@postgres=$$(.ci/install/postgres.sh); \
	  RAM_TEST_BINDIRS=$$postgres $(RUNTESTS) -strict -tests -- -skip '^TestMainPath' \
	  $(TESTFLAGS) -p $(words $(CLUSTER_TESTS)) -parallel 6 -run '$(RUN)' $(CLUSTER_TESTS)

# The race detector makes compression and checksums several times slower. Each commit therefore uses it only for the
# packages whose goroutines share the most state. The release check uses it for all, and so does a run with PKG.
PACKAGES   = $(filter-out $(CLUSTER_TESTS) $(shell go list $(PURE) $(ELSEWHERE)),$(shell go list $(PKG)))
ELSEWHERE  = ./testscripts/architecture ./testscripts/faults ./testscripts/stores
CONCURRENT = ./raftstore ./reconcile/agent ./reconcile/leader ./pg/guard ./pg/walstore ./pg/backup/wal \
             ./cmd/internal/base/transport ./cmd/internal/cluster/... ./cmd/internal/ramd/...
RACE       = $(if $(RAM_TEST_NIGHTLY)$(filter-out ./...,$(PKG)),$(PACKAGES),$(shell go list $(CONCURRENT)))

integration-packages: integration-prerequisites
	@postgres=$$(.ci/install/postgres.sh); packages='$(filter-out $(RACE),$(PACKAGES))'; \
	  [ -z "$$packages" ] || RAM_TEST_BINDIRS=$$postgres $(RUNTESTS) -strict -after '$(USES_RECORD)' -- \
	  $(TESTFLAGS) -run '$(RUN)' -- $$packages

# The cloud SDKs are a third of the code that the race detector compiles, and these tests hardly run them.
SDKS       = github.com/aws github.com/Azure github.com/AzureAD cloud.google.com google.golang.org go.opentelemetry.io
RACE_FLAGS = -race $(foreach sdk,$(SDKS),-gcflags='$(sdk)/...=-N -l -dwarf=false')

integration-race: integration-prerequisites
	@postgres=$$(.ci/install/postgres.sh); \
	  RAM_TEST_BINDIRS=$$postgres CGO_ENABLED=1 $(RUNTESTS) -strict -- $(RACE_FLAGS) $(TESTFLAGS) -run '$(RUN)' $(RACE)
	@CGO_ENABLED=1 go test -tags libzstd $(TESTFLAGS) -run '$(RUN)' ./pg/backup/zstdenc

integration-stores:
	@path=$$(.ci/install/stores.sh); PATH=$$path $(RUNTESTS) -strict -tests -- $(TESTFLAGS) -parallel 6 -run '$(RUN)' ./testscripts/stores

integration-faults: integration-prerequisites
	@postgres=$$(.ci/install/postgres.sh); \
	  RAM_TEST_BINDIRS=$$postgres $(RUNTESTS) -strict -tests -- $(TESTFLAGS) -run '$(RUN)' ./testscripts/faults

# No release of Debian has PostgreSQL 14, which pgx no longer tests.
integration-versions: integration-prerequisites
	@RUN='$(filter-out .,$(RUN))' .ci/test/versions.sh
	@postgres=$$(.ci/install/postgres.sh 14.23); [ -z "$$postgres" ] || [ '$(RUN)' != . ] || \
	  RAM_TEST_BINDIR=$$postgres $(RUNTESTS) -strict -tests -- $(TESTFLAGS) \
	    -run '^(TestOneVersion|TestOpenEqualsRestore|TestBackupEqualsBaseBackup)$$' \
	    ./testscripts/interfaces ./testscripts/opening ./pg/backup/take
	@[ '$(RUN)' != . ] || .ci/test/internals.sh

integration-sim:
	@packages=$$(go list $(PURE)); $(RUNTESTS) -strict -after '$(USES_RECORD)' -- $(TESTFLAGS) -run '$(RUN)' -- $$packages

# This only fills caches, in the order in which the areas need them. An area builds whatever is still missing.
.PHONY: integration-caches
integration-caches: export GOGC := 400
integration-caches: integration-prerequisites
	-@for release in $$(tail -n +2 .ci/released/tag); do \
	  source=$$(mktemp -d); $(GIT) archive "$$release" | tar -x -C "$$source" && \
	    go -C "$$source" build ./cmd/ramd ./cmd/ramctrl; rm -rf "$$source"; \
	done
	-@go test -count=1 -vet=off -timeout 0 ./testscripts/harness/s3server
	-@.ci/install/stores.sh >/dev/null
	-@CGO_ENABLED=1 go list -export -test $(RACE_FLAGS) $(RACE) >/dev/null

# go tool would ignore the build flags in GOFLAGS, and so compile the standard library once more.
.PHONY: check
check: export GOGC := 400
check: check-format check-vet check-macos check-static check-layering check-mod check-workflows check-stable check-pins ## gofumpt, go vet, ramctrl for macOS, staticcheck, layering, go.mod tidy, actionlint, oasdiff, records of releases

.PHONY: check-format check-vet check-macos check-static check-layering check-mod check-workflows check-stable check-pins
check-format:
	@echo 'check: gofumpt'
	@unformatted=$$(go run mvdan.cc/gofumpt -l .); \
	  [ -z "$$unformatted" ] || { printf 'not formatted; run make fmt:\n%s\n' "$$unformatted" >&2; exit 1; }

check-vet:
	@echo 'check: go vet'
	@go vet ./...

# The tests need Linux, and go vet has no flag that omits them. An overlay therefore hides their files.
OWN_PACKAGE  = {{with .Module}}{{if .Main}}{{$$.ImportPath}}{{end}}{{end}}
HIDDEN_TESTS = {{range .TestGoFiles}}"{{$$.Dir}}/{{.}}":"" {{end}}{{range .XTestGoFiles}}"{{$$.Dir}}/{{.}}":"" {{end}}

check-macos:
	@echo 'check: ramctrl for macOS'
	@export GOOS=darwin GOARCH=arm64; overlay=$$(mktemp); trap 'rm -f "$$overlay"' EXIT; \
	  go build -o /dev/null ./cmd/ramctrl; \
	  packages=$$(go list -deps -f '$(OWN_PACKAGE)' ./cmd/ramctrl); \
	  hidden=$$(go list -f '$(HIDDEN_TESTS)' $$packages | tr -d '\n' | sed 's/:"" "/:"","/g'); \
	  echo "{\"Replace\": {$$hidden}}" >"$$overlay"; \
	  go vet -overlay "$$overlay" $$packages
	@GOOS=darwin GOARCH=amd64 go build -o /dev/null ./cmd/ramctrl

check-static:
	@echo 'check: staticcheck'
	@go run honnef.co/go/tools/cmd/staticcheck ./...

check-layering:
	@echo 'check: layering'
	@go test $(TESTFLAGS) ./testscripts/architecture

check-workflows:
	@echo 'check: actionlint'
	@go run -modfile=.ci/check/tools.mod github.com/rhysd/actionlint/cmd/actionlint

check-stable:
	@echo 'check: compatibility with the latest release'
	@.ci/check/stable.sh check

check-pins:
	@echo 'check: records of the pinned releases'
	@.ci/release/check.sh verify

# go mod tidy also fetches the test dependencies of dependencies. A network failure does not mean that go.mod is wrong.
check-mod:
	@echo 'check: go.mod'
	@errors=$$(mktemp); trap 'rm -f "$$errors"' EXIT; \
	  if difference=$$(go mod tidy -diff 2>"$$errors"); then exit 0; fi; \
	  if [ -n "$$difference" ]; then printf 'not tidy; run go mod tidy:\n%s\n' "$$difference" >&2; exit 1; fi; \
	  if grep -qE '(Get|Head) "https?://|module lookup disabled|dial tcp' "$$errors"; then \
	    echo 'check: go.mod not compared: go mod tidy could not fetch modules'; exit 0; fi; \
	  cat "$$errors" >&2; exit 1

.PHONY: golden
golden: prerequisites ## rewrite golden files; commit only differences that you can explain
	@packages=$$({ grep -rlE --include='*_test.go' 'flag\.Bool(Var)?\(.*"update"' . || true; } | xargs -r -n1 dirname | sort -u); \
	  [ -n "$$packages" ] || { echo 'golden: no package has golden files'; exit 0; }; \
	  go test $(TESTFLAGS) $$packages -update

.PHONY: freeze
freeze: ## for a release: record the API and the names that make check then protects
	@.ci/check/stable.sh freeze

.PHONY: bench
bench: prerequisites ## benchmarks, including clusters; results in bin/bench.txt, charts in bin/images
	@.ci/install/prerequisites.sh --integration || echo 'bench: only some benchmarks need these programs; continuing'
	@mkdir -p bin
	@RAM_TEST_BINDIRS=$$(.ci/install/postgres.sh || true) \
	  go test -run '^$$' -bench '$(BENCH)' -timeout $(TIMEOUT) -p 1 $(FLAGS) $(PKG) | tee bin/bench.txt | awk "$$READABLE"
	@go run ./testscripts/harness/plot -out bin/images bin/bench.txt

# The data is on disk, unlike that of the tests, because fsync is part of the measurements.
.PHONY: compare
compare: ## measure ram, Patroni and pgBackRest, and write tables and charts (root); see BENCHMARKS.md
	@.ci/install/prerequisites.sh --compare
	@.ci/build/go-libzstd.sh build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/ramd ./cmd/ramctrl
	@peers=$$(.ci/install/peers.sh) && PATH=$$peers:$$PATH RAM_TEST_BINDIRS=$$(.ci/install/postgres.sh || true) \
	  TMPDIR=$${TMPDIR:-/var/tmp} RAM_TEST_PROGRAMS='$(CURDIR)/bin' \
	  $(RUNTESTS) -strict -verbose -- -count=1 -vet=off -timeout 0 -run '^TestCompare$$' ./testscripts/compare -args \
	  -out '$(abspath $(OUT))' -rows '$(value ROWS)' -contenders '$(value CONTENDERS)' -runs $(RUNS) \
	  -scale $(SCALE) -backup-scale $(BACKUP_SCALE) -busy-scale $(BUSY_SCALE) -duration $(DURATION) \
	  -lasting $(LASTING) -earlier '$(abspath $(EARLIER))'

.PHONY: sim
sim: ## simulate failover and reconciliation with SEEDS random fault schedules, beginning with SEED
	GOGC=400 RAM_TEST_SEEDS=$(SEEDS) RAM_TEST_SEED=$(SEED) go test -count=1 -timeout 0 ./reconcile/sim

.PHONY: browser pictures browser-prerequisites
browser: browser-prerequisites ## test the web interface in headless Chromium, with axe-core; screenshots in bin/page
	RAM_BROWSER='$(CURDIR)/bin/page' go test -count=1 -v -timeout $(TIMEOUT) -run '$(RUN)' ./cmd/internal/server/page ./testscripts/browser

# An old release of PostgreSQL adds a notice about its defects. RAM_TEST_BINDIR selects another installation.
pictures: browser-prerequisites ## regenerate the pictures of the web interface, from a cluster under 15 minutes of load
	RAM_BROWSER='$(CURDIR)/bin/page' RAM_PICTURES='$(CURDIR)/examples/images' \
	  go test -count=1 -v -timeout 30m -run TestPictures ./testscripts/browser

browser-prerequisites: prerequisites
	@[ -n "$$(type -P chromium chromium-browser google-chrome)" ] || \
	  { [ "$$(id -u)" = 0 ] && DEBIAN_FRONTEND=noninteractive apt-get -q install -y -o DPkg::Lock::Timeout=300 \
	      --no-install-recommends chromium fonts-dejavu-core fonts-inter >/dev/null; } || \
	  { echo 'browser: install the package chromium' >&2; exit 1; }
	@mkdir -p bin/page

# Go 1.26 sometimes reports the end of -fuzztime as a failure (https://go.dev/issue/75804). That target runs again.
.PHONY: fuzz
fuzz: ## run each fuzz target for a minute, or as in FLAGS=-fuzztime=10s; PKG='./raftstore ./cmd/...' selects packages
	@dirs=$$(go list -f '{{.Dir}}' $(PKG)); count=0; failed=; log=$$(mktemp); trap 'rm -f "$$log"' EXIT; \
	  fuzz() { go test "$$dir" -run '^$$' -fuzz "^$$target\$$" -fuzztime 1m -fuzzminimizetime 1s $(FLAGS) | tee "$$log"; }; \
	  for dir in $$dirs; do for target in $$(grep -shoP '^func \KFuzz\w+' "$$dir"/*_test.go); do \
	    echo "fuzz: $$target in $$dir"; count=$$((count + 1)); \
	    fuzz || { grep -qx '    context deadline exceeded' "$$log" && fuzz; } || failed+=" $$target"; \
	  done; done; \
	  ((count > 0)) || { echo 'fuzz: the packages have no fuzz target; change PKG' >&2; exit 1; }; \
	  [ -z "$$failed" ] || { echo "fuzz: failed:$$failed" >&2; exit 1; }

SOAK = -soak.hours=$(HOURS) $(SEED:%=-soak.seed=%) -soak.layout='$(LAYOUT)' -soak.steps='$(STEPS)' $(FLAGS)

.PHONY: soak
soak: integration-prerequisites ## operate and break long-lived clusters for HOURS, and check them without trusting ram (root)
	@postgres=$$(.ci/install/postgres.sh); \
	  RAM_TEST_BINDIRS=$$postgres \
	  $(RUNTESTS) -strict -verbose -- -count=1 -vet=off -timeout 0 -run '^TestSoak$$' ./testscripts/faults $(SOAK)

.PHONY: soak-versions
soak-versions: integration-prerequisites ## the soak on PostgreSQL 13 and 19 side by side (root)
	@RUN='^TestSoak$$' .ci/test/versions.sh -soak.without=busy,new-pooler $(SOAK)

.PHONY: fmt
fmt: build ## gofumpt for Go, ramctrl spec fmt for examples
	go run mvdan.cc/gofumpt -w .
	bin/ramctrl spec fmt examples

.PHONY: install
install: build ## ramd and ramctrl to $(DESTDIR)$(PREFIX)/bin
	install -d '$(DESTDIR)$(PREFIX)/bin'
	install -m 0755 bin/ramd bin/ramctrl '$(DESTDIR)$(PREFIX)/bin/'

.PHONY: clean
clean: ## remove build output
	rm -rf bin

.PHONY: prerequisites
prerequisites: ## install PostgreSQL and git from Debian's packages if missing, without creating a default cluster
	@.ci/install/prerequisites.sh

.PHONY: integration-prerequisites
integration-prerequisites:
	@.ci/install/prerequisites.sh --integration

# The first build downloads and compiles for a minute. Show a progress line on a terminal, and an occasional line in a
# log. Errors pass through.
define PROGRESS
function tell(line) { if (terminal) { printf "\r\033[K%s", line; shown = 1 } else if (n % 100 == 1) print line; fflush() }
function clear() { if (shown) printf "\r\033[K"; shown = 0 }
BEGIN { terminal = system("test -t 1") == 0 }
/^go: downloading / { n++; tell("downloading module " n ": " $$3); next }
/^[a-z][^ ]*$$/ { if (!compiling++) n = 0; n++; tell("compiling package " n ": " $$0); next }
{ clear(); print; fflush() }
END { clear() }
endef
export PROGRESS

# Print one heading per package, and times in readable units. Unexpected lines, such as failures and logs, pass through.
define READABLE
/^(goos|goarch|PASS|ok |\?)/ { next }
/^cpu:/ { if (!cpu++) print; next }
/^pkg:/ { print "\n" $$2; next }
/^Benchmark.* ns\/op/ {
  name = $$1; sub(/^Benchmark/, "", name); sub(/-[0-9]+$$/, "", name)
  line = sprintf("  %-44s", name)
  for (i = 3; i < NF; i += 2) {
    value = $$i; unit = $$(i + 1)
    if (unit == "ns/op") {
      unit = "ns"
      if (value >= 1e9) { value /= 1e9; unit = "s" }
      else if (value >= 1e6) { value /= 1e6; unit = "ms" }
      else if (value >= 1e3) { value /= 1e3; unit = "us" }
      line = line sprintf(" %9.4g %-3s", value, unit)
    } else line = line sprintf("  %s %s", value, unit)
  }
  print line; next
}
{ print }
endef
export READABLE
