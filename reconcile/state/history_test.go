package state

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
)

func TestHistoryStoresOnlyChangedObjectsAndReturnsCompleteSpecs(t *testing.T) {
	const roles, revisions = 300, maxHistory + 20
	random, c, rec := rand.New(rand.NewPCG(1, 1)), *spec.NewCluster("test"), &Record{}
	for i := range roles {
		c.Roles = append(c.Roles, spec.Role{Name: fmt.Sprint("r", i)})
	}
	digests := map[uint64]string{}
	for number := uint64(1); number <= revisions; number++ {
		c.Roles = slices.Clone(c.Roles)
		switch i, name := random.IntN(len(c.Roles)), fmt.Sprint("n", number); random.IntN(6) {
		case 0:
			c.Roles = slices.Insert(c.Roles, i, spec.Role{Name: name})
		case 1:
			c.Roles = slices.Delete(c.Roles, i, i+1)
		case 2:
			c.Roles[i].MemberOf = []string{name}
		case 3:
			c.Roles[0], c.Roles[i] = c.Roles[i], c.Roles[0]
		case 4:
			c.Databases = append(slices.Clip(c.Databases), spec.Database{Name: name})
		case 5:
			c.Databases = nil
		}
		before := rec.History
		rec.History, digests[number] = appendRevision(before, Revision{Number: number, Spec: new(c)}), c.Digest()
		if len(before) > 0 && before[len(before)-1].Objects != nil {
			t.Fatal("the previous history was modified")
		}
	}
	text, err := json.Marshal(rec.History)
	if rec = (&Record{}); err != nil || json.Unmarshal(text, &rec.History) != nil {
		t.Fatal(err)
	}
	stored, seen := 0, 0
	for _, r := range rec.History[:maxHistory-1] {
		stored += len(r.Spec.Roles) + len(r.Objects.Roles)
	}
	for r := range rec.RevisionsBackward() {
		if seen++; r.Spec.Digest() != digests[r.Number] {
			t.Errorf("revision %d has another spec", r.Number)
		}
	}
	if stored > maxHistory || seen != maxHistory {
		t.Errorf("%d revisions with %d stored roles, want %d with at most one each", seen, stored, maxHistory)
	}
}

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
