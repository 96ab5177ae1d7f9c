package devcluster

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestRamdEnviron(t *testing.T) {
	got := ramdEnviron([]string{"PATH=/bin", "RAMD_DATA_DIR=/x", "RAMD_LOG_LEVEL=debug", "RAM_TOKEN=secret", "RAM_ADDR=h:1", "ZONE=north"})
	want := []string{"PATH=/bin", "RAMD_LOG_LEVEL=debug", "RAM_ADDR=h:1", "ZONE=north"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("environment (-want +got):\n%s", diff)
	}
}
