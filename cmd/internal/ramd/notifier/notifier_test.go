package notifier

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// store holds the cluster state without Raft.
type store struct {
	mu      sync.Mutex // guards the fields below
	rec     *state.Record
	changed chan struct{}
	saves   int // number of times that the delivery progress was saved
}

func newStore(t *testing.T, blocks ...spec.Notify) *store {
	c := spec.NewCluster("orders")
	c.Notify = blocks
	s := &store{rec: &state.Record{Format: state.RecordFormat, Cluster: "orders"}, changed: make(chan struct{})}
	if err := s.Propose(t.Context(), state.Command{AcceptSpec: &state.AcceptSpec{Spec: c}}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *store) Record() *state.Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec
}

func (s *store) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

func (s *store) Propose(_ context.Context, cmd state.Command) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next, err := state.Transition(s.rec, cmd)
	if err != nil {
		return err
	}
	if cmd.Notified != nil {
		s.saves++
	}
	s.rec = next
	close(s.changed)
	s.changed = make(chan struct{})
	return nil
}

func (s *store) addEvent(t *testing.T, message string) {
	t.Helper()
	events := []state.Event{{Kind: state.EventDisk, Severity: state.Warning, Message: message}}
	if err := s.Propose(t.Context(), state.Command{At: time.Now(), Progress: &state.Progress{Events: events}}); err != nil {
		t.Fatal(err)
	}
}

// inbox collects delivered messages. Delivery fails while down is set.
type inbox struct {
	mu       sync.Mutex // guards the fields below
	down     bool
	got      []string
	attempts int
}

func (i *inbox) send(_ context.Context, n spec.Notify, m notify.Message) (string, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.attempts++
	if i.down {
		return "", errors.New("it is down")
	}
	for _, e := range m.Events {
		i.got = append(i.got, n.Name+" "+e.Message)
	}
	return "ok", nil
}

func (i *inbox) setDown(down bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.down = down
}

func (i *inbox) counts() (attempts, got int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.attempts, len(i.got)
}

func (i *inbox) want(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	i.mu.Lock()
	defer i.mu.Unlock()
	if got := strings.Join(i.got, ", "); got != strings.Join(want, ", ") {
		t.Errorf("receivers got %s; want %s", got, strings.Join(want, ", "))
	}
}

// lead runs a notifier as a new leader does, until the returned function is called.
func lead(t *testing.T, s *store, i *inbox) (n *Notifier, end func()) {
	n = New(Config{Node: "a", Store: s, Send: i.send, Logger: zerolog.Nop()})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { n.Run(ctx); close(done) }()
	return n, func() { cancel(); <-done }
}

func TestNextLeaderResumesDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, box := newStore(t, spec.NewNotify("chat")), &inbox{}
		_, end := lead(t, s, box)
		s.addEvent(t, "one")
		s.addEvent(t, "two")
		time.Sleep(time.Minute)
		box.want(t, "chat one", "chat two")
		box.setDown(true)
		s.addEvent(t, "three")
		time.Sleep(time.Minute)
		end()
		box.setDown(false)
		s.addEvent(t, "four")
		_, end = lead(t, s, box)
		defer end()
		time.Sleep(time.Minute)
		box.want(t, "chat one", "chat two", "chat three", "chat four")
	})
}

func TestFailingReceiverIsRetriedAndReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, box := newStore(t, spec.NewNotify("chat")), &inbox{down: true}
		n, end := lead(t, s, box)
		defer end()
		s.addEvent(t, "one")
		time.Sleep(time.Hour)
		if now := n.Status(s.Record()); len(now) != 1 || now[0].Failure != "it is down" || now[0].Waiting != 1 || time.Since(now[0].FailingSince) < 59*time.Minute {
			t.Errorf("the status is %+v", now)
		}
		if attempts, _ := box.counts(); attempts < 60 || attempts > 70 {
			t.Errorf("%d attempts in an hour", attempts)
		}
		box.setDown(false)
		time.Sleep(time.Minute)
		box.want(t, "chat one")
		if now := n.Status(s.Record()); len(now) != 1 || now[0].Failure != "" || now[0].Waiting != 0 {
			t.Errorf("the status is %+v", now)
		}
	})
}

func TestFailureIsClearedWhenNoEventIsPending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		chat := spec.NewNotify("chat")
		s, box := newStore(t, chat), &inbox{down: true}
		n, end := lead(t, s, box)
		defer end()
		s.addEvent(t, "one")
		time.Sleep(time.Minute)
		if now := n.Status(s.Record()); len(now) != 1 || now[0].Failure == "" {
			t.Fatalf("the status is %+v", now)
		}
		c := *s.Record().Spec
		chat.Events = []string{spec.NotifyFailover}
		c.Notify = []spec.Notify{chat}
		if err := s.Propose(t.Context(), state.Command{AcceptSpec: &state.AcceptSpec{Base: s.Record().Revision, Spec: &c}}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if now := n.Status(s.Record()); len(now) != 1 || now[0].Failure != "" || now[0].Waiting != 0 || !now[0].FailingSince.IsZero() {
			t.Errorf("the status is %+v", now)
		}
	})
}

// Every change of the cluster state is a disk write on all nodes.
func TestProgressIsSavedRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, box := newStore(t, spec.NewNotify("chat"), spec.NewNotify("page")), &inbox{}
		_, end := lead(t, s, box)
		defer end()
		for range 60 {
			s.addEvent(t, "x")
			time.Sleep(time.Second)
		}
		time.Sleep(time.Minute)
		s.mu.Lock()
		saves := s.saves
		s.mu.Unlock()
		if _, got := box.counts(); got != 120 || saves > 13 {
			t.Errorf("%d events were delivered, and the position was saved %d times", got, saves)
		}
		if delivered := s.Record().Notified["page"]; delivered.Event < s.Record().LastEvent {
			t.Errorf("the saved position is %+v, and the last event is %d", delivered, s.Record().LastEvent)
		}
	})
}

// voter runs WatchLeader of a node that has a Raft leader. The leader is lost or found when setLeader is called.
func voter(t *testing.T, s *store, i *inbox) (setLeader func(known bool), end func()) {
	var mu sync.Mutex
	lost := time.Time{} // zero while there is a leader
	seen := func() time.Time {
		mu.Lock()
		defer mu.Unlock()
		if lost.IsZero() {
			return time.Now()
		}
		return lost
	}
	setLeader = func(known bool) {
		mu.Lock()
		defer mu.Unlock()
		if lost = time.Now(); known {
			lost = time.Time{}
		}
	}
	n := New(Config{Node: "a", Store: s, Send: i.send, Logger: zerolog.Nop()})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { n.WatchLeader(ctx, seen); close(done) }()
	return setLeader, func() { cancel(); <-done }
}

const (
	leaderLost  = "chat node a has had no Raft leader for 10s: there is no quorum, or this node is cut off"
	leaderFound = "chat node a has a Raft leader again"
)

func TestLeaderlessNodeReportsOutageAndRecoveryOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, box := newStore(t, spec.NewNotify("chat")), &inbox{down: true}
		setLeader, end := voter(t, s, box)
		defer end()
		time.Sleep(time.Hour)
		setLeader(false)
		time.Sleep(5 * time.Second) // an election
		setLeader(true)
		time.Sleep(time.Minute)
		if attempts, _ := box.counts(); attempts != 0 {
			t.Error("an election was reported as an outage")
		}
		setLeader(false)
		time.Sleep(time.Minute)
		if attempts, _ := box.counts(); attempts < 3 {
			t.Errorf("%d attempts in a minute", attempts)
		}
		setLeader(true)
		time.Sleep(time.Minute)
		box.setDown(false)
		time.Sleep(time.Hour)
		box.want(t) // a receiver that missed the outage is not notified of the recovery
		setLeader(false)
		time.Sleep(time.Hour)
		box.want(t, leaderLost)
		box.setDown(true)
		setLeader(true)
		time.Sleep(time.Minute)
		box.setDown(false)
		time.Sleep(time.Hour)
		box.want(t, leaderLost, leaderFound)
		setLeader(false)
		time.Sleep(time.Minute)
		box.want(t, leaderLost, leaderFound, leaderLost)
	})
}

func TestOnlyTheNextLeaderReportsRecoveryOfTheQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, box := newStore(t, spec.NewNotify("chat")), &inbox{}
		setLeader, end := voter(t, s, box)
		defer end()
		setLeader(false)
		time.Sleep(time.Minute)
		setLeader(true)
		time.Sleep(5 * time.Second)
		events := []state.Event{{Kind: state.EventLeader, Severity: state.Warning, Message: "there was no Raft leader"}}
		if err := s.Propose(t.Context(), state.Command{At: time.Now(), Progress: &state.Progress{Events: events}}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		box.want(t, leaderLost)
	})
}

// Alertmanager ends an alert that is not repeated.
func TestAlertIsRepeatedUntilThereIsALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		chat := spec.NewNotify("chat")
		chat.Format = spec.NotifyAlertmanager
		s, box := newStore(t, chat), &inbox{}
		setLeader, end := voter(t, s, box)
		defer end()
		setLeader(false)
		time.Sleep(3*time.Minute + 30*time.Second)
		box.want(t, leaderLost, leaderLost, leaderLost, leaderLost)
		setLeader(true)
		time.Sleep(time.Hour)
		box.want(t, leaderLost, leaderLost, leaderLost, leaderLost, leaderFound)
	})
}

// The node's host was powered off for a day.
func TestAStartingNodeWaitsForALeaderFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, box := newStore(t, spec.NewNotify("chat")), &inbox{}
		n := New(Config{Node: "a", Store: s, Send: box.send, Logger: zerolog.Nop()})
		ctx, cancel := context.WithTimeout(t.Context(), notify.LeaderlessLimit-time.Second)
		defer cancel()
		yesterday := time.Now().Add(-24 * time.Hour)
		n.WatchLeader(ctx, func() time.Time { return yesterday })
		box.want(t)
	})
}
