package failover_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAPrimaryWithAFullDiskStepsDown(t *testing.T) {
	const toB = "leave: node a has only 1.0 GB free of 100 GB on the disk with data, WAL, ramd, and node b has enough space"
	for _, rule := range []struct {
		name, spec, seen string
		want             []string
	}{
		{"to a standby with free space", "a b c", "a free 1GB", []string{toB}},
		{"not to a node that is also filling up, regardless of priority", "a b(priority=50) c", "a free 1GB; c free 4GB", nil},
		{"if commits on the target need no standby with a full disk", "a b c d", "a free 1GB; c free 4GB", []string{toB}},
		{"if commits on the target wait for no standby", "a b; async", "a free 1GB", []string{toB}},
		{"not while only the full node could confirm commits", "a b", "a free 1GB", nil},
		{"not to a node that is full as well", "a b c", "a free 1GB; b free 1GB; c free 1GB", nil},
		{"not while the disk still has space", "a b c", "a free 3GB", nil},
	} {
		t.Run(rule.name, func(t *testing.T) {
			if diff := cmp.Diff(rule.want, newCluster(t, rule.spec, rule.seen).lines(1)); diff != "" {
				t.Error(diff)
			}
		})
	}
	t.Run("not before its server can use the reserve", func(t *testing.T) {
		s := newCluster(t, "a b c", "a free 1GB")
		s.obs.Nodes["a"].Report.FileSystems[0].Reserve = pg.GB
		if got := s.lines(1); got != nil {
			t.Errorf("got decisions %q, want none", got)
		}
	})
	t.Run("not if the files that fill it would fill the next one", func(t *testing.T) {
		for files, want := range map[pg.UnreplicatedSpace][]string{
			{Temporary: 28 * pg.GB}: nil, {Unlogged: 28 * pg.GB}: nil, {Spilled: 28 * pg.GB}: nil, {Unlogged: 9 * pg.GB}: {toB},
		} {
			s := newCluster(t, "a b c", "a free 1GB; b free 30GB; c free 30GB")
			s.obs.Nodes["a"].Report.FileSystems[0].Unreplicated = files
			if diff := cmp.Diff(want, s.lines(1)); diff != "" {
				t.Errorf("%+v: %s", files, diff)
			}
		}
	})
	t.Run("not while paused or with automatic failover disabled", func(t *testing.T) {
		s := newCluster(t, "a b c", "a free 1GB")
		reconciletest.PauseRecord(s.rec)
		if got := s.lines(1); got != nil {
			t.Errorf("paused: %q", got)
		}
		s.rec.Pause = nil
		c := *s.rec.Spec
		c.Failover.Automatic = false
		s.rec.Spec = &c
		if got := s.lines(1); got != nil {
			t.Errorf("automatic is false: %q", got)
		}
	})
}

// followPrimary makes all other nodes standbys of the primary, as the planner does after a switchover.
func (s *cluster) followPrimary() {
	s.rec.Sync.Previous = nil // the sync set of the new primary is active
	host, port := s.rec.Assignments[s.rec.Primary].Server.Host, s.rec.Assignments[s.rec.Primary].Server.Port
	for name, v := range s.obs.Nodes {
		v.Report.Server.Receiver = nil
		if a := s.rec.Assignments[name]; name != s.rec.Primary {
			a.Duty = state.Follow{Upstream: &state.Upstream{Node: s.rec.Primary, Host: host, Port: port}}.Duty()
			s.rec.Assignments[name] = a
			v.Report.Server.Receiver = &pg.WALReceiver{Status: "streaming", Host: host, Port: port}
		} else {
			v.Report.Server.Senders = reconciletest.SendersFor(s.rec)
		}
		s.obs.Nodes[name] = v
	}
}

// The disks fill up one after another. Each node steps down once, and none becomes the primary again until it has free
// space.
func TestFullDisksCauseNoSwitchoverLoop(t *testing.T) {
	s := newCluster(t, "a b c d", "")
	left := map[string]int{}
	for range 12 {
		primary := s.rec.Primary
		v := s.obs.Nodes[primary]
		v.Report.FileSystems = []state.FileSystem{{Contents: []state.DiskUse{state.UseData}, Size: 100 * pg.GB, Free: pg.GB}}
		s.obs.Nodes[primary] = v
		for range 4 {
			s.next()
		}
		if s.rec.Primary != primary {
			left[primary]++
		}
		s.followPrimary()
	}
	if diff := cmp.Diff(map[string]int{"a": 1, "b": 1}, left); diff != "" || s.rec.Primary != "c" {
		t.Errorf("the primary is %s: %s", s.rec.Primary, diff)
	}
}
