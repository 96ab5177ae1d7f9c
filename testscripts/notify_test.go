package testscripts

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ramhq/ram/reconcile/notify"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/testscripts/cluster"
)

// receiver is told everything by a notify block of a spec. It refuses all messages until it is up.
type receiver struct {
	*httptest.Server

	mu      sync.Mutex // guards what follows
	up      bool
	refused int
	told    map[uint64]bool  // events, by number
	alone   []notify.Message // from nodes that know no Raft leader
	leftOut uint64           // the events before this one were too many
}

func newReceiver(t *testing.T) *receiver {
	r := &receiver{told: map[uint64]bool{}}
	r.Server = httptest.NewServer(r)
	t.Cleanup(r.Close)
	return r
}

// block is the notify block.
func (r *receiver) block() string {
	return fmt.Sprintf("notify \"tester\" {\n  url    = %q\n  events = [\"all\"]\n}\n", r.URL)
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var m notify.Message
	if err := json.NewDecoder(request.Body).Decode(&m); err != nil || !r.up {
		r.refused++
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if m.LeftOut > 0 && len(m.Events) > 0 {
		r.leftOut = m.Events[0].Seq
	}
	if m.From != "" {
		r.alone = append(r.alone, m)
	}
	for _, e := range m.Events {
		r.told[e.Seq] = true
	}
	fmt.Fprint(w, "thank you")
}

// checkNotified has the receiver refuse what happened since an event, until another node leads. That one tells it everything.
func checkNotified(t *testing.T, c *cluster.Cluster, r *receiver, since uint64) {
	c.Await("the status says that the receiver refuses messages", func(s status.Status) error {
		if !strings.Contains(strings.Join(s.Warnings, "\n"), "notify tester could not deliver ") {
			return fmt.Errorf("the warnings are %q", s.Warnings)
		}
		return nil
	})
	if err := failedWith(c.Ctl("notify", "test", "tester"), "returned HTTP 503 Service Unavailable"); err != nil {
		t.Error(err)
	}
	leader := c.Leader()
	c.Kill9(leader)
	c.Await("another node leads", func(s status.Status) error {
		if s.Raft.Leader == "" || s.Raft.Leader == leader {
			return fmt.Errorf("the leader is %q", s.Raft.Leader)
		}
		return nil
	})
	c.Start(leader)
	r.mu.Lock()
	r.up = true
	r.mu.Unlock()
	says(t, c.CtlOK("notify", "test"), "tester", "yes", "HTTP 200 OK")
	events := c.Since(since)
	c.Until("the receiver knows all events", cluster.Patience, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, e := range events {
			if !r.told[e.Seq] && e.Seq >= r.leftOut {
				return false
			}
		}
		return r.refused > 0
	})
}

// checkToldWithoutQuorum kills most of the ramds. The one that is left says so, and the next leader that it is over.
func checkToldWithoutQuorum(t *testing.T, c *cluster.Cluster, r *receiver) {
	seq, left := c.LastEvent(), others(abc, c.Leader())[0]
	killed := others(abc, left)
	c.Kill9(killed...)
	c.Until("node "+left+" says that it knows no Raft leader", cluster.Patience, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return len(r.alone) > 0
	})
	c.Start(killed...)
	c.Until("the next leader says that it is over", cluster.Patience, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return slices.ContainsFunc(c.Since(seq), func(e state.Event) bool { return e.Kind == state.EventLeader && r.told[e.Seq] })
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.alone) != 1 || r.alone[0].From != left || r.alone[0].ID == "" || !strings.Contains(r.alone[0].Text, "node "+left+" has had no Raft leader") {
		t.Errorf("the receiver was told %+v", r.alone)
	}
}
