package wal

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// The model in this file has four records in a segment of 1 MB. A record is the second at which it was committed, which
// is unique, or zero for padding. The data of a server is therefore the list of its commits.
const (
	modelSegment = 1 << 20
	modelRecord  = modelSegment / 4
)

type modelServer struct {
	timeline pg.Timeline
	history  string // the text of its history file
	wal      []int
}

func (s modelServer) end() pg.LSN { return pg.LSN(len(s.wal) * modelRecord) }

func commits(wal []int) []int {
	return slices.DeleteFunc(slices.Clone(wal), func(r int) bool { return r == 0 })
}

// modelCluster records what a cluster archives, and which data it really had at each second.
type modelCluster struct {
	random    *rand.Rand
	now       int
	primary   modelServer
	last      pg.Timeline
	left      []modelServer // each timeline as the cluster left it
	truth     map[int]modelServer
	segments  map[string][]int
	histories map[pg.Timeline]string
	began     map[pg.Timeline]time.Time
	backups   []backup.Entry
	contents  map[string][]int // the WAL up to the end of each backup
	log       []string
}

func second(n int) time.Time { return time.Unix(int64(n), 0) }

func (c *modelCluster) add(s *modelServer, record int) {
	s.wal = append(slices.Clip(s.wal), record)
	if n := len(s.wal); n%4 == 0 {
		c.segments[pg.SegmentName(s.timeline, uint64(n/4-1), modelSegment)] = s.wal[n-4:]
	}
}

func (c *modelCluster) commit(s *modelServer) {
	c.now++
	c.add(s, c.now)
	c.truth[c.now] = c.primary
}

func (c *modelCluster) archiveAll(s *modelServer) {
	for c.add(s, 0); len(s.wal)%4 != 0; {
		c.add(s, 0)
	}
}

// branch returns a server on a new timeline after the first n records of parent, with the history file that PostgreSQL
// writes. n may be before the beginning of the parent's timeline.
func (c *modelCluster) branch(parent modelServer, timeline pg.Timeline, n int, reason string) modelServer {
	c.now++
	s := modelServer{timeline: timeline, wal: parent.wal[:n]}
	s.history = fmt.Sprintf("%s\n%d\t%s\t%s\n", parent.history, parent.timeline, s.end(), reason)
	c.histories[timeline], c.began[timeline] = s.history, second(c.now)
	c.log = append(c.log, fmt.Sprintf("%d: timeline %d %q", c.now, timeline, s.history))
	return s
}

func (c *modelCluster) replacePrimary(parent modelServer, n int, reason string) {
	c.last++
	c.left = append(c.left, c.primary)
	c.primary = c.branch(parent, c.last, n, reason)
	c.truth[c.now] = c.primary
	c.add(&c.primary, 0) // the end of recovery
}

func (c *modelCluster) backUp() {
	c.commit(&c.primary)
	e := backup.Entry{
		ID: fmt.Sprint(c.now), Timeline: c.primary.timeline, StartLSN: c.primary.end() - 1, StopLSN: c.primary.end(),
		Finished: second(c.now), SegmentSize: modelSegment,
	}
	c.backups, c.contents[e.ID] = append(c.backups, e), c.primary.wal
	c.log = append(c.log, fmt.Sprintf("%d: backup at %s", c.now, e.StopLSN))
}

// position returns a number of records of a server that includes the first backup.
func (c *modelCluster) position(s modelServer) int {
	first := len(c.contents[c.backups[0].ID])
	return first + c.random.IntN(len(s.wal)-first+1)
}

func (c *modelCluster) step() {
	switch c.random.IntN(12) {
	case 0:
		c.backUp()
	case 1: // a switchover, after which only the new timeline has the last segment
		c.replacePrimary(c.primary, len(c.primary.wal), pg.ReasonPromotion)
	case 2: // an interrupted promotion, which archives only its history file
		c.last++
		c.branch(c.primary, c.last, len(c.primary.wal), pg.ReasonPromotion)
		c.truth[c.now] = c.primary
		c.replacePrimary(c.primary, len(c.primary.wal), pg.ReasonPromotion)
	case 3: // a restore to any branch, which the old primary outlives while it is staged
		c.archiveAll(&c.primary)
		from := append(slices.Clone(c.left), c.primary)[c.random.IntN(len(c.left)+1)]
		c.replacePrimary(from, c.position(from), "before 2026-01-01")
	case 4: // a takeover that loses archived WAL, after which the old site continues, and fails over
		n := c.position(c.primary)
		old, spare := c.primary, c.last+1
		c.last += 2
		c.replacePrimary(old, n, pg.ReasonPromotion)
		c.commit(&old)
		if c.random.IntN(2) == 0 {
			old = c.branch(old, spare, len(old.wal), pg.ReasonPromotion)
			c.truth[c.now] = c.primary
			c.commit(&old)
		}
		c.archiveAll(&old)
	default:
		c.commit(&c.primary)
	}
}

func newModelCluster(seed uint64) *modelCluster {
	c := &modelCluster{
		random: rand.New(rand.NewPCG(seed, 0)), primary: modelServer{timeline: 1}, last: 1, truth: map[int]modelServer{},
		segments: map[string][]int{}, histories: map[pg.Timeline]string{}, began: map[pg.Timeline]time.Time{},
		contents: map[string][]int{},
	}
	c.archiveAll(&c.primary)
	c.backUp()
	for range 30 {
		c.step()
	}
	c.archiveAll(&c.primary)
	return c
}

func (c *modelCluster) objects() []backup.SegmentDirectory {
	return directoriesOf(slices.Collect(maps.Keys(c.segments)))
}

// leadsTo reports whether a backup's WAL is the beginning of a server's, including the timeline of its last record.
func (c *modelCluster) leadsTo(e backup.Entry, s modelServer) bool {
	own := c.contents[e.ID] // it ends with a commit, which is unique
	return len(own) <= len(s.wal) && slices.Equal(own, s.wal[:len(own)])
}

// recoverTo returns the data that a recovery of a backup along a history has at a second.
func (c *modelCluster) recoverTo(e backup.Entry, history pg.TimelineHistory, at int) []int {
	wal := slices.Clone(c.contents[e.ID])
	window := recoveryWindow(e, listing{c.objects(), history, e.SegmentSize})
	for number := window.first; number < window.end; number++ {
		wal = append(wal, c.segments[window.listing.file(number)][len(wal)%4:]...)
	}
	if later := slices.IndexFunc(wal, func(r int) bool { return r > at }); later >= 0 {
		wal = wal[:later]
	}
	return commits(wal)
}

// check compares the use of the tree with the true data, for every second and every backup.
func (c *modelCluster) check(backups []backup.Entry) error {
	known := parseHistories(c.histories)
	s := newSearch(known, backups)
	s.addSegments(c.objects())
	for _, e := range backups {
		current := ClusterHistory{history: known.of(known.latest())}.ReachableFrom(e.Timeline, e.StopLSN)
		if current != c.leadsTo(e, c.primary) {
			return fmt.Errorf("backup %s is in the current history: %t", e.ID, current)
		}
	}
	for _, at := range slices.Sorted(maps.Keys(c.truth)) {
		t, _ := s.currentAt(second(at), func(t pg.Timeline) (time.Time, error) { return c.began[t], nil })
		branch := ClusterHistory{history: known.of(s.follow(t, 0)), superseded: true}
		for _, e := range backups {
			if e.Finished.After(second(at)) {
				continue
			}
			usable := branch.ReachableFrom(e.Timeline, e.StopLSN)
			if usable != c.leadsTo(e, c.truth[at]) {
				return fmt.Errorf("backup %s leads to second %d on timeline %d: %t", e.ID, at, branch.Timeline(), usable)
			}
			got, want := c.recoverTo(e, branch.history, at), commits(c.truth[at].wal)
			if usable && !slices.Equal(got, want) {
				return fmt.Errorf("backup %s on timeline %d has %v at second %d, want %v", e.ID, branch.Timeline(), got, at, want)
			}
		}
	}
	return nil
}

func TestEveryMomentOfARandomTreeIsRecovered(t *testing.T) {
	seeds := uint64(100)
	if testenv.IsNightly() {
		seeds = 500
	}
	for seed := range seeds {
		c := newModelCluster(seed)
		if err := c.check(c.backups); err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, strings.Join(c.log, "\n"))
		}
		kept := slices.DeleteFunc(slices.Clone(c.backups), func(backup.Entry) bool { return c.random.IntN(2) == 0 })
		required, err := requiredBy(kept, parseHistories(c.histories))
		if err == nil {
			maps.DeleteFunc(c.segments, func(file string, _ []int) bool { return !required.Contains(file) })
			err = c.check(kept)
		}
		if err != nil {
			t.Fatalf("seed %d, after expiry: %v\n%s", seed, err, strings.Join(c.log, "\n"))
		}
	}
}

func TestTimelineAtUsesTheTimeOfTheArchivedHistoryFile(t *testing.T) {
	b := newTestArchiver(t, Primary)
	for timeline, text := range map[pg.Timeline]string{
		2: "1\t0/300000\tno recovery target specified\n",
		3: "1\t0/300000\tno recovery target specified\n\n2\t0/200000\tbefore 2026-01-01\n",
	} {
		name, began := timeline.HistoryFileName(), second(100*int(timeline))
		b.write(t, name, []byte(text))
		for range 2 { // a later copy of the file does not change the time
			if err := os.Chtimes(filepath.Join(b.dir, name), began, began); err != nil {
				t.Fatal(err)
			}
			if err := b.store(t.Context(), name, 1); err != nil {
				t.Fatal(err)
			}
			began = second(1000)
		}
	}
	r := openRepository(t, b.repo)
	storeIn(t, r, pg.SegmentName(2, 3, modelSegment), nil)
	for _, c := range []struct {
		rule      string
		at        Moment
		want      pg.Timeline
		abandoned bool
	}{
		{"a promotion continues its parent", Moment{Time: second(199)}, 2, true},
		{"a time before a restore", Moment{Time: second(299)}, 2, true},
		{"a time after a restore", Moment{Time: second(300)}, 3, false},
		{"a position before a promotion", Moment{Timeline: 1, LSN: 0x280000}, 2, true},
		{"a position that a promotion has abandoned", Moment{Timeline: 1, LSN: 0x380000}, 1, true},
	} {
		got, abandoned, err := TimelineAt(t.Context(), r, entries(t, "1:1-1"), c.at)
		if got != c.want || abandoned != c.abandoned || err != nil {
			t.Errorf("%s: timeline %d, abandoned %t, %v; want %d, %t", c.rule, got, abandoned, err, c.want, c.abandoned)
		}
	}
}
