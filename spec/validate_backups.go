package spec

import (
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

func (c *Cluster) validateRepositories(p *problems) {
	paths := blockPaths("repository", c.Repositories, func(r Repository) string { return r.Name })
	names, urls := usedNames{}, map[string]string{}
	for i, r := range c.Repositories {
		at := paths[i]
		validateName(p, at, "repository", r.Name)
		names.claim(p, at, "repository", "repositories", r.Name)
		// A repository with as_of is a read-only view of the past, and may share its URL. An empty URL is reported
		// below.
		if owner, taken := urls[r.URL]; taken && r.URL != "" && r.AsOf == "" {
			p.errorf(at+".url", "give every repository its own directory or bucket prefix", "repository %q has the same URL", owner)
		} else if r.AsOf == "" {
			urls[r.URL] = r.Name
		}
		validateRepositoryURL(p, at+".url", r.URL)
		validateCompression(p, at+".compression", r.Compression)
		validateStorageClass(p, at+".storage_class", r, r.StorageClass)
		validateStorageClass(p, at+".wal_storage_class", r, r.WALStorageClass)
		validateObjectLock(p, at+".object_lock", r)
		c.validateAsOf(p, at+".as_of", r)
		if r.Encryption != nil && r.Encryption.AllowUnauthenticated {
			p.warnf(at+".encryption.allow_unauthenticated", "remove it when the restore is done",
				"anyone with write access to repository %q can forge a backup that ram would restore", r.Name)
		}
		if r.Encryption != nil && !path.IsAbs(r.Encryption.KeyFile) {
			p.errorf(at+".encryption.key_file", `write an absolute path, such as "/etc/ram/backup.key"`,
				"key_file %q is not an absolute path", r.Encryption.KeyFile)
		}
	}
}

func validateCompression(p *problems, at, compression string) {
	known := []string{CompressionNone, CompressionLZ4, CompressionZstd}
	if !slices.Contains(known, compression) {
		p.errorf(at, "write one of "+quotedList(known), "unknown compression %q", compression)
	}
}

// scheme returns the scheme of the repository's URL.
func (r Repository) scheme() string {
	scheme, _, _ := strings.Cut(r.URL, ":")
	return strings.ToLower(scheme)
}

// validateStorageClass rejects the classes whose objects must be restored from an archive tier before they can be read.
// Other S3 class names are accepted here and tested by the host check, because S3-compatible servers define their own.
func validateStorageClass(p *problems, at string, r Repository, class string) {
	known := map[string][]string{"gs": {"STANDARD", "NEARLINE", "COLDLINE", "ARCHIVE"}, "azblob": {"Hot", "Cool", "Cold"}}[r.scheme()]
	switch {
	case class == "":
	case r.scheme() == "file":
		p.errorf(at, "remove it", "a directory has no storage classes")
	case r.scheme() == "s3" && (class == "GLACIER" || class == "DEEP_ARCHIVE"):
		p.errorf(at, `write "GLACIER_IR"`, "objects of storage class %s cannot be read directly", class)
	case known != nil && !slices.Contains(known, class):
		p.errorf(at, "write one of "+quotedList(known), "storage class %q cannot be used", class)
	}
}

// maxLockDays is the limit of Amazon S3: 100 years.
const maxLockDays = 36500

func validateObjectLock(p *problems, at string, r Repository) {
	switch l := r.ObjectLock; {
	case l == nil:
	case r.scheme() != "s3":
		p.errorf(at, "remove it, and protect the repository with the snapshots or the soft delete of its storage",
			"object_lock is supported only for s3 URLs")
	case l.Mode != LockGovernance && l.Mode != LockCompliance:
		p.errorf(at+".mode", `write "governance" or "compliance"`, "unknown mode %q", l.Mode)
	case l.Days < 1 || l.Days > maxLockDays:
		p.errorf(at+".days", "write the time that you may need to detect an attack, such as 30",
			"days must be between 1 and %d", maxLockDays)
	}
}

// validateAsOf checks a repository that is read as it was at an earlier time. That needs the object versions of S3.
func (c *Cluster) validateAsOf(p *problems, at string, r Repository) {
	// With a nil location, the text must include a time zone.
	_, err := pg.ParseTimestamp(r.AsOf, nil)
	switch {
	case r.AsOf == "":
	case r.scheme() != "s3":
		p.errorf(at, "remove it, and restore the earlier state with the tools of the storage",
			"as_of is supported only for s3 URLs")
	case err != nil:
		p.errorf(at, `write date, time and offset, such as "2026-11-20 12:00:00+00"`, "%s", err)
	case c.WritesTo(r.Name):
		p.errorf(at, "put as_of into a second repository block with the same URL",
			"repository %q is read-only with as_of, but the archive or a backup block uses it", r.Name)
	}
}

// WritesTo reports whether the archive or a backup block uses a repository.
func (c *Cluster) WritesTo(repository string) bool {
	archivesTo := c.Archive != nil && (c.Archive.Repository == repository || slices.Contains(c.Archive.CopyTo, repository))
	return archivesTo || c.backsUpTo(repository)
}

const urlForms = `write "file:///srv/backups", "s3://bucket/prefix?region=eu-north-1", "gs://bucket/prefix" or "azblob://container/prefix"`

// validateRepositoryURL quotes only the scheme, because the URL may contain a secret.
func validateRepositoryURL(p *problems, at, text string) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme == "" {
		p.errorf(at, urlForms, "this is not a URL")
		return
	}
	if urlContainsSecret(u) {
		p.secretf(at, "remove them; ramd takes them from its environment, from files or from the platform (an instance role)",
			"a repository URL must not hold credentials")
	}
	if strings.Contains(text, "#") {
		p.errorf(at, `write "%23" if the name contains that character`, `the part of this URL after "#" would be ignored`)
	}
	switch u.Scheme {
	case "file":
		if u.Host != "" || !path.IsAbs(u.Path) || path.Clean(u.Path) == "/" {
			p.errorf(at, `write three slashes and an absolute path: "file:///srv/backups"`,
				"a file URL must name the absolute path of a directory on the node")
		}
	case "s3", "gs", "azblob":
		if u.Host == "" {
			p.errorf(at, urlForms, "this URL has no bucket")
		}
	default:
		p.errorf(at, urlForms, "unsupported repository URL scheme %q", u.Scheme)
	}
}

// urlContainsSecret reports whether a URL has user information, or a query parameter that is probably a credential.
func urlContainsSecret(u *url.URL) bool {
	if u.User != nil {
		return true
	}
	for key, values := range u.Query() {
		// A value such as that of endpoint is a URL itself.
		hasUser := func(value string) bool {
			inner, err := url.Parse(value)
			return err == nil && inner.User != nil
		}
		if slices.ContainsFunc(values, hasUser) {
			return true
		}
		lower := strings.ToLower(key)
		if IsSecretName(lower) ||
			slices.Contains([]string{"sig", "sas", "key", "accesskey", "access_id", "awsaccesskeyid", "x-amz-signature"}, lower) {
			return true
		}
	}
	return false
}

// validateReference checks that a block refers to a repository that exists, and reports whether it does.
func (c *Cluster) validateReference(p *problems, at, repository string) bool {
	var names []string
	for _, r := range c.Repositories {
		names = append(names, r.Name)
	}
	if slices.Contains(names, repository) {
		return true
	}
	detail := `add repository "` + repository + `" { url = "..." }`
	if len(names) > 0 {
		detail += ", or write " + quotedList(names)
	}
	p.errorf(at, detail, "there is no repository %q", repository)
	return false
}

func (c *Cluster) validateArchive(p *problems) {
	if c.Archive == nil {
		c.validateExternalArchive(p)
		return
	}
	c.validateDestinations(p)
	at, repository := "archive.repository", c.Archive.Repository
	if !c.validateReference(p, at, repository) {
		return
	}
	if len(c.Backups) > 0 && !c.backsUpTo(repository) {
		p.warnf(at, "use the same repository for the archive and for a backup",
			"no backup is stored in repository %q: its WAL is never used or deleted, and backups can be restored "+
				"only to the moment at which they were taken", repository)
	}
}

// validateExternalArchive checks that archive_mode comes with an archive command or library. Otherwise PostgreSQL
// retains all WAL until the disk is full.
func (c *Cluster) validateExternalArchive(p *problems) {
	checked := map[string]bool{}
	for _, n := range c.Nodes {
		at, mode := c.locateParameter(n, "archive_mode")
		_, command := c.locateParameter(n, "archive_command")
		_, library := c.locateParameter(n, "archive_library")
		known, _ := pg.LookupSetting("archive_mode", c.Postgres.Version)
		mode = known.Normalize(mode)
		archives := mode == "on" || mode == "always"
		hasArchiver := command != "" || library != ""
		// Nodes that inherit archive_mode from the postgres block have the same path, which is reported once.
		if checked[at] || !archives || hasArchiver {
			continue
		}
		checked[at] = true
		p.errorf(at, "set archive_command, or remove archive_mode; to let ramd archive the WAL, add an archive block",
			"archive_mode = %s needs an archive_command: without one, PostgreSQL keeps all WAL until the disk is full", mode)
	}
}

// maxBackupName leaves room for the time in a backup's identifier.
const maxBackupName = 41

// The range of transfer rates that PostgreSQL accepts for a base backup.
//
// See --max-rate in https://www.postgresql.org/docs/current/app-pgbasebackup.html.
const (
	minRate = 32 * pg.KB
	maxRate = pg.GB
)

func (c *Cluster) validateBackups(p *problems) {
	paths := blockPaths("backup", c.Backups, func(b Backup) string { return b.Name })
	names := usedNames{}
	for i, b := range c.Backups {
		at := paths[i]
		if validateName(p, at, "backup", b.Name) && len(b.Name) > maxBackupName {
			p.errorf(at, "shorten it",
				"backup name %q has %d characters, more than %d: the identifier of a backup consists of the time and this name",
				b.Name, len(b.Name), maxBackupName)
		}
		names.claim(p, at, "backup", "backups", b.Name)
		c.validateReference(p, at+".repository", b.Repository)
		c.validateBackupSource(p, at+".from", b.From)
		if b.MaxRate != 0 && (b.MaxRate < minRate || b.MaxRate > maxRate) {
			p.errorf(at+".max_rate", "leave it out for no limit",
				"max_rate %s cannot be used: the limit must be from %s to %s per second", b.MaxRate, minRate, maxRate)
		}
		location := validateTimezone(p, at+".timezone", b.Timezone)
		validateSchedule(p, at+".schedule", b.Schedule, location)
		if b.Verify != nil {
			validateSchedule(p, at+".verify.schedule", b.Verify.Schedule, location)
		}
		validateKeep(p, at+".keep", b.Keep)
	}
}

func (c *Cluster) validateBackupSource(p *problems, at, from string) {
	if from == FromStandby || from == FromPrimary {
		return
	}
	n, found := c.Node(from)
	switch {
	case !found:
		p.errorf(at, `write "standby", "primary" or the name of a node`, "there is no node %q to take the backup from", from)
	case n.Delay != 0:
		p.errorf(at, `write "standby", "primary" or the name of another node`, "node %q is delayed, so it serves no backups", from)
	case !n.HasData():
		p.errorf(at, `write "standby", "primary" or the name of a node that holds data`,
			"node %q is a witness and holds no data", from)
	}
}

// validateTimezone returns the named time zone, or nil after reporting an error.
func validateTimezone(p *problems, at, name string) *time.Location {
	location, err := LoadTimezone(name)
	if err != nil {
		p.errorf(at, `the default is "UTC"`, "%v", err)
	}
	return location
}

func validateSchedule(p *problems, at, line string, location *time.Location) {
	if _, err := ParseSchedule(line, location); err != nil {
		p.errorf(at, `write minute, hour, day of month, month and day of week, such as "0 2 * * *" for every night at two`, "%v", err)
	}
}

func validateKeep(p *problems, at string, keep Keep) {
	if keep.Last < 1 {
		p.errorf(at+".last", "write 1 or more", "keep.last is %d: at least one backup must be kept", keep.Last)
	}
	for _, a := range keep.Attributes() {
		// Only last has another minimum, and it is checked above.
		if a.Min == 0 && *a.Value < 0 {
			p.errorf(at+"."+a.Name, "write 0 to turn this rule off", "keep.%s is negative", a.Name)
		}
	}
}

func (c *Cluster) validateBootstrap(p *problems) {
	if c.Bootstrap == nil {
		return
	}
	r, existing := c.Bootstrap.Restore, c.Bootstrap.Existing
	switch {
	case r != nil && existing != nil:
		p.errorf("bootstrap", "remove restore or existing",
			"a cluster is bootstrapped from a backup or from existing data, not both")
		return
	case existing != nil:
		c.validateExisting(p, existing)
		return
	case r == nil:
		p.errorf("bootstrap",
			"add restore { repository = \"...\" }, or remove the block to begin with an empty cluster",
			"the bootstrap block is empty")
		return
	}
	c.validateReference(p, "bootstrap.restore.repository", r.Repository)
	if r.Backup == "" {
		p.errorf("bootstrap.restore.backup", `write "latest" or the identifier of a backup`, "backup is empty")
	}
	if r.IfExists && r.Backup != NewRestore().Backup {
		p.errorf("bootstrap.restore.if_exists", "remove backup or if_exists", "if_exists applies only to the latest backup")
	}
	if _, err := pg.ParseWALFile(r.AcceptGap); r.AcceptGap != "" && err != nil {
		p.errorf("bootstrap.restore.accept_gap", "write the name that ramctrl status shows for the missing file",
			"%q is not the name of a WAL file", r.AcceptGap)
	}
	// With a nil location, the text must include a time zone.
	if _, err := pg.ParseTimestamp(r.TargetTime, nil); r.TargetTime != "" && err != nil {
		p.errorf("bootstrap.restore.target_time", `write date, time and offset, such as "2026-11-20 12:00:00+00"`, "%s", err)
	}
}

func (c *Cluster) validateExisting(p *problems, existing *Existing) {
	if id, err := pg.ParseSystemID(existing.SystemIdentifier); err != nil || id == 0 {
		p.errorf("bootstrap.existing.system_identifier", "write the number that pg_controldata shows, in quotes",
			"%q is not a system identifier", existing.SystemIdentifier)
	}
	if existing.Superuser == "" {
		p.errorf("bootstrap.existing.superuser", `the default is "postgres"`, "superuser is empty")
	}
	if existing.SwitchoverTo != "" {
		c.validateSwitchoverTo(p, existing.SwitchoverTo)
	}
}

// validateSwitchoverTo checks the standby that is to be promoted during adoption.
func (c *Cluster) validateSwitchoverTo(p *problems, name string) {
	const at = "bootstrap.existing.switchover_to"
	const detail = "name a standby that can become primary, or remove it: then the primary is restarted in place"
	// The spec does not state which node is the primary, so any other data node could be.
	isPrimary := func(n Node) bool { return n.Name != name && n.HasData() }
	switch to, found := c.Node(name); {
	case !found:
		p.errorf(at, detail, "there is no node %q", name)
	case !to.HasData():
		p.errorf(at, detail, "node %q is a witness and holds no data", name)
	case !to.Promotable():
		p.errorf(at, detail, "node %q has priority 0, so it never becomes the primary", name)
	case !slices.ContainsFunc(c.Nodes, isPrimary):
		p.errorf(at, detail, "node %q is the only data node, so it cannot be a standby", name)
	}
}
