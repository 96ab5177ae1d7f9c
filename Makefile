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

# Variables of make compare; see testscripts/compare/README.md.
ROWS         =
CONTENDERS   = .
RUNS         = 3
SCALE        = 10
BACKUP_SCALE = 50
BUSY_SCALE   = 40
EARLIER      =
DURATION     = 3s
LASTING      = 1m
OUT          = examples/images

# Variable of make packages. amd64 and arm64 are for Linux, and macos selects ramctrl for both architectures of macOS.
ARCHITECTURES = amd64 arm64 macos

include .ci/build/version.mk

# The binaries are static; only the race detector and .ci/build/go-libzstd.sh use cgo. By default, a race-enabled
# process sleeps for a second at exit.
export CGO_ENABLED := $(if $(filter -race,$(FLAGS)),1,0)
export GORACE      := atexit_sleep_ms=0 $(GORACE)

# -trimpath lets all checkouts, and both make build and make test, share the build cache. VCS stamping fails in a
# checkout that belongs to another user. The linker discards DWARF from all programs, so the compiler need not write it.
override GOFLAGS := -trimpath -buildvcs=false -gcflags=all=-dwarf=false $(or $(GOFLAGS),$(shell go env GOFLAGS 2>/dev/null))
export GOFLAGS

# The compiler exits within seconds, and needs about a tenth less processor time if it collects garbage only at a limit.
# Its output is the same.
FAST_TOOLS = -toolexec='env GOGC=off GOMEMLIMIT=1GiB'

# Tests that call testenv.Nightly run if RUN selects them, or if this is set in the environment.
export RAM_TEST_NIGHTLY ?= $(if $(filter-out .,$(RUN)),1)
TIMEOUT   = $(if $(RAM_TEST_NIGHTLY),90m,45m)
# Go's test cache does not detect changes to PostgreSQL, hence -count=1. make check runs the full go vet.
TESTFLAGS = -count=1 -vet=off -timeout $(TIMEOUT) -p $(PACKAGES_AT_ONCE) -parallel 4 $(FLAGS)
PACKAGES_AT_ONCE = 3
SELECTION = PKG='$(strip $(PKG))' RUN='$(RUN)'

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' Makefile

# Building

.PHONY: build demo install docs fmt clean prerequisites
build: ## static bin/ramd and bin/ramctrl
	@mkdir -p bin
	@go build -v $(FAST_TOOLS) -ldflags '$(LDFLAGS)' -o bin/ ./cmd/ramd ./cmd/ramctrl 2>&1 | awk -f .ci/build/progress.awk
	@echo 'built bin/ramd and bin/ramctrl'

demo: prerequisites build ## run a local cluster that follows a Git repository (KEEP=1 leaves it running)
	@bash examples/demo.sh

install: build ## ramd and ramctrl to $(DESTDIR)$(PREFIX)/bin
	install -d '$(DESTDIR)$(PREFIX)/bin'
	install -m 0755 bin/ramd bin/ramctrl '$(DESTDIR)$(PREFIX)/bin/'

docs: ## a searchable site of the Markdown files, in bin/docs; fails on a broken link or anchor
	@.ci/install/prerequisites.sh --docs
	@PYTHONDONTWRITEBYTECODE=1 mkdocs build --strict --config-file .ci/docs/mkdocs.yml
	@echo 'built bin/docs; to read it, run: python3 -m http.server --bind 127.0.0.1 --directory bin/docs'

fmt: build ## gofumpt for Go, ramctrl spec fmt for examples
	go run mvdan.cc/gofumpt -w .
	bin/ramctrl spec fmt examples

clean: ## remove build output
	rm -rf bin

prerequisites: ## install PostgreSQL and git from Debian's packages if missing, without creating a default cluster
	@.ci/install/prerequisites.sh

# The tests of each commit. .ci/test/packages.sh lists the packages of make test and of each area.

.PHONY: test test-integration integration-prerequisites golden
# Many short tests wait for real servers, so two cores need a fourth package to stay busy.
test: PACKAGES_AT_ONCE = 4
test: prerequisites ## unit tests, and the main paths on real PostgreSQL; run it before each commit
	@$(SELECTION) .ci/test/area.sh test $(FAST_TOOLS) $(TESTFLAGS)

test-integration: ## the other tests of each commit (root); AREA selects among clusters, sim, packages, race, stores, versions and faults
	@MAKE='$(MAKE)' .ci/test/stages.sh $(AREA)

AREAS = $(addprefix integration-,versions faults clusters sim packages race stores caches)
.PHONY: $(AREAS)
$(AREAS): integration-%:
	@$(SELECTION) .ci/test/area.sh $* $(TESTFLAGS)

$(filter-out %-sim %-stores,$(AREAS)): integration-prerequisites

integration-prerequisites:
	@.ci/install/prerequisites.sh --integration

golden: prerequisites ## rewrite golden files; commit only differences that you can explain
	@.ci/test/golden.sh $(TESTFLAGS)

# The checks of each commit. go tool would ignore the flags in GOFLAGS, and so compile the standard library once more.

CHECKS = $(addprefix check-,format vet macos static layering mod workflows stable pins)
.PHONY: check $(CHECKS)
check: export GOGC := 400
check: $(CHECKS) ## gofumpt, go vet, ramctrl for macOS, staticcheck, layering, go.mod tidy, actionlint, oasdiff, records of releases

check-format:
	@echo 'check: gofumpt'
	@.ci/check/format.sh

check-vet:
	@echo 'check: go vet'
	@go vet ./...

check-macos:
	@echo 'check: ramctrl for macOS'
	@.ci/check/macos.sh

check-static:
	@echo 'check: staticcheck'
	@go run honnef.co/go/tools/cmd/staticcheck ./...

check-layering:
	@echo 'check: layering'
	@go test $(TESTFLAGS) ./testscripts/architecture

check-mod:
	@echo 'check: go.mod'
	@.ci/check/mod.sh

check-workflows:
	@echo 'check: actionlint'
	@go run -modfile=.ci/check/tools.mod github.com/rhysd/actionlint/cmd/actionlint

check-stable:
	@echo 'check: compatibility with the latest release'
	@.ci/check/stable.sh check

check-pins:
	@echo 'check: records of the pinned releases'
	@.ci/release/check.sh verify

# Longer tests

.PHONY: sim soak soak-versions fuzz browser pictures browser-prerequisites coverage coverage-counts
sim: ## simulate failover and reconciliation with SEEDS random fault schedules, beginning with SEED
	GOGC=400 RAM_TEST_SEEDS=$(SEEDS) RAM_TEST_SEED=$(SEED) go test -count=1 -timeout 0 ./reconcile/sim

SOAK = -soak.hours=$(HOURS) $(SEED:%=-soak.seed=%) -soak.layout='$(LAYOUT)' -soak.steps='$(STEPS)' $(FLAGS)

soak: integration-prerequisites ## operate and break long-lived clusters for HOURS, and check them without trusting ram (root)
	@.ci/test/soak.sh $(SOAK)

soak-versions: integration-prerequisites ## the soak on PostgreSQL 13 and 19 side by side (root)
	@RUN='^TestSoak$$' .ci/test/versions.sh -soak.without=busy,new-pooler $(SOAK)

fuzz: ## run each fuzz target for a minute, or as in FLAGS=-fuzztime=10s; PKG='./raftstore ./cmd/...' selects packages
	@$(SELECTION) .ci/test/fuzz.sh $(FLAGS)

browser: browser-prerequisites ## test the web interface in headless Chromium, with axe-core; screenshots in bin/page
	RAM_BROWSER='$(CURDIR)/bin/page' go test -count=1 -v -timeout $(TIMEOUT) -run '$(RUN)' ./cmd/internal/server/page ./testscripts/browser

# An old release of PostgreSQL adds a notice about its defects. RAM_TEST_BINDIR selects another installation.
pictures: browser-prerequisites ## regenerate the pictures of the web interface, from a cluster under 15 minutes of load
	RAM_BROWSER='$(CURDIR)/bin/page' RAM_PICTURES='$(CURDIR)/examples/images' \
	  go test -count=1 -v -timeout 30m -run TestPictures ./testscripts/browser

browser-prerequisites: prerequisites
	@.ci/install/chromium.sh
	@mkdir -p bin/page

coverage: coverage-counts ## the tests of AREA, with the nightly ones, and their coverage in testscripts/coverage.md (root)
	@.ci/test/coverage.sh report

coverage-counts:
	@.ci/test/coverage.sh count $(AREA)

# Measurements

.PHONY: bench compare
bench: prerequisites ## benchmarks, including clusters; results in bin/bench.txt, charts in bin/images
	@.ci/test/bench.sh -bench '$(BENCH)' -timeout $(TIMEOUT) -p 1 $(FLAGS) $(PKG)

compare: ## measure ram, Patroni and pgBackRest, and write tables and charts (root); see BENCHMARKS.md
	@.ci/test/compare.sh '$(LDFLAGS)' \
	  -out '$(abspath $(OUT))' -rows '$(value ROWS)' -contenders '$(value CONTENDERS)' -runs $(RUNS) \
	  -scale $(SCALE) -backup-scale $(BACKUP_SCALE) -busy-scale $(BUSY_SCALE) -duration $(DURATION) \
	  -lasting $(LASTING) -earlier '$(abspath $(EARLIER))'

# Releases

GORELEASER = ARCHITECTURES='$(ARCHITECTURES)' PACKAGE_VERSION='$(PACKAGE_VERSION)' DATE='$(DATE)' \
             RAM_LDFLAGS='$(LDFLAGS)' .ci/build/goreleaser.sh

.PHONY: packages manuals freeze release-check release
packages: manuals ## deb and rpm packages, archives and an apt repository for $(ARCHITECTURES), in bin/packages
	@$(GORELEASER) release --clean --snapshot --skip=sbom,sign,docker
	@cmd/packages/apt-repository.sh bin/packages

manuals:
	@.ci/build/manuals.sh '$(VERSION)' '$(DATE)'

freeze: ## for a release: record the API and the names that make check then protects
	@.ci/check/stable.sh freeze

release-check: ## every test and check on one frozen commit, with a record (root); it resumes, and PART selects parts
	@set -f; [ -z '$(REPEAT)' ] || .ci/release/check.sh repeat $(REPEAT)
	@set -f; .ci/release/check.sh run $(PART)

# The release workflow runs this for a tag. It needs Docker, micromamba, GITHUB_TOKEN, the image's name in IMAGE, and the
# workflow's identity token for the signature.
release: manuals
	@[ '$(VERSION)' = '$(SOURCE_VERSION)' ] || { echo 'release: the source has version $(SOURCE_VERSION); see testscripts/release/README.md' >&2; exit 1; }
	@.ci/release/check.sh verify HEAD
	@$(GORELEASER) release --clean
