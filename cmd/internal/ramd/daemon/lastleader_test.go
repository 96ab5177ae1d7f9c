package daemon

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestNodeMeasuresTimeWithoutALeader(t *testing.T) {
	dir, start := t.TempDir(), time.Now()
	if err := os.Mkdir(filepath.Join(dir, "raft"), 0o700); err != nil {
		t.Fatal(err)
	}
	l := openLastLeader(dir)
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	for _, step := range []struct {
		second int
		leader string
		want   time.Duration // since the previous leader
	}{
		{0, "", 0},
		{1, "a", 0}, // the first leader
		{5, "a", 0},
		{9, "b", time.Nanosecond}, // no gap between the leaders
		{20, "", 0},
		{50, "a", 30 * time.Second},
		{51, "", 0},
		{52, "c", 32 * time.Second}, // a led only briefly
		{60, "c", 40 * time.Second},
	} {
		l.update(step.leader, at(step.second))
		if got := l.sincePrevious(at(step.second)); got != step.want {
			t.Errorf("second %d: %s, want %s", step.second, got, step.want)
		}
	}
	if err := l.save(); err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	minuteAgo := now.Add(-time.Minute)
	if err := os.Chtimes(l.path, minuteAgo, minuteAgo); err != nil {
		t.Fatal(err)
	}
	next := openLastLeader(dir)
	next.update("a", now)
	if got := next.sincePrevious(now).Round(time.Second); got != time.Minute {
		t.Errorf("after a restart: %s, want 1m0s", got)
	}
}
