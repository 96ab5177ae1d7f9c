package notifier

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// alertmanager identifies alerts by their labels, and ends one at its endsAt or five minutes after it was last sent.
type alertmanager struct {
	mu       sync.Mutex // guards the fields below
	ends     map[string]time.Time
	requests int
}

func (a *alertmanager) send(_ context.Context, n spec.Notify, m notify.Message) (string, error) {
	var alerts []struct {
		Labels map[string]string
		EndsAt time.Time
	}
	body, _ := m.Body(n.Format)
	err := json.Unmarshal(body, &alerts)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.requests++
	for _, alert := range alerts {
		if alert.EndsAt.IsZero() {
			alert.EndsAt = time.Now().Add(5 * time.Minute)
		}
		if alert.Labels["severity"] != "info" {
			a.ends[fmt.Sprint(alert.Labels)] = alert.EndsAt
		}
	}
	return "", err
}

func (a *alertmanager) counts() (firing, requests int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, end := range a.ends {
		if end.After(time.Now()) {
			firing++
		}
	}
	return firing, a.requests
}

func TestAnAlertFiresAsLongAsItsProblemLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		block := spec.NewNotify("alerts")
		block.Format = spec.NotifyAlertmanager
		s, receiver := newStore(t, block), &alertmanager{ends: map[string]time.Time{}}
		s.rec.Members = map[string]state.Member{"a": {Name: "a"}}
		disk := func(severity state.Severity) {
			alerts := state.Alerts{{Event: state.Event{Kind: state.EventDisk, Topic: "disk_space", Severity: severity, Node: "a", Message: "the disk of a"}}}
			if err := s.Propose(t.Context(), state.Command{At: time.Now(), Progress: &state.Progress{Alerts: alerts}}); err != nil {
				t.Fatal(err)
			}
		}
		lead := func() context.CancelFunc {
			ctx, cancel := context.WithCancel(t.Context())
			go New(Config{Node: "a", Store: s, Send: receiver.send, Logger: zerolog.Nop()}).Run(ctx)
			return cancel
		}
		firesFor := func(minutes, want int) (requests int) {
			t.Helper()
			for minute := range minutes {
				time.Sleep(time.Minute)
				var firing int
				if firing, requests = receiver.counts(); firing != want {
					t.Fatalf("%d alerts fire after %d minutes, want %d", firing, minute+1, want)
				}
			}
			return requests
		}
		end := lead()
		disk(state.Warning)
		if requests := firesFor(30, 1); requests > 31 {
			t.Errorf("%d requests in 30 minutes", requests)
		}
		end()
		defer lead()() // the next leader continues
		firesFor(30, 1)
		disk(state.Failure) // replaces the warning
		firesFor(30, 1)
		disk(state.Info)
		if resolved := firesFor(1, 0); firesFor(30, 0) != resolved {
			t.Error("requests continue without a problem")
		}
	})
}
