package localpg

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/ramhq/ram/pg"
)

func TestRetriedDropsWriteOneRestorePoint(t *testing.T) {
	var o Objects
	var calls []string
	write := func(_ context.Context, name string) (pg.LSN, error) {
		if calls = append(calls, name); len(calls) == 1 {
			return 0, errors.New("no connection")
		}
		return 1, nil
	}
	for i, revision := range []uint64{3, 3, 3, 4, 4} {
		if err := o.writeRestorePoint(objectTask{revision: revision, pid: 7}, write)(t.Context()); (err != nil) != (i == 0) {
			t.Errorf("call %d: %v", i, err)
		}
	}
	if got := fmt.Sprint(calls); got != "[before-drop-3 before-drop-3 before-drop-4]" {
		t.Error(got)
	}
}
