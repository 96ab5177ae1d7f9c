package declared

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRetriedDropsWriteOneRestorePoint(t *testing.T) {
	var o Objects
	var calls []string
	write := func(_ context.Context, name string) (pg.Timeline, pg.LSN, error) {
		if calls = append(calls, name); len(calls) == 1 {
			return 0, 0, errors.New("no connection")
		}
		return 1, 1, nil
	}
	rec := &state.Record{}
	for i, task := range []objectTask{
		{revision: 3, pid: 7}, {revision: 3, pid: 7}, {revision: 3, pid: 7}, {revision: 3, pid: 8}, {revision: 4, pid: 8},
	} {
		rec.Revision = task.revision
		point, err := o.writeRestorePoint(t.Context(), task, rec, write)
		if (err != nil) != (i == 0) {
			t.Errorf("call %d: %v", i, err)
		}
		if err == nil {
			rec.RestorePoints = append(rec.RestorePoints, point)
		}
	}
	if got := fmt.Sprint(calls); got != "[before-drop-3 before-drop-3 before-drop-3-2 before-drop-4]" {
		t.Error(got)
	}
}
