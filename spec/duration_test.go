package spec_test

import (
	"testing"

	"github.com/ramhq/ram/spec"
)

func TestDurationsAreFormattedAsWritten(t *testing.T) {
	for _, text := range []string{"0s", "300ms", "10s", "1m", "10m", "1m30s", "1h", "1h30m", "1h0m30s", "100h"} {
		if d, err := spec.ParseDuration(text); err != nil || d.String() != text {
			t.Errorf("%s is formatted as %s, %v", text, d, err)
		}
	}
}
