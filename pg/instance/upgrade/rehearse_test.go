package upgrade

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestChangedCollationsAndDefaultsAreReported(t *testing.T) {
	before := environment{
		collations: map[collation]string{{"shop", "de"}: "153.120", {"shop", "fr"}: "2.36", {"shop", "C"}: ""},
		defaults:   map[string]string{"jit": "on", "wal_level": "minimal", "removed": "1", "same": "2"},
	}
	after := environment{
		collations: map[collation]string{{"shop", "de"}: "153.136", {"shop", "fr"}: "2.36", {"shop", "C"}: "1"},
		defaults:   map[string]string{"jit": "off", "wal_level": "replica", "added": "1", "same": "2"},
	}
	want := []string{
		"collation de in database shop changes from version 153.120 to 153.136, which may sort differently: " +
			"right after the upgrade, REINDEX the indexes that use it and are not listed as repairs",
		"the defaults of these parameters change: jit (on to off); set a parameter in the spec to keep its value",
	}
	if diff := cmp.Diff(want, before.compare(after, map[string]string{"wal_level": "logical"})); diff != "" {
		t.Error(diff)
	}
}
