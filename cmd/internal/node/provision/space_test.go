package provision

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/backup"
)

func TestTheWALOfABackupNeedsRoomOnlyInWALDir(t *testing.T) {
	const exabyte = 1 << 60
	dataDir, walDir := t.TempDir(), t.TempDir()
	err := checkSpace(backup.Entry{Size: exabyte, StopLSN: exabyte}, dataDir, walDir)
	if err == nil || !strings.Contains(err.Error(), walDir) || strings.Contains(err.Error(), dataDir) {
		t.Errorf("got %v, want a lack of space only in %s", err, walDir)
	}
}
