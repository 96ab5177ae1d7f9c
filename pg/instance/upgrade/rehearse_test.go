package upgrade

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestChangedCollationsAndDefaultsAreReported(t *testing.T) {
	before := environment{
		collations: map[string]string{"collation de": "153.120", "collation fr": "2.36", "collation C": ""},
		defaults:   map[string]string{"jit": "on", "wal_level": "minimal", "removed": "1", "same": "2"},
	}
	after := environment{
		collations: map[string]string{"collation de": "153.136", "collation fr": "2.36", "collation C": "1"},
		defaults:   map[string]string{"jit": "off", "wal_level": "replica", "added": "1", "same": "2"},
	}
	want := []string{
		"collation de changes from version 153.120 to 153.136, which may sort differently: " +
			"REINDEX the indexes that use it right after the upgrade",
		"the defaults of these parameters change: jit (on to off); set a parameter in the spec to keep its value",
	}
	if diff := cmp.Diff(want, before.compare(after, map[string]string{"wal_level": "logical"})); diff != "" {
		t.Error(diff)
	}
}
