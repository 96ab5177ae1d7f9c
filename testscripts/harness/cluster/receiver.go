package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/notify"
)

// Receiver is the target of a notify block for all events. It rejects messages until Up is set.
type Receiver struct {
	*httptest.Server

	sync.Mutex                  // guards the following fields
	Up         bool             // messages are accepted
	Rejected   int              // the number of rejected messages
	Received   map[uint64]bool  // the accepted events, by sequence number
	Leaderless []notify.Message // messages from nodes without a Raft leader
	FirstKept  uint64           // events before this one were dropped because there were too many
}

// NewReceiver starts a Receiver, which is closed when the test ends.
func NewReceiver(t testing.TB) *Receiver {
	r := &Receiver{Received: map[uint64]bool{}}
	r.Server = httptest.NewServer(r)
	t.Cleanup(r.Close)
	return r
}

// Block returns the notify block.
func (r *Receiver) Block() string {
	return fmt.Sprintf("notify \"tester\" {\n  url    = %q\n  events = [\"all\"]\n}\n", r.URL)
}

// ServeHTTP implements http.Handler.
func (r *Receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	r.Lock()
	defer r.Unlock()
	var m notify.Message
	if err := json.NewDecoder(request.Body).Decode(&m); err != nil || !r.Up {
		r.Rejected++
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if m.Dropped > 0 && len(m.Events) > 0 {
		r.FirstKept = m.Events[0].Seq
	}
	if m.From != "" {
		r.Leaderless = append(r.Leaderless, m)
	}
	for _, e := range m.Events {
		r.Received[e.Seq] = true
	}
	fmt.Fprint(w, "ok")
}
