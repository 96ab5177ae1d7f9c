package extraction_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/backups/extraction"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

func TestExtractionPrefersAStandbyWithEnoughSpace(t *testing.T) {
	for _, test := range []struct {
		standbyFree, size, limit pg.Bytes
		node, want               string
	}{
		{standbyFree: 10 * pg.GB, size: pg.GB, want: "b 5GB"},
		{standbyFree: 10 * pg.GB, size: 6 * pg.GB, want: "a 512GB"},
		{standbyFree: 10 * pg.GB, size: 6 * pg.GB, limit: 8 * pg.GB, want: "b 8GB"},
		{standbyFree: 10 * pg.GB, size: pg.GB, node: "a", want: "a 512GB"},
		{standbyFree: 10 * pg.GB, size: 6 * pg.GB, node: "b", want: "b 5GB"},
		{standbyFree: 10 * pg.GB, size: pg.GB, node: "b", limit: 11 * pg.GB, want: "lower --disk-limit"},
		{standbyFree: 10 * pg.GB, size: pg.TB, want: "b 5GB"},
		{standbyFree: 10 * pg.GB, size: pg.TB, limit: pg.TB, want: "no reachable node"},
	} {
		w := reconciletest.ConvergedWorld(t, "a b")
		obs := w.Observed()
		for name, free := range map[string]pg.Bytes{"a": pg.TB, "b": test.standbyFree} {
			view := obs.Nodes[name]
			view.Report.FreeSpace = free
			obs.Nodes[name] = view
		}
		node, limit, err := extraction.Place(w.Record, obs, test.size, test.node, test.limit)
		if got := fmt.Sprint(node, " ", limit, " ", err); !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}

func TestTheCopyIsComparedWithTheDiskOfEveryNode(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := w.Observed()
	for name, free := range map[string]pg.Bytes{"a": pg.TB, "b": 20 * pg.GB, "c": 15 * pg.GB} {
		view := obs.Nodes[name]
		view.Report.FreeSpace = free
		obs.Nodes[name] = view
	}
	if got := extraction.SpaceWarnings(w.Record, obs, 10*pg.GB); len(got) != 1 || !strings.Contains(got[0], "node c") {
		t.Errorf("got %q, want a warning of node c", got)
	}
}
