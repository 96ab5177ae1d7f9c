package archive

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

func TestWhenATransferHasExhaustedTheArchive(t *testing.T) {
	names := map[string]string{
		"have": "000000010000000000000001", "next": "000000010000000000000002", "history": "00000002.history",
		"broken": "000000020000000000000002", "slow": "000000020000000000000003",
	}
	open := func(_ context.Context, name string) (*os.File, error) {
		switch name {
		case names["next"]:
			return nil, wal.ErrNotFound
		case names["broken"]:
			return nil, errors.New("connection refused")
		case names["slow"]:
			time.Sleep(requestLimit * 3 / 2)
		}
		return nil, nil
	}
	for _, c := range []struct {
		rule, requests string
		want           state.TransferReport
	}{
		{"the next segment is missing", "have next next next", state.TransferReport{Exhausted: true, IdleFor: time.Second}},
		{"replay cannot use a segment", "have have have have", state.TransferReport{Exhausted: true, IdleFor: time.Second}},
		{"a segment is being replayed", "next next have", state.TransferReport{}},
		{"a new timeline is progress", "next next history next next", state.TransferReport{IdleFor: time.Second}},
		{
			"an error proves nothing", "next broken next broken next",
			state.TransferReport{IdleFor: time.Second, Problem: "connection refused"},
		},
		{
			"a request does not wait for a slow download", "slow",
			state.TransferReport{IdleFor: requestLimit + time.Second, Problem: errSlowArchive.Error()},
		},
		{"the next request gets that download", "slow slow", state.TransferReport{}},
	} {
		synctest.Test(t, func(t *testing.T) {
			x := newTransfer(t.Context(), 7, open)
			for request := range strings.FieldsSeq(c.requests) {
				_, _ = x.fetch(names[request])
			}
			time.Sleep(time.Second)
			r := state.Report{
				AgentFacts:       state.AgentFacts{Serial: 7},
				ReplicationFacts: state.ReplicationFacts{Transfer: &state.TransferReport{IdleFor: time.Hour}},
			}
			if x.addTo(&r); *r.Transfer != c.want {
				t.Errorf("%s: got %+v, want %+v", c.rule, *r.Transfer, c.want)
			}
			time.Sleep(requestLimit)
		})
	}
}
