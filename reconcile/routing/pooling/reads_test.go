package pooling_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

// parsePositions parses probe results such as "a primary 30, b standby 28, c -": the node, its role, and its WAL
// position in MB. A minus stands for a server that does not respond.
func parsePositions(t *testing.T, text string) []pooling.Observation {
	t.Helper()
	var list []pooling.Observation
	for part := range strings.SplitSeq(text, ", ") {
		var s pooling.Observation
		var role string
		var position pg.Bytes
		if n, _ := fmt.Sscan(part, &s.Node, &role, &position); n < 3 && role != "-" {
			t.Fatalf("invalid probe result %q", part)
		}
		if role != "-" {
			s.Started, s.Primary = 1, role == "primary"
			s.LSN = pg.LSN(position * pg.MB)
			s.PreviousLSN = s.LSN
		}
		list = append(list, s)
	}
	return list
}

// progressing returns a Progress in which every standby in seen has just replayed WAL.
func progressing(seen []pooling.Observation, now time.Time) (p pooling.Progress) {
	before := slices.Clone(seen)
	for i := range before {
		before[i].LSN--
	}
	p.Add(before, now)
	p.Add(seen, now)
	return p
}

func TestReadersAreRoutedToAUsableServer(t *testing.T) {
	r := pooling.Readers{Standbys: []string{"b", "c", "a"}, MaxLag: 16 * pg.MB}
	const before = "a primary 30, b standby 12, c standby 12"
	for _, c := range []struct{ rule, current, seen, want string }{
		{"the first standby is preferred", "a", "a primary 30, b standby 30, c standby 30", "b"},
		{"readers leave a lost standby", "b", "a primary 30, b -, c standby 30", "c"},
		{"readers leave a standby whose lag exceeds max_lag", "b", "a primary 30, b standby 13, c standby 30", "c"},
		{"readers stay while the lag is within max_lag", "b", "a primary 30, b standby 14, c standby 30", "b"},
		{"readers do not return while the lag exceeds half of max_lag", "c", "a primary 30, b standby 21, c standby 30", "c"},
		{"readers return at half of max_lag", "c", "a primary 30, b standby 22, c standby 30", "b"},
		{"readers use the primary if no standby is usable", "b", "a primary 30, b -, c standby 1", "a"},
		{"readers leave a promoted standby", "b", "a -, b primary 30, c standby 30", "c"},
		{"readers stay on a promoted standby if there is no other server", "b", "a -, b primary 30, c -", "b"},
		{"readers stay while there is no primary", "c", "a -, b standby 30, c standby 30", "c"},
		{"readers leave a lost primary", "a", "a -, b -, c standby 29", "c"},
		{"readers do not leave a lost primary for a standby that is far behind", "a", "a -, b standby 13, c -", "a"},
		{"readers leave a standby that is far behind the lost primary", "b", "a -, b standby 13, c standby 30", "c"},
		{"readers leave a standby that is far behind another one", "b", "a -, b standby 30, c standby 47", "c"},
		{"readers stay on their server while no server responds", "b", "a -, b -, c -", "b"},
	} {
		now := time.Now()
		seen := parsePositions(t, c.seen)
		p := progressing(parsePositions(t, before), now)
		p.Add(seen, now)
		if got := r.Server(seen, p, pooling.Server{Node: c.current}).Node; got != c.want {
			t.Errorf("%s: got %s, want %s", c.rule, got, c.want)
		}
	}
}

func TestClientsLeaveAStandbyThatReplaysNothing(t *testing.T) {
	r := pooling.Readers{Standbys: []string{"b"}, MaxLag: 16 * pg.MB}
	var p pooling.Progress
	at, began := pooling.Server{Node: "a"}, time.Now()
	for _, step := range []struct {
		rule    string
		seconds int
		seen    string
		want    string
	}{
		{"it lacks WAL, and no replay progress was observed", 0, "a primary 30, b standby 20", "a"},
		{"it replays WAL", 1, "a primary 30, b standby 29", "b"},
		{"it has caught up", 2, "a primary 30, b standby 30", "b"},
		{"nothing is written for an hour", 3600, "a primary 30, b standby 30", "b"},
		{"its replication has just stopped", 3601, "a primary 31, b standby 30", "b"},
		{"it has been stalled for a minute", 3660, "a primary 31, b standby 30", "a"},
		{"it is restarted", 3670, "a primary 31, b -", "a"},
		{"it replays WAL that it had replayed before", 3671, "a primary 31, b standby 29", "a"},
		{"it reaches its previous position", 3672, "a primary 31, b standby 30", "a"},
		{"the primary is lost", 3673, "a -, b standby 30", "a"},
		{"the primary has been lost for a long time", 9000, "a -, b standby 30", "a"},
		{"the primary is back", 9001, "a primary 31, b standby 30", "a"},
		{"it replicates again", 9002, "a primary 32, b standby 31", "b"},
		{"the primary is lost with WAL that it has not sent", 9003, "a -, b standby 31", "b"},
		{"the primary is still lost much later", 9999, "a -, b standby 31", "b"},
	} {
		now, seen := began.Add(time.Duration(step.seconds)*time.Second), parsePositions(t, step.seen)
		p.Add(seen, now)
		if at = r.Server(seen, p, at); at.Node != step.want {
			t.Fatalf("%s: clients read from %s", step.rule, at.Node)
		}
	}
}

// WAL written since the primary's previous probe does not count as lag, because the standby was probed in between.
func TestABusyPrimaryDoesNotMakeStandbysLag(t *testing.T) {
	seen := parsePositions(t, "a primary 30, b standby 30")
	seen[0].LSN += pg.LSN(pg.GB)
	p := progressing(seen, time.Now())
	r := pooling.Readers{Standbys: []string{"b"}, MaxLag: pg.MB}
	if got := r.Server(seen, p, pooling.Server{Node: "b"}).Node; got != "b" {
		t.Errorf("clients read from %s", got)
	}
}

func TestReadersPreferNearbyStandbys(t *testing.T) {
	c := spec.NewCluster("demo")
	pooler := spec.NewPooler()
	c.Pooler = &pooler
	for i, zone := range []string{"north", "south", "north", "south", "north", "south"} {
		n := spec.NewNode(string(rune('a'+i)), i+1)
		n.Zone = zone
		c.Nodes = append(c.Nodes, n)
	}
	c.Nodes[4].Tags = map[string]string{"noloadbalance": "true"}
	c.Nodes[5].Witness = true
	c.Postgres.Parameters = map[string]string{"recovery_min_apply_delay": "1h"}
	for i := range c.Nodes {
		c.Nodes[i].Parameters = map[string]string{"Recovery_min_apply_delay": "0ms"}
	}
	delayed := spec.NewNode("g", 7)
	delayed.Zone = "north"
	c.Nodes = append(c.Nodes, delayed)
	for node, want := range map[string]string{"a": "a c b d", "b": "b d c a", "c": "c a d b", "e": "a c b d"} {
		if got := strings.Join(pooling.NewReaders(c, node).Standbys, " "); got != want {
			t.Errorf("readers of node %s go to %s, want %s", node, got, want)
		}
	}
}
