package state

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
)

func TestTheHistoryOfLongSpecsIsBounded(t *testing.T) {
	rec := &Record{Format: RecordFormat, Cluster: "demo"}
	accept := func(size int) {
		t.Helper()
		c := spec.NewCluster("demo")
		c.Nodes = []spec.Node{spec.NewNode("a", 1+int(rec.Revision))}
		next, err := Transition(rec, Command{At: time.Unix(1, 0), AcceptSpec: &AcceptSpec{Spec: c, Base: rec.Revision, Source: strings.Repeat("x", size)}})
		if err != nil {
			t.Fatal(err)
		}
		rec = next
	}
	kept := func() (sizes []int) {
		for _, r := range rec.History {
			if r.Spec == nil {
				t.Errorf("revision %d has lost its spec", r.Number)
			}
			sizes = append(sizes, len(r.Source))
		}
		return sizes
	}
	for range 10 {
		accept(maxSources / 4)
	}
	total := 0
	for _, size := range kept() {
		total += size
	}
	if total != maxSources || len(rec.History) != 10 {
		t.Errorf("got %d revisions with %d bytes of source text (%v), want 10 with %d",
			len(rec.History), total, kept(), maxSources)
	}
	accept(3 * maxSources)
	if sizes := kept(); sizes[10] != 3*maxSources || sizes[9] != 0 {
		t.Errorf("the current and the previous spec have %d and %d bytes", sizes[10], sizes[9])
	}
}
