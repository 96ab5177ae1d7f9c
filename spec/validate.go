package spec

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
)

// localePattern matches the locales that initdb accepts together with the encoding UTF8.
var localePattern = regexp.MustCompile(`^(C|POSIX|[A-Za-z][\w-]*\.(?i:utf-?8)(@\w+)?)$`)

// The oldest and newest supported major versions of PostgreSQL. Later versions are accepted with a warning.
const (
	MinVersion = pg.OldestKnownMajor
	MaxVersion = pg.NewestKnownMajor
	// lastVersion is the highest plausible major version. It catches mistakes such as 150.
	lastVersion = 99
)

// Validate returns all problems of the spec, in a deterministic order. It does not check whether hosts, files or
// binaries exist. The spec is usable if no problem has SeverityError.
func (c *Cluster) Validate() []Problem {
	var p problems
	validateName(&p, "name", "cluster", c.Name)
	if c.Source != nil {
		c.Source.validate(&p)
	}
	c.validatePostgres(&p)
	c.validateNodes(&p)
	c.warnOfSizes(&p)
	c.validateReplication(&p)
	c.validateFailover(&p)
	c.validateAPI(&p)
	c.validatePooler(&p)
	c.validateEndpoint(&p)
	c.validateSlots(&p)
	c.validateObjects(&p)
	c.validateRepositories(&p)
	c.validateArchive(&p)
	c.validateBackups(&p)
	c.validateBootstrap(&p)
	c.validateNotify(&p)
	c.validateWindows(&p)
	c.validateDrift(&p)
	c.validateProtect(&p)
	if !slices.Contains([]string{"", ReleaseToService, ReleaseToPatroni}, c.ReleaseTo) {
		p.errorf("release_to", `write "service" or "patroni", or leave it out`, "servers cannot be released to %q", c.ReleaseTo)
	}
	// This must be last, because it removes sensitive values from the problems that precede it.
	c.validateSensitive(&p)
	return p
}

var userPattern = regexp.MustCompile(`^[a-z_][a-z0-9_-]{0,31}$`)

func (c *Cluster) validatePostgres(p *problems) {
	postgres := c.Postgres
	switch {
	case !c.versionUsable():
		p.errorf("postgres.version", fmt.Sprintf("write the major version only, from %d to %d, such as version = 15", MinVersion, MaxVersion),
			"PostgreSQL version %d is not supported", postgres.Version)
	case c.versionNew():
		p.warnf("postgres.version", "use it for testing only, or upgrade ram; parameters are validated against the newest supported version",
			"PostgreSQL %d is newer than the versions with which this ram was tested, %d to %d", postgres.Version, MinVersion, MaxVersion)
	}
	if postgres.BinDir != "" && !path.IsAbs(postgres.BinDir) {
		p.errorf("postgres.bin_dir",
			`write an absolute path, such as "/usr/lib/postgresql/15/bin", or omit it if PostgreSQL is in its default location`,
			"bin_dir %q is not an absolute path", postgres.BinDir)
	}
	if postgres.Locale != "" && !localePattern.MatchString(postgres.Locale) {
		p.errorf("postgres.locale", `write a name with its encoding, such as "en_US.UTF-8"`,
			"%q is not a locale for UTF-8", postgres.Locale)
	}
	validateWALDir(p, "postgres.wal_dir", postgres.WALDir)
	switch {
	case postgres.User == "root":
		p.errorf("postgres.user", `name an ordinary system user, such as "postgres"`, "PostgreSQL cannot run as root")
	case !userPattern.MatchString(postgres.User):
		p.errorf("postgres.user", `name a system user, such as "postgres"`, "%q is not the name of a system user", postgres.User)
	}
	if postgres.RollbackWindow < 0 {
		p.errorf("postgres.rollback_window", `write a duration such as "1h", or "1s" to finalize immediately`,
			"rollback_window must not be negative")
	}
	c.validateTLS(p)
	postgres.Resources.validate(p, "postgres.resources")
	// The nil node selects the rules for parameters that all nodes share.
	c.validateParameters(p, "postgres.parameters", postgres.Parameters, nil)
	validateHBA(p, "postgres.hba", postgres.HBA, postgres.Version)
	for i, line := range postgres.Ident {
		if err := hba.CheckIdent(line); err != nil {
			p.errorf(indexPath("postgres.ident", i), `write map, system user and role, such as "admins ann postgres"`, "%s", err)
		}
	}
}

func (c *Cluster) versionUsable() bool {
	return c.Postgres.Version >= MinVersion && c.Postgres.Version <= lastVersion
}

// versionNew reports whether the version is newer than MaxVersion.
func (c *Cluster) versionNew() bool { return c.Postgres.Version > MaxVersion }

const (
	minDetect = 100 * time.Millisecond
	minLease  = 500 * time.Millisecond
)

func (c *Cluster) validateFailover(p *problems) {
	detect, lease := time.Duration(c.Failover.Detect), time.Duration(c.Failover.Lease)
	if detect < minDetect {
		p.errorf("failover.detect", `write "100ms" or more; the default is "1s"`,
			"detect is %s, which is so short that a delayed report would count as a failed node", Duration(detect))
	}
	if lease < minLease {
		p.errorf("failover.lease", `write "500ms" or more; the default is "5s"`,
			"lease is %s, which is too short for the primary to renew it in time", Duration(lease))
	} else if lease <= detect {
		p.errorf("failover.lease", "make lease longer than detect; three to five times as long is usual",
			"lease (%s) is not longer than detect (%s): a primary would stop itself before the others consider it failed",
			Duration(lease), Duration(detect))
	}
	if restart := c.Failover.RestartLimit(); restart < lease {
		p.errorf("failover.restart_timeout", `make it at least as long as lease; the default is "5m"`,
			"restart_timeout (%s) is shorter than lease (%s)", Duration(restart), Duration(lease))
	}
}

func (c *Cluster) validateProtect(p *problems) {
	known := []string{ProtectData, ProtectBackups}
	for i, kind := range c.Protect {
		at := indexPath("protect", i)
		if !slices.Contains(known, kind) {
			p.errorf(at, `write "data", "backups", both or none`, "%q cannot be protected", kind)
		} else if slices.Contains(c.Protect[:i], kind) {
			p.errorf(at, "remove the duplicate", "protect lists %q twice", kind)
		}
	}
}

func quotedList(names []string) string {
	quoted := make([]string, len(names))
	for i, n := range names {
		quoted[i] = `"` + n + `"`
	}
	return strings.Join(quoted, ", ")
}
