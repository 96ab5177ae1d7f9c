package interfaces

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestActivity checks the routes behind the page's charts and its view Activity, and the commands that share them.
func TestActivity(t *testing.T) {
	t.Parallel()
	s := cluster.Spec{Nodes: cluster.ABC, AutoFailover: true, Parameters: `shared_preload_libraries = "pg_stat_statements"`}
	c := cluster.New(t, s.String())
	c.Start(s.Nodes...)
	c.Apply("")
	c.AwaitConverged()
	viewer := c.CreateToken("create", "dashboard", "--role", "viewer")
	c.Part("the remedy provides the top statements", func(t *testing.T) { topStatements(t, c, s, viewer) })
	c.Part("ramctrl shows what takes the space", func(t *testing.T) { space(t, c, viewer) })
	c.Part("a lock queue is shown and ended", func(t *testing.T) { lockQueue(t, c, viewer) })
	c.Part("an idle cluster stores no samples", func(t *testing.T) { idleHistory(t, c) })
	c.Part("the history survives the primary's host and restarts", func(t *testing.T) { lastingHistory(t, c) })
}

func getAs[T any](t *testing.T, c *cluster.Cluster, token, path string) (out T) {
	t.Helper()
	if err := c.RequestAs(token, "b", http.MethodGet, path, nil, &out); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return out
}

func topStatements(t *testing.T, c *cluster.Cluster, s cluster.Spec, viewer string) {
	missing := c.Ctl("sessions", "top")
	t.Log(missing)
	_, snippet, _ := strings.Cut(missing.Stdout, "\n\n")
	if missing.Code != 1 || snippet == "" {
		t.Fatalf("want a failure with a part of a spec: %s", missing)
	}
	c.ExecIn("a", "postgres", "CREATE ROLE ann PASSWORD '"+planted+"'",
		"SELECT /* "+planted+" */ pg_sleep(0.1), '"+planted+"'", "DO $$ BEGIN PERFORM '"+planted+"'; END $$")
	s.Cluster = snippet
	c.ApplyAndCheckRestarts(s.String())
	c.AwaitConverged()

	cluster.CheckContains(t, c.CtlOK("sessions", "top", "--limit", "100"), "PASSWORD '"+planted)
	for _, format := range []string{"text", "json"} {
		r := c.CtlAs(viewer, "sessions", "top", "--limit", "100", "-o", format)
		cluster.CheckContains(t, r.Stdout, "CREATE ROLE ann PASSWORD ?", "SELECT pg_sleep(?), ?")
		if strings.Contains(r.Stdout, planted) {
			t.Errorf("a viewer sees a literal: %s", r)
		}
	}
	t.Log(c.CtlOK("sessions", "top", "--limit", "5"))
	c.Until("a standby has the extension", func() bool { return c.Ctl("sessions", "top", "--node", "c", "--watch", "1s").Code == 0 })
}

func space(t *testing.T, c *cluster.Cluster, viewer string) {
	c.Exec("a", "SELECT pg_create_physical_replication_slot('forgotten', true)::text")
	for i := range 3 {
		c.Exec("a", fmt.Sprintf("CREATE TABLE public.t%d AS SELECT generate_series(1, %d)", i, 10000*(i+1)))
		c.Exec("a", "SELECT pg_switch_wal()::text")
	}
	var got struct {
		Disks struct {
			Nodes []struct {
				Node        string
				FileSystems []struct {
					Free int64 `json:"free_bytes"`
				} `json:"file_systems"`
				WALBytes int64 `json:"wal_bytes"`
				Retained []struct {
					Holder string
					Bytes  int64
				}
			}
		}
		Sizes struct {
			Databases []struct {
				Tables []struct {
					Name  string
					Bytes int64
				}
			}
		}
	}
	c.Until("the slot retains WAL", func() bool {
		r := c.CtlAs(viewer, "nodes", "space", "-o", "json")
		return json.Unmarshal([]byte(r.Stdout), &got) == nil && strings.Contains(fmt.Sprint(got.Disks), "slot forgotten")
	})
	primary, largest := got.Disks.Nodes[0], got.Sizes.Databases[0].Tables[0]
	if primary.Node != "a" || primary.FileSystems[0].Free == 0 || primary.WALBytes < primary.Retained[0].Bytes {
		t.Errorf("the disks are %+v", got.Disks)
	}
	want := c.Query("a", "SELECT pg_relation_size('public.t2')::text")[0]
	// Autovacuum may have added the small forks.
	if largest.Name != "t2" || len(fmt.Sprint(largest.Bytes)) != len(want) {
		t.Errorf("the largest table is %+v, want t2 with about %s bytes", largest, want)
	}
	text := c.CtlOK("nodes", "space")
	t.Log(text)
	cluster.CheckContains(t, text, "public.t2", "replication slot forgotten, which is not in use")
	if strings.Contains(text, "bring that node back") {
		t.Errorf("a healthy node is described as lost:\n%s", text)
	}
	c.CtlFails([]string{`no database "none"`}, "nodes", "space", "--database", "none")
	c.Exec("a", "SELECT pg_drop_replication_slot('forgotten')::text")
}

// charts and locks are the responses of /activity/history and /activity/locks.
type (
	charts struct {
		activity.Charts
		Missing map[string]string
	}
	locks struct {
		Sessions []struct {
			PID       int
			Statement string
			Cancel    *struct {
				Path string
				Body json.RawMessage
			}
		}
	}
)

const lockWait = "Lock:relation"

// chartsOn returns the last minutes of the history as one node serves them, or the zero value.
func chartsOn(c *cluster.Cluster, node string) (history charts) {
	_ = c.Get(node, "/activity/history?period=30m", &history)
	return history
}

func hasLockWait(history charts) bool {
	return slices.ContainsFunc(history.Waits, func(w activity.WaitSeries) bool { return w.Name == lockWait && w.Peak > 0 })
}

func lockQueue(t *testing.T, c *cluster.Cluster, viewer string) {
	blocker := leaveOpen(t, c.Connect("a"), "LOCK public.t0 /* "+planted+" */")
	waiter := c.Connect("a")
	defer session.Close(waiter)
	waited := make(chan error, 1)
	go func() {
		_, err := waiter.Exec(t.Context(), "SELECT '"+planted+"' FROM public.t0")
		waited <- err
	}()
	c.Until("the chart has the wait event", func() bool { return hasLockWait(chartsOn(c, "b")) })

	shown := getAs[locks](t, c, viewer, "/activity/locks").Sessions
	if len(shown) != 2 || fmt.Sprint(shown[0].PID) != blocker || shown[1].Statement != "SELECT ? FROM public.t0" {
		t.Fatalf("the lock queue is %+v", shown)
	}
	if strings.Contains(fmt.Sprint(shown), planted) || shown[0].Cancel != nil {
		t.Errorf("a viewer sees a literal or an action: %+v", shown)
	}
	operator := c.CreateToken("create", "ann", "--role", "operator")
	action := getAs[locks](t, c, operator, "/activity/locks").Sessions[0].Cancel
	if err := c.RequestAs(operator, "b", http.MethodPost, action.Path, action.Body, nil); err != nil {
		t.Fatal(err)
	}
	if err := <-waited; err != nil {
		t.Errorf("after the action of the blocker: %v", err)
	}
}

// sampledUntil returns the start of the last step that has a value.
func sampledUntil(history charts) time.Time {
	for i, value := range slices.Backward(history.Active.Values) {
		if value != nil {
			return history.Start.Add(time.Duration(i*history.StepSeconds) * time.Second)
		}
	}
	return time.Time{}
}

func idleHistory(t *testing.T, c *cluster.Cluster) {
	stored := func() (sizes []int64) {
		for _, node := range cluster.ABC {
			info, err := os.Stat(filepath.Join(c.StateDir(node), "sessions.jsonl"))
			if err != nil {
				return nil
			}
			sizes = append(sizes, info.Size())
		}
		return sizes
	}
	var before []int64
	var since time.Time
	c.UntilFor("the charts grow by two samples, and the files do not", 2*c.Timeout(), func() bool {
		if sizes := stored(); sizes == nil || !slices.Equal(sizes, before) {
			before = sizes
			since = time.Now()
		}
		return sampledUntil(chartsOn(c, "b")).Sub(since) > 10*time.Second
	})
	history := chartsOn(c, "b")
	if latest := history.Active.Latest; latest == nil || *latest != 0 || history.LagBytes.Latest == nil {
		t.Errorf("an idle cluster must have zeros and no gap: %+v", history)
	}
}

func lastingHistory(t *testing.T, c *cluster.Cluster) {
	before := chartsOn(c, "b")
	c.KillTree("a")
	c.WipeRamd("a")
	primary := c.AwaitNewPrimary("a")
	promoted := time.Now()
	c.Until("the new primary is sampled", func() bool { return sampledUntil(chartsOn(c, primary)).After(promoted) })
	c.Stop("b", "c")
	c.Start("b", "c")
	var after charts
	c.Until("both nodes serve their samples again", func() bool {
		after = chartsOn(c, primary)
		return len(after.Missing) == 1
	})
	if !hasLockWait(after) || !sampledUntil(after).After(promoted) {
		t.Errorf("the samples of a primary are lost: %+v", after)
	}
	// The standbys may not have copied the very last samples.
	offset := int(after.Start.Sub(before.Start).Seconds()) / before.StepSeconds
	for i := offset; i < len(before.Active.Values)-4; i++ {
		if before.Active.Values[i] != nil && after.Active.Values[i-offset] == nil {
			t.Errorf("step %d of %d has become a gap", i, len(before.Active.Values))
		}
	}
	var marks []string
	for _, mark := range after.Marks {
		marks = append(marks, string(mark.Kind))
	}
	if !strings.HasPrefix(strings.Join(marks, " "), "change change failover") {
		t.Errorf("the marks are %+v", after.Marks)
	}
}
