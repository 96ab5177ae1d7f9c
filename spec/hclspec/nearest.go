package hclspec

import (
	"slices"

	"github.com/agext/levenshtein"
)

// nearest returns the candidate that is most similar to a misspelled name, or an empty string if none is similar
// enough. It tolerates one edit per three characters, so "role" is not a misspelling of "node". Ties go to the first
// candidate.
func nearest(name string, candidates []string) string {
	best, least := "", max(1, len(name)/3)+1
	for _, candidate := range candidates {
		d := levenshtein.Distance(name, candidate, nil)
		if d == 2 && slices.Equal(slices.Sorted(slices.Values([]byte(name))), slices.Sorted(slices.Values([]byte(candidate)))) {
			d = 1 // transposed characters
		}
		if d < least && d < len(candidate) {
			best, least = candidate, d
		}
	}
	return best
}

// blockSynonyms maps terms from PostgreSQL and other tools to the block type with the same purpose.
var blockSynonyms = map[string]string{
	"primary": "node", "standby": "node", "replica": "node", "server": "node", "instance": "node", "member": "node",
	"user": "role", "group": "role", "db": "database", "pgbouncer": "pooler", "replication_slot": "slot",
	"repo": "repository", "storage": "repository", "retention": "keep", "webhook": "notify", "git": "source",
}
