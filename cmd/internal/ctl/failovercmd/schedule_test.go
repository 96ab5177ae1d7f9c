package failovercmd

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/state"
)

func TestParseTime(t *testing.T) {
	vienna := time.FixedZone("CET", 3600)
	now := time.Date(2026, 1, 31, 22, 30, 0, 0, time.UTC) // 23:30 in Vienna
	for _, rule := range []struct {
		name, text string
		zone       *time.Location
		want       time.Time
	}{
		{"later today", "23:45", nil, time.Date(2026, 1, 31, 23, 45, 0, 0, time.UTC)},
		{"an earlier time means tomorrow", "22:00", nil, time.Date(2026, 2, 1, 22, 0, 0, 0, time.UTC)},
		{"the current time means tomorrow", "22:30", nil, time.Date(2026, 2, 1, 22, 30, 0, 0, time.UTC)},
		{"the time is in the operator's zone", "23:45", vienna, time.Date(2026, 1, 31, 22, 45, 0, 0, time.UTC)},
		{"the date is in the operator's zone", "00:15", vienna, time.Date(2026, 1, 31, 23, 15, 0, 0, time.UTC)},
		{"an explicit date", "2026-03-01 03:00", vienna, time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)},
		{"PostgreSQL's output format", "2026-03-01 03:00:00.5+02", vienna, time.Date(2026, 3, 1, 1, 0, 0, 5e8, time.UTC)},
		{"a complete timestamp", "2026-03-01T03:00:00+02:00", vienna, time.Date(2026, 3, 1, 1, 0, 0, 0, time.UTC)},
	} {
		t.Run(rule.name, func(t *testing.T) {
			a := app{cli.New(cli.System{Zone: rule.zone})}
			if got, err := a.parseTime(rule.text, now); err != nil || !got.Equal(rule.want) {
				t.Errorf("%s, %v, want %s", got, err, rule.want)
			}
		})
	}
	for _, text := range []string{"", "soon", "25:00", "3", "2026-03-01"} {
		var usage cli.UsageError
		if got, err := (app{cli.New(cli.System{})}).parseTime(text, now); !errors.As(err, &usage) {
			t.Errorf("%q: %s, %v", text, got, err)
		}
	}
}

// scheduling returns a cluster that expects a switchover to be scheduled for 03:00. Virtual time begins at midnight.
func scheduling(t *testing.T) *ctltest.Cluster {
	f := newCluster(t)
	at := time.Date(2000, 1, 1, 3, 0, 0, 0, time.UTC)
	f.On("GET /preflight/switchover", func(_ int, r *http.Request) (any, error) {
		if got := r.URL.Query().Get("at"); got != "2000-01-01T03:00:00Z" {
			t.Errorf("unexpected time %s", got)
		}
		return dryrun.Preview{Kind: state.KindSwitchover, Term: 4, At: at, Primary: "a", To: "b", Clients: "sessions on a end"}, nil
	})
	f.Always("POST /switchover", api.FailoverResponse{Term: 4, OldPrimary: "a", Target: "b", Scheduled: &state.ScheduledSwitchover{To: "b", From: "a", At: at, By: "ann@desk"}})
	f.Always("POST /switchover/cancel", api.CancelSwitchoverResponse{Scheduled: state.ScheduledSwitchover{From: "a", At: at, By: "bob"}})
	return f
}

func TestScheduledSwitchover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := scheduling(t)
		got := ctltest.Typing(f, "yes\n").Run(context.Background(), "switchover", "--to", "b", "--at", "03:00")
		want := `Switchover: scheduled for 2000-01-01 03:00:00 UTC; with the cluster as it is now: primary a -> b

Clients: sessions on a end.
No acknowledged write is lost.

Schedule it for 2000-01-01 03:00:00 UTC, in 3h00m?
Type yes to confirm: 
Scheduled: a switchover to b at 2000-01-01 03:00:00 UTC, by ann@desk, in 3h00m. The cluster repeats its checks at that time, and reports any failure in ramctrl events.
ramctrl status shows it. Cancel it with: ramctrl switchover --cancel
`
		if got.Code != 0 || got.Stderr != "" {
			t.Errorf("exit code %d, %s", got.Code, got.Stderr)
		}
		if diff := cmp.Diff(want, got.Stdout); diff != "" {
			t.Error(diff)
		}
		var sent api.FailoverRequest
		f.Sent("POST /switchover", &sent)
		if sent.To != "b" || sent.By != "ann@desk" || sent.Term != nil || !sent.At.Equal(time.Date(2000, 1, 1, 3, 0, 0, 0, time.UTC)) {
			t.Errorf("unexpected request %+v", sent)
		}
	})
}

func TestScheduledSwitchoverAsJSON(t *testing.T) {
	for _, rule := range []struct {
		args          []string
		outcome, call string
		stderr        string
		not           string
	}{
		{[]string{"--at", "2000-01-01T03:00:00Z", "--auto-approve"}, scheduled, "POST /switchover", "Scheduled: a switchover to b", "POST /switchover/cancel"},
		{[]string{"--cancel"}, follow.Canceled, "POST /switchover/cancel", "Canceled: a switchover at 2000-01-01 03:00:00 UTC, by bob.", "POST /switchover"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := scheduling(t)
			got := ctltest.Operator{Cluster: f}.Run(context.Background(), append([]string{"switchover", "-o", "json"}, rule.args...)...)
			var result follow.OperationResult
			if err := json.Unmarshal([]byte(got.Stdout), &result); err != nil {
				t.Fatalf("%v: %s, %s", err, got.Stdout, got.Stderr)
			}
			if got.Code != 0 || result.Outcome != rule.outcome || result.Plan == nil || !strings.Contains(got.Stderr, rule.stderr) {
				t.Errorf("exit code %d, %+v, %s", got.Code, result, got.Stderr)
			}
			if f.Made(rule.call) != 1 || f.Made(rule.not) != 0 {
				t.Errorf("unexpected calls %q", f.Calls())
			}
		})
	}
}

func TestScheduledSwitchoverNeedsConfirmation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := scheduling(t)
		got := ctltest.Typing(f, "no\n").Run(context.Background(), "switchover", "--at", "03:00")
		if got.Code != 1 || f.Made("POST /switchover") != 0 {
			t.Errorf("exit code %d, calls %q", got.Code, f.Calls())
		}
	})
}
