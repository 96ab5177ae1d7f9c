package program_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/instance/program"
)

func TestRunKillsOnlyStalledPrograms(t *testing.T) {
	for name, test := range map[string]struct {
		script string
		want   error
	}{
		"blocked":         {"exec sleep 600", program.ErrStalled},
		"stopped":         {"kill -STOP $$", program.ErrStalled},
		"slow and silent": {"i=0; while [ $((i+=1)) -le 40 ]; do sleep 0.1; done", nil},
	} {
		t.Run(name, func(t *testing.T) {
			if test.want == nil && testing.Short() {
				t.Skip("integration test")
			}
			t.Parallel()
			runner := program.Runner{Binaries: program.Binaries{Dir: "/bin"}, StallTimeout: 2 * time.Second}
			err := runner.Run(t.Context(), program.Command{Program: "sh", Args: []string{"-c", test.script}})
			if !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
		})
	}
}
