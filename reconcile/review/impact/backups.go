package impact

import (
	"slices"
	"time"

	"github.com/ramhq/ram/spec"
)

var archiveRules = table[[]string]{
	pairs: single("archive", walRepositories),
	rules: []rule[[]string]{{
		paths: "archive archive.repository archive.copy_to", impact: spec.ImpactWeaken, when: "a repository gets no more WAL",
		effect: func(c change[[]string]) string {
			return listIf(missing(c.was, c.is), "stops archiving WAL to repository %s")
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
func repositories(before, after *spec.Cluster) []pair[spec.Repository] {
	pairs := byName("repository ", before.Repositories, after.Repositories, func(r spec.Repository) string { return r.Name })
	encrypts := func(r spec.Repository) bool { return r.Encryption != nil && isWritten(before, r) }
	i := slices.IndexFunc(before.Repositories, encrypts)
	for _, r := range after.Repositories {
		isNew := isWritten(after, r) && !isWritten(before, r)
		if i >= 0 && isNew && r.Encryption == nil {
			// Treat the repository as if it had been encrypted, so that the rule for removed encryption applies.
			encrypted := r
			encrypted.Encryption = before.Repositories[i].Encryption
			pairs = append(pairs, pair[spec.Repository]{object: "repository " + r.Name, was: encrypted, is: r})
		}
	}
	return pairs
}

var repositoryRules = table[spec.Repository]{
	pairs: repositories,
	rules: []rule[spec.Repository]{
		{paths: "repository.url", impact: spec.ImpactDestroy, when: "the new location has expired backups"},
		{
			paths: "repository.url", impact: spec.ImpactWeaken, when: "changed",
			effect: func(c change[spec.Repository]) string {
				return textIf(isWritten(c.before, c.was) && c.was.URL != c.is.URL,
					"moves %s away from its present backups and WAL", c.object)
			},
		},
		{
			paths: "repository.encryption", impact: spec.ImpactWeaken,
			when: "the block is removed, or the data also goes to a repository without it",
			effect: func(c change[spec.Repository]) string {
				return textIf(c.was.Encryption != nil && c.is.Encryption == nil,
					"stores new backups and WAL in %s without encryption", c.object)
			},
		},
		{
			paths: "repository.encryption.key_file", impact: spec.ImpactWeaken, when: "changed",
			effect: func(c change[spec.Repository]) string {
				return textIf(c.is.Encryption != nil && replaced(orZero(c.was.Encryption).KeyFile, c.is.Encryption.KeyFile),
					"replaces the key file that the present backups in %s need", c.object)
			},
		},
		{
			paths: "repository.encryption.allow_unauthenticated", impact: spec.ImpactWeaken, when: "turned on",
			effect: func(c change[spec.Repository]) string {
				rejected := c.was.Encryption != nil && !c.was.Encryption.AllowUnauthenticated
				return textIf(rejected && orZero(c.is.Encryption).AllowUnauthenticated,
					"permits restoring backups from %s that may be forged", c.object)
			},
		},
		{
			paths:  "repository.object_lock repository.object_lock.mode repository.object_lock.days",
			impact: spec.ImpactWeaken, when: "the lock is removed, shortened or made removable",
			effect: func(c change[spec.Repository]) string {
				was, is := orZero(c.was.ObjectLock), orZero(c.is.ObjectLock)
				removable := was.Mode == spec.LockCompliance && is.Mode != spec.LockCompliance
				return textIf(removable || is.Days < was.Days, "weakens the object lock of %s", c.object)
			},
		},
	},
	harmless: "repository.compression repository.storage_class repository.wal_storage_class repository.as_of",
}

const keepPaths = `backup.keep.last backup.keep.days backup.keep.daily backup.keep.weekly backup.keep.monthly
	backup.keep.yearly`

var backupRules = table[spec.Backup]{
	pairs: func(before, after *spec.Cluster) []pair[spec.Backup] {
		return byName("backup ", before.Backups, after.Backups, func(b spec.Backup) string { return b.Name })
	},
	rules: []rule[spec.Backup]{
		{
			paths: "backup", impact: spec.ImpactWeaken, when: blockRemoved,
			effect: func(c change[spec.Backup]) string { return "stops taking " + c.object },
		},
		{
			paths: "backup.repository", impact: spec.ImpactWeaken, when: "changed",
			effect: func(c change[spec.Backup]) string {
				return textIf(c.was.Repository != c.is.Repository, "stops storing %s in repository %s", c.object, c.was.Repository)
			},
		},
		{
			paths: "backup.schedule", impact: spec.ImpactWeaken, when: "it runs less often",
			effect: func(c change[spec.Backup]) string {
				return textIf(runsLessOften(c.was.Schedule, c.is.Schedule), "takes %s less often", c.object)
			},
		},
		{
			paths: "backup.verify backup.verify.schedule", impact: spec.ImpactWeaken, when: "it runs less often, or never",
			effect: func(c change[spec.Backup]) string {
				if c.was.Verify != nil && c.is.Verify == nil {
					return "stops verifying " + c.object
				}
				return textIf(runsLessOften(orZero(c.was.Verify).Schedule, orZero(c.is.Verify).Schedule),
					"verifies %s less often", c.object)
			},
		},
		{
			paths: keepPaths, impact: spec.ImpactWeaken, when: "lowered",
			effect: func(c change[spec.Backup]) string {
				var lowered []string
				next := c.is.Keep.Attributes()
				for i, was := range c.was.Keep.Attributes() {
					if *next[i].Value < *was.Value {
						lowered = append(lowered, was.Name)
					}
				}
				return listIf(lowered, "lowers the retention of %s: %s", c.object)
			},
		},
		{paths: keepPaths + " backup.repository backup.timezone", impact: spec.ImpactDestroy, when: "backups then expire"},
	},
	harmless: "backup.from backup.max_rate",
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
