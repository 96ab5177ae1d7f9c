package private

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPreloadingCombinesTheBackupAndTheNode(t *testing.T) {
	r := Recovery{
		BackedUp: map[string]string{
			PreloadSetting: `removed, "with, comma", $libdir/both.so`, LibraryPathSetting: "/old:$libdir",
			"removed.key": "1", "both.key": "old", "ram.serial": "7", "pgraft.node_id": "2", "archive_mode": "on",
		},
		Own: map[string]string{PreloadSetting: "both,added", "both.key": "new", "work_mem": "1GB"},
	}
	want := map[string]string{
		PreloadSetting: `removed, "with, comma", $libdir/both.so, added`, LibraryPathSetting: "$libdir:/old",
		"removed.key": "1", "both.key": "new",
	}
	if diff := cmp.Diff(want, r.Preloading(r.Libraries())); diff != "" {
		t.Errorf("settings for %+v (-want +got):\n%s", r, diff)
	}
	if got := r.Preloading(nil); got != nil {
		t.Errorf("without libraries, got the settings %v, want none", got)
	}
}
