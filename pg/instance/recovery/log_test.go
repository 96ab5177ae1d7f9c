package recovery

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// A standby whose staged restore shows no progress for 30 s is cloned instead.
func TestFetchingHistoryFilesIsProgress(t *testing.T) {
	var got []RecoveryProgress
	l := recoveryLog{segmentSize: 16 << 20, progress: func(p RecoveryProgress) { got = append(got, p) }}
	for _, line := range []string{
		`LOG:  restored log file "000000010000000000000002" from archive`,
		`LOG:  restored log file "000000CC.history" from archive`,
		`LOG:  entering standby mode`,
		`LOG:  restored log file "000000CD.history" from archive`,
		`LOG:  redo done at 0/2000100`,
	} {
		l.line(line)
	}
	want := []RecoveryProgress{
		{Phase: PhaseRecover, LSN: 0x2000000},
		{Phase: PhaseRecover, LSN: 0x2000000, History: 204},
		{Phase: PhaseRecover, LSN: 0x2000000, History: 205},
		{Phase: PhaseRecover, LSN: 0x2000000, History: 205, Replayed: true},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the reported progress (-want +got):\n%s", diff)
	}
}
