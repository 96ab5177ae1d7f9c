package cluster

import (
	"path"
	"sync"
	"testing"
)

// slots limits the number of tests that have clusters. It is safe for concurrent use.
type slots struct {
	used    chan struct{}
	holders sync.Map // the names of the tests that hold a slot
}

func newSlots(limit int) *slots { return &slots{used: make(chan struct{}, limit)} }

// acquire blocks until t has a slot, which is released when t ends. A test shares its slot with its subtests and uses
// it for all its clusters: if each holder could wait for a second slot, all of them could wait forever.
func (s *slots) acquire(t testing.TB) {
	for name := t.Name(); name != "." && name != "/"; name = path.Dir(name) {
		if _, held := s.holders.Load(name); held {
			return
		}
	}
	s.used <- struct{}{}
	s.holders.Store(t.Name(), nil)
	t.Cleanup(func() {
		s.holders.Delete(t.Name())
		<-s.used
	})
}
