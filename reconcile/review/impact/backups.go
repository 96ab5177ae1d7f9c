package impact

import (
	"slices"
	"time"

	"github.com/ramhq/ram/spec"
)

var archiveRules = Table[[]string]{
	Pairs: single("archive", walRepositories),
	Rules: []Rule[[]string]{{
		Paths: "archive archive.repository archive.copy_to", Impact: spec.ImpactWeaken, When: "a repository gets no more WAL",
		Effect: func(c Change[[]string]) string {
			return listIf(missing(c.Was, c.Is), "stops archiving WAL to repository %s")
		},
	}},
}

// walRepositories returns the names of the repositories that receive WAL.
func walRepositories(c *spec.Cluster) []string {
	if c.Archive == nil {
		return nil
	}
	return append([]string{c.Archive.Repository}, c.Archive.CopyTo...)
}

// isWritten reports whether the cluster stores WAL or backups in a repository.
func isWritten(c *spec.Cluster, r spec.Repository) bool {
	backsUp := slices.ContainsFunc(c.Backups, func(b spec.Backup) bool { return b.Repository == r.Name })
	return backsUp || slices.Contains(walRepositories(c), r.Name)
}

// repositories pairs the repositories by name. One that the cluster begins to write to is also compared with an
// encrypted one that is in use, because it gets the same data.
func repositories(before, after *spec.Cluster) []Pair[spec.Repository] {
	pairs := byName("repository ", before.Repositories, after.Repositories, func(r spec.Repository) string { return r.Name })
	encrypts := func(r spec.Repository) bool { return r.Encryption != nil && isWritten(before, r) }
	i := slices.IndexFunc(before.Repositories, encrypts)
	for _, r := range after.Repositories {
		isNew := isWritten(after, r) && !isWritten(before, r)
		if i >= 0 && isNew && r.Encryption == nil {
			// Treat the repository as if it had been encrypted, so that the rule for removed encryption applies.
			encrypted := r
			encrypted.Encryption = before.Repositories[i].Encryption
			pairs = append(pairs, Pair[spec.Repository]{Object: "repository " + r.Name, Was: encrypted, Is: r})
		}
	}
	return pairs
}

var repositoryRules = Table[spec.Repository]{
	Pairs: repositories,
	Rules: []Rule[spec.Repository]{
		{Paths: "repository.url", Impact: spec.ImpactDestroy, When: "the new location has expired backups"},
		{
			Paths: "repository.url", Impact: spec.ImpactWeaken, When: "changed",
			Effect: func(c Change[spec.Repository]) string {
				return TextIf(isWritten(c.Before, c.Was) && c.Was.URL != c.Is.URL,
					"moves %s away from its present backups and WAL", c.Object)
			},
		},
		{
			Paths: "repository.encryption", Impact: spec.ImpactWeaken,
			When: "the block is removed, or the data also goes to a repository without it",
			Effect: func(c Change[spec.Repository]) string {
				return TextIf(c.Was.Encryption != nil && c.Is.Encryption == nil,
					"stores new backups and WAL in %s without encryption", c.Object)
			},
		},
		{
			Paths: "repository.encryption.key_file", Impact: spec.ImpactWeaken, When: "changed",
			Effect: func(c Change[spec.Repository]) string {
				return TextIf(c.Is.Encryption != nil && replaced(OrZero(c.Was.Encryption).KeyFile, c.Is.Encryption.KeyFile),
					"replaces the key file that the present backups in %s need", c.Object)
			},
		},
		{
			Paths: "repository.encryption.allow_unauthenticated", Impact: spec.ImpactWeaken, When: "turned on",
			Effect: func(c Change[spec.Repository]) string {
				rejected := c.Was.Encryption != nil && !c.Was.Encryption.AllowUnauthenticated
				return TextIf(rejected && OrZero(c.Is.Encryption).AllowUnauthenticated,
					"permits restoring backups from %s that may be forged", c.Object)
			},
		},
		{
			Paths:  "repository.object_lock repository.object_lock.mode repository.object_lock.days",
			Impact: spec.ImpactWeaken, When: "the lock is removed, shortened or made removable",
			Effect: func(c Change[spec.Repository]) string {
				was, is := OrZero(c.Was.ObjectLock), OrZero(c.Is.ObjectLock)
				removable := was.Mode == spec.LockCompliance && is.Mode != spec.LockCompliance
				return TextIf(removable || is.Days < was.Days, "weakens the object lock of %s", c.Object)
			},
		},
	},
	Harmless: "repository.compression repository.storage_class repository.wal_storage_class repository.as_of",
}

const keepPaths = `backup.keep.last backup.keep.days backup.keep.daily backup.keep.weekly backup.keep.monthly
	backup.keep.yearly`

var backupRules = Table[spec.Backup]{
	Pairs: func(before, after *spec.Cluster) []Pair[spec.Backup] {
		return byName("backup ", before.Backups, after.Backups, func(b spec.Backup) string { return b.Name })
	},
	Rules: []Rule[spec.Backup]{
		{
			Paths: "backup", Impact: spec.ImpactWeaken, When: BlockRemoved,
			Effect: func(c Change[spec.Backup]) string { return "stops taking " + c.Object },
		},
		{
			Paths: "backup.repository", Impact: spec.ImpactWeaken, When: "changed",
			Effect: func(c Change[spec.Backup]) string {
				return TextIf(c.Was.Repository != c.Is.Repository, "stops storing %s in repository %s", c.Object, c.Was.Repository)
			},
		},
		{
			Paths: "backup.schedule", Impact: spec.ImpactWeaken, When: "it runs less often",
			Effect: func(c Change[spec.Backup]) string {
				return TextIf(runsLessOften(c.Was.Schedule, c.Is.Schedule), "takes %s less often", c.Object)
			},
		},
		{
			Paths: "backup.verify backup.verify.schedule", Impact: spec.ImpactWeaken, When: "it runs less often, or never",
			Effect: func(c Change[spec.Backup]) string {
				if c.Was.Verify != nil && c.Is.Verify == nil {
					return "stops verifying " + c.Object
				}
				return TextIf(runsLessOften(OrZero(c.Was.Verify).Schedule, OrZero(c.Is.Verify).Schedule),
					"verifies %s less often", c.Object)
			},
		},
		{
			Paths: keepPaths, Impact: spec.ImpactWeaken, When: "lowered",
			Effect: func(c Change[spec.Backup]) string {
				var lowered []string
				next := c.Is.Keep.Attributes()
				for i, was := range c.Was.Keep.Attributes() {
					if *next[i].Value < *was.Value {
						lowered = append(lowered, was.Name)
					}
				}
				return listIf(lowered, "lowers the retention of %s: %s", c.Object)
			},
		},
		{Paths: keepPaths + " backup.repository backup.timezone", Impact: spec.ImpactDestroy, When: "backups then expire"},
	},
	Harmless: "backup.from backup.max_rate",
}

// runsLessOften reports whether the longest time between two runs grows. It is false if a schedule is empty.
func runsLessOften(was, is string) bool {
	if was == is || was == "" || is == "" {
		return false
	}
	return longestPause(is) > longestPause(was)
}

// longestPause returns the longest time between two runs of a valid schedule, in UTC.
func longestPause(line string) (longest time.Duration) {
	schedule, err := spec.ParseSchedule(line, nil)
	if err != nil {
		return 0
	}
	// The limit covers two weeks of a schedule that runs every minute. Any fixed year serves as the sample.
	const maxRuns = 20_000
	start := time.Date(2001, time.January, 1, 0, 0, 0, 0, time.UTC)
	end := start.AddDate(1, 0, 0)
	run := schedule.Next(start)
	for range maxRuns {
		next := schedule.Next(run)
		longest = max(longest, next.Sub(run))
		if next.After(end) {
			break
		}
		run = next
	}
	return longest
}
