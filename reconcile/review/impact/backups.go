package impact

import (
	"slices"

	"github.com/ramhq/ram/spec"
)

// encryption finds the repositories that receive unencrypted data which has been encrypted so far.
func (c *comparison) encryption() {
	wasEncrypted := false
	wasPlain := map[string]bool{}
	for _, r := range c.before.Repositories {
		if WritesTo(c.before, r.Name) {
			wasEncrypted = wasEncrypted || r.Encryption != nil
			wasPlain[r.Name] = r.Encryption == nil
		}
	}
	for _, r := range c.after.Repositories {
		isPlain := WritesTo(c.after, r.Name) && r.Encryption == nil
		hadKey := func(old spec.Repository) bool { return old.Name == r.Name && old.Encryption != nil }
		losesKey := r.Encryption == nil && slices.ContainsFunc(c.before.Repositories, hadKey)
		getsPlainCopy := wasEncrypted && isPlain && !wasPlain[r.Name]
		if losesKey || getsPlainCopy {
			c.add(weakens, "repository "+r.Name, "stores new backups and WAL in repository %s without encryption", r.Name)
		}
	}
}

// WritesTo reports whether the cluster stores WAL or backups in a repository.
func WritesTo(c *spec.Cluster, repository string) bool {
	archives := c.Archive != nil && (c.Archive.Repository == repository || slices.Contains(c.Archive.CopyTo, repository))
	return archives || slices.ContainsFunc(c.Backups, func(b spec.Backup) bool { return b.Repository == repository })
}
