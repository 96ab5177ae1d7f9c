package pgbouncer

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
	"github.com/ramhq/ram/spec"
)

var (
	standbyB = pooling.Server{Node: "b"}
	standbyC = pooling.Server{Node: "c"}
)

func newShares() *shares {
	s := &shares{config: pooling.Config{Pooler: spec.NewPooler()}}
	s.use([]pooling.Server{standbyB, standbyC})
	return s
}

// openLink returns a link that has logged in to any server but the unresponsive ones.
func openLink(s *shares, unresponsive ...pooling.Server) *link {
	l := &link{pool: pooling.Pool{Database: "shop", Role: "app"}}
	s.assign(l, unresponsive, func() {})
	s.recordKey(l, "key")
	return l
}

func TestRequestWaitsOnceForAnotherLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShares()
		delay := func(rounds int, links ...*link) time.Duration {
			began := time.Now()
			for range rounds {
				for _, l := range links {
					s.admit(l)
				}
			}
			return time.Since(began)
		}
		first := openLink(s)
		if got := delay(3, first); got != 0 {
			t.Errorf("the first requests wait for %s", got)
		}
		const growsAfter = growthWait / 5
		added := make(chan *link, 1)
		time.AfterFunc(growsAfter, func() { added <- openLink(s) })
		if got := delay(3, first); got != growsAfter {
			t.Errorf("the requests of the only link wait for %s, want %s", got, growsAfter)
		}
		second := <-added
		if got := delay(100, second); got != 0 {
			t.Errorf("requests wait for %s, although the servers have equally many links", got)
		}
		third := openLink(s, standbyB)
		if got := delay(1000, third); got != growthWait {
			t.Errorf("the requests of a pool that cannot grow wait for %s, want %s", got, growthWait)
		}
		if got := delay(1000, openLink(s, standbyB), openLink(s, standbyB), openLink(s, standbyB)); got != 0 {
			t.Errorf("the requests of a full pool wait for %s", got)
		}
	})
}

func TestLoginAvoidsServerThatRejectedTheLastOne(t *testing.T) {
	s := newShares()
	var got []string
	for range 6 {
		l := openLink(s)
		got = append(got, l.server.Node)
		if l.server == standbyB {
			s.recordRejection(l)
			s.remove(l)
		}
	}
	if diff := cmp.Diff([]string{"b", "c", "b", "c", "b", "c"}, got); diff != "" {
		t.Errorf("servers (-want +got):\n%s", diff)
	}
}

func TestAttemptsAtRemovedServerAreAbandoned(t *testing.T) {
	s := newShares()
	var abandoned []pooling.Server
	for range 2 {
		l := &link{}
		s.assign(l, nil, func() { abandoned = append(abandoned, l.server) })
	}
	s.use([]pooling.Server{standbyC})
	if !slices.Equal(abandoned, []pooling.Server{standbyB}) {
		t.Errorf("the attempts at %v are abandoned", abandoned)
	}
}

func TestUnevenPoolIsRebalancedWithBackoff(t *testing.T) {
	for name, tc := range map[string]struct {
		atB, atC int
		want     []int // the seconds at which it is due
	}{
		"one link":      {1, 0, nil},
		"one more":      {2, 1, nil},
		"60 to 40":      {12, 8, nil},
		"two thirds":    {4, 2, []int{4, 13, 30}},
		"all on a node": {0, 6, []int{4, 13, 30}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newShares()
				for range tc.atB {
					openLink(s, standbyC)
				}
				for range tc.atC {
					openLink(s, standbyB)
				}
				var got []int
				for second := range 60 {
					if slices.Contains(s.dueForRebalance(), "shop") {
						got = append(got, second)
					}
					time.Sleep(time.Second)
				}
				if diff := cmp.Diff(tc.want, got); diff != "" {
					t.Errorf("rebalances (-want +got):\n%s", diff)
				}
			})
		})
	}
}
