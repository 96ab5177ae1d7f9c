# The Makefile includes these variables, which describe the version of a build.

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

# Debian and RPM sort "~" before everything else, so a release supersedes all earlier development builds. Those
# are ordered by their time.
DEV_BUILD       = .$(subst :,,$(subst -,,$(DATE)))$(addprefix .,$(subst -,.,$(COMMIT)))
PACKAGE_VERSION = $(subst -,~,$(VERSION:v%=%))$(if $(filter %-dev,$(VERSION)),$(DEV_BUILD))
