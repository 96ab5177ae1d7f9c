package clustercmd

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

func newCluster(t *testing.T) *ctltest.Cluster {
	return ctltest.NewCluster(t, func(a *cli.App) []*cobra.Command { return append(Commands(a), PauseCommands(a)...) })
}

// The JSON of status is an interface for scripts, so every key is compared.
func TestStatusJSONIsStable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		status := ctltest.Status()
		status.Nodes = status.Nodes[:1]
		f.Always("GET /status", status)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "status", "-o", "json")
		var have, want any
		ctltest.DecodeOnly(t, got.Stdout, &have)
		ctltest.DecodeOnly(t, `{"cluster":"demo","revision":3,"converged":true,"paused":false,
 "raft":{"leader":"b","voters":["a","b","w"],"has_quorum":true},
 "primary":"a","term":2,"timeline":2,
 "nodes":[{"name":"a","role":"primary","state":"running","host":"10.0.0.11","port":5432,"timeline":2,
   "lsn":"0/5000060","lag_bytes":0,"replay_lag_bytes":0,"sync":"","healthy":true,"pending_restart":false,"last_seen_ms":40,"reason":""}]}`, &want)
		if diff := cmp.Diff(want, have); diff != "" || got.Code != 0 {
			t.Errorf("code %d\n%s", got.Code, diff)
		}
	})
}

func TestStatusWatchContinuesWhileUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		f.On("GET /status", func(before int, _ *http.Request) (any, error) {
			if before == 1 {
				return nil, ctltest.ErrDown
			}
			return ctltest.Status(), nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(2500*time.Millisecond, cancel)
		got := ctltest.Operator{Cluster: f}.Run(ctx, "status", "--watch")
		if got.Code != 0 || strings.Count(got.Stdout, "Cluster demo") != 2 || strings.Count(got.Stdout, "could not reach ramd") != 1 {
			t.Errorf("%+v", got)
		}
	})
}

func TestStatusWatchWritesOneDocumentPerResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		f.On("GET /status", func(before int, _ *http.Request) (any, error) {
			if before == 1 {
				return nil, ctltest.ErrDown
			}
			return ctltest.Status(), nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(2500*time.Millisecond, cancel)
		got := ctltest.Operator{Cluster: f}.Run(ctx, "status", "--watch", "-o", "json")
		if got.Code != 0 || strings.Count(got.Stdout, `"cluster": "demo"`) != 2 || strings.Contains(got.Stdout, "could not reach") || !strings.Contains(got.Stderr, "could not reach ramd") {
			t.Errorf("%+v", got)
		}
	})
}

// The Raft group has no leader for a moment while leadership moves, for example during a switchover.
func TestStatusWaitsForAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		f.On("GET /status", func(before int, _ *http.Request) (any, error) {
			s := ctltest.Status()
			s.Raft.HasQuorum = before > 2
			return s, nil
		})
		if got := (ctltest.Operator{Cluster: f}).Run(t.Context(), "status"); got.Code != 0 || strings.Contains(got.Stdout, "QUORUM") {
			t.Errorf("%+v", got)
		}
	})
}

func TestStatusWatchPrefersNodeWithQuorum(t *testing.T) {
	for _, rule := range []struct {
		name          string
		majority      bool // whether the second node has a quorum
		without, with int  // the number of statuses shown without and with a quorum
	}{
		{"switches to a node that has a quorum", true, 0, 3},
		{"shows the local view if no node has a quorum", false, 3, 0},
	} {
		t.Run(rule.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newCluster(t)
				f.On("GET /status", func(_ int, r *http.Request) (any, error) {
					s := ctltest.Status()
					s.Raft.HasQuorum = rule.majority && r.URL.Host == "127.0.0.2:8080"
					return s, nil
				})
				f.Always("GET /nodes", []api.NodeInfo{})
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(2500*time.Millisecond, cancel)
				o := ctltest.Operator{Cluster: f, Env: map[string]string{"RAM_ADDR": "127.0.0.1:8080,127.0.0.2:8080"}}
				got := o.Run(ctx, "status", "--watch", "-o", "json")
				without, with := strings.Count(got.Stdout, `"has_quorum": false`), strings.Count(got.Stdout, `"has_quorum": true`)
				if got.Code != 0 || without != rule.without || with != rule.with {
					t.Errorf("%d and %d statuses: %+v", without, with, got)
				}
				if !rule.majority && f.Made("GET /nodes") > 0 {
					t.Error("the node list was requested, which blocks without a leader")
				}
			})
		})
	}
}

// While no node responds, the last status is shown with its age.
func TestStatusWatchOnATerminalKeepsTheLastStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		f.On("GET /status", func(before int, _ *http.Request) (any, error) {
			if before > 0 {
				return nil, ctltest.ErrDown
			}
			return ctltest.Status(), nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(2500*time.Millisecond, cancel)
		var screen bytes.Buffer
		sys := cli.System{Args: []string{"status", "--watch"}, Stdin: strings.NewReader(""), Stdout: &screen, Stderr: io.Discard, InteractiveOut: true}
		if code := ctltest.Run(ctx, f, sys); code != 0 {
			t.Errorf("exit code %d", code)
		}
		frames := strings.Split(screen.String(), "\x1b[H")
		last := frames[len(frames)-1]
		if !strings.Contains(last, "could not reach ramd") || !strings.Contains(last, "This was the state 2.") || !strings.Contains(last, "10.0.0.11:5432") {
			t.Errorf("the last of %d frames is %q", len(frames), last)
		}
		if !strings.HasPrefix(screen.String(), "\x1b[?1049h") || !strings.HasSuffix(screen.String(), "\x1b[?1049l") {
			t.Errorf("the terminal was not restored: %q", screen.String())
		}
	})
}

func TestHealth(t *testing.T) {
	with := func(conditions ...state.Condition) status.Status {
		s := ctltest.Status()
		s.Conditions = conditions
		return s
	}
	down := state.Condition{Severity: state.Failure, Node: "b", Message: "its ramd does not respond", Remedy: "start it"}
	paused := state.Condition{Severity: state.Info, Message: "paused by ann"}
	filling := state.Condition{Severity: state.Warning, Node: "a", Message: "only\n9 GB\a free"} // control characters are removed
	cases := map[string]struct {
		status   status.Status
		code     int
		wantText string
	}{
		"converged is healthy":               {with(), 0, "Cluster demo is healthy: primary a, 2 nodes, revision 3.\n"},
		"a notice is reported, but healthy":  {with(paused), 0, "revision 3.\nWarnings:\n  ! paused by ann\n"},
		"a warning is reported, but healthy": {with(filling), 0, "revision 3.\nWarnings:\n  ! node a: only 9 GB free\n"},
		"an error is unhealthy":              {with(down, paused), 1, "not healthy:\n  ! node b: its ramd does not respond: start it\nWarnings:\n  ! paused by ann\n"},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newCluster(t)
				f.Always("GET /status", c.status)
				got := ctltest.Operator{Cluster: f}.Run(t.Context(), "health")
				if got.Code != c.code || !strings.Contains(got.Stdout, c.wantText) {
					t.Errorf("%+v", got)
				}
			})
		})
	}
}

func TestPauseAndResume(t *testing.T) {
	f := newCluster(t)
	paused := ctltest.Status()
	paused.Paused = true
	f.Always("GET /status", paused)
	f.Always("POST /pause", nil)
	f.Always("POST /resume", nil)
	o := ctltest.Operator{Cluster: f}
	if got := o.Run(t.Context(), "pause", "--reason", "moving the rack"); got.Code != 0 {
		t.Errorf("%+v", got)
	}
	var request api.PauseRequest
	f.Sent("POST /pause", &request)
	if diff := cmp.Diff(api.PauseRequest{Reason: "moving the rack", By: "ann@desk"}, request); diff != "" {
		t.Error(diff)
	}
	if got := o.Run(t.Context(), "resume"); got.Code != 0 || got.Stdout != "Resumed.\n" {
		t.Errorf("%+v", got)
	}
}

func TestResumeOfAClusterThatIsNotPaused(t *testing.T) {
	for want, source := range map[string]*gitsync.Status{
		"": nil,
		"The Git source is suspended. To apply commits again, run: ramctrl source resume\n":  {Suspension: &state.Suspension{}},
		"A manual change overrides the Git source. To undo it, run: ramctrl source resume\n": {Override: &state.Override{}},
	} {
		f, s := newCluster(t), ctltest.Status()
		s.Source = source
		f.Always("GET /status", s)
		f.Always("POST /resume", nil)
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "resume")
		if got.Code != 0 || got.Stdout != "The cluster is not paused.\n"+want {
			t.Errorf("%+v, want %q", got, want)
		}
	}
}

func TestResumeSendsTheChoiceOfAPrimary(t *testing.T) {
	f := newCluster(t)
	f.Always("POST /resume", nil)
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "resume", "--primary", "b", "--old-primary-stopped")
	if got.Code != 0 || !strings.Contains(got.Stdout, "Resumed with the data of node b") {
		t.Errorf("%+v", got)
	}
	var request api.ResumeRequest
	f.Sent("POST /resume", &request)
	if diff := cmp.Diff(api.ResumeRequest{Primary: "b", OldPrimaryStopped: true, By: "ann@desk"}, request); diff != "" {
		t.Error(diff)
	}
}

func TestCleanDeletesWhatStatusShows(t *testing.T) {
	f := newCluster(t)
	s := ctltest.Status()
	s.Nodes[1].Kept = []pg.KeptFiles{
		{Path: "/data.ram-removed-1", Reason: "it was replaced", Size: 300 * pg.MB},
		{Path: "/data.ram-wal-1", Reason: "node a lacks these transactions", Size: 45 * pg.MB},
		{Path: "/data.ram-aside-1", Reason: "it was replaced by a new copy", Size: 300 * pg.MB, Temporary: true},
	}
	f.Always("GET /status", s)
	f.Always("POST /clean", api.CleanResponse{})
	shown := ctltest.Operator{Cluster: f}.Run(t.Context(), "status")
	for _, want := range []string{"until you run ramctrl nodes clean b:", "node b: /data.ram-wal-1, 45 MB: node a lacks these transactions", "deleted once the new clone is replicating"} {
		if !strings.Contains(shown.Stdout, want) {
			t.Errorf("status does not contain %q:\n%s", want, shown.Stdout)
		}
	}
	got := ctltest.Typing(f, "yes\n").Run(t.Context(), "nodes", "clean", "b")
	if got.Code != 0 || !strings.Contains(got.Stdout, "Deleted 345 MB on node b.") || strings.Contains(got.Stdout, "aside") {
		t.Errorf("%+v", got)
	}
	var request api.CleanRequest
	f.Sent("POST /clean", &request)
	if diff := cmp.Diff(api.CleanRequest{Node: "b", Paths: []string{"/data.ram-removed-1", "/data.ram-wal-1"}, By: "ann@desk"}, request); diff != "" {
		t.Error(diff)
	}
	if got := (ctltest.Operator{Cluster: f}).Run(t.Context(), "nodes", "clean", "a"); got.Code != 0 || f.Made("POST /clean") != 1 {
		t.Errorf("node a has no unused data: %+v", got)
	}
}

func someEvents(from, to uint64) []state.Event {
	var events []state.Event
	for seq := from; seq <= to; seq++ {
		node := "a"
		if seq%2 == 0 {
			node = "b"
		}
		events = append(events, state.Event{
			Seq: seq, At: time.Date(2026, 11, 20, 12, 0, int(seq), 0, time.UTC), Kind: state.EventStep,
			Severity: state.Info, Node: node, Message: "event", Reason: "because",
		})
	}
	return events
}

func TestEventsFollowRequestsNewerEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		var requested []string
		f.On("GET /events", func(before int, r *http.Request) (any, error) {
			requested = append(requested, r.URL.Query().Get("after"))
			switch before {
			case 0:
				return api.EventsResponse{Events: someEvents(1, 4), Last: 4}, nil
			case 1:
				return nil, ctltest.ErrDown
			case 2:
				return api.EventsResponse{Events: someEvents(5, 6), Last: 6}, nil
			}
			time.Sleep(20 * time.Second)
			return api.EventsResponse{Last: 6}, nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(30*time.Second, cancel)
		got := ctltest.Operator{Cluster: f}.Run(ctx, "events", "--follow", "--node", "b", "--limit", "1")
		want := "2026-11-20 12:00:04  step       b         event  # because\n2026-11-20 12:00:06  step       b         event  # because\n"
		if got.Code != 0 || got.Stdout != want {
			t.Errorf("%+v", got)
		}
		if diff := cmp.Diff([]string{"", "4", "4", "6"}, requested[:4]); diff != "" {
			t.Error(diff)
		}
	})
}

func TestEventsJSONHasOneEventPerLine(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /events", api.EventsResponse{Events: someEvents(1, 3), Last: 3})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "events", "-o", "json")
	if lines := strings.Split(strings.TrimSpace(got.Stdout), "\n"); len(lines) != 3 || !strings.HasPrefix(lines[0], `{"seq":1,`) {
		t.Errorf("%+v", got)
	}
}

func TestRejectedTokenIsReported(t *testing.T) {
	f := newCluster(t)
	o := ctltest.Operator{Cluster: f, Env: map[string]string{"RAM_TOKEN": "wrong"}}
	got := o.Run(t.Context(), "status")
	want := "ramctrl: the cluster rejected the token: the token is wrong\n"
	if got.Code != 1 || got.Stderr != want {
		t.Errorf("%+v", got)
	}
}
