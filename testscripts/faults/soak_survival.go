package faults

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// loss is an inflicted row of the survival table.
type loss struct {
	survival.Row
	// primary is the primary before the loss, and remaining are the data nodes that were not lost.
	primary   string
	remaining []string
	// exact is set if no other fault or operation was in progress. Otherwise, the cluster may do better than the row
	// states, or replace its primary for another reason.
	exact bool
}

// anyRow is the bit of a pick that makes inflictLoss ignore its node.
const anyRow = 1 << 8

var primaryLostStep = soakStep{"primary-lost", 4, "", func(s *soak, _ string, pick uint64) {
	s.inflictLoss(s.find(ofPrimary, pick), pick&^anyRow)
}}

// inflictLoss cuts the power of the nodes in a random row of the survival table, and checks each column of the row
// while those nodes are down.
func (s *soak) inflictLoss(node string, pick uint64) {
	if s.round.disturbed {
		time.Sleep(15 * time.Second) // the time in which ram must notice the earlier faults
	}
	var now status.Status
	_ = retry(queryTimeout, func() error {
		if now, _ = s.Status(); len(now.Survival) == 0 {
			return errors.New("there is no table")
		}
		return nil
	})
	if len(now.Survival) == 0 || s.writer == nil {
		return
	}
	l := loss{Row: oneOf(pick, now.Survival...), primary: now.Primary, exact: !s.round.disturbed && len(s.removed) == 0}
	i := slices.IndexFunc(now.Survival, func(r survival.Row) bool { return r.Name == node })
	if i >= 0 && pick&anyRow == 0 {
		l.Row = now.Survival[i]
	}
	l.Nodes = slices.DeleteFunc(l.Nodes, func(n string) bool { return !slices.Contains(s.names, n) })
	l.remaining = cluster.Except(s.dataNodes(), l.Nodes...)
	s.logf("  losing %v: %+v", l.Nodes, l.Outcome)
	s.round.disturbed = true
	s.Net.Cut(l.Nodes...)
	s.KillTree(l.Nodes...)
	last := s.writer.last.Load()
	if err := errors.Join(s.checkCommits(l), s.checkFailover(l), s.checkDataLoss(l, last)); err != nil {
		s.report("survival", fmt.Errorf("after the loss of %v, for which the table had %+v: %w\n%s", l.Nodes, l.Outcome,
			err, s.Ctl("status")))
	}
	if l.exact && slices.Contains(s.selected, "health") {
		s.report("health", s.awaitUnhealthy("", fmt.Errorf("the nodes %v are lost", l.Nodes)))
	}
}

// checkCommits checks the column COMMITS.
func (s *soak) checkCommits(l loss) error {
	if l.Outcome.Commits == survival.CommitsStop {
		time.Sleep(Relaxed.Lease + time.Second) // no layout has a longer lease
		before := s.writer.Acknowledged()
		if time.Sleep(Relaxed.Detect); l.exact && s.writer.Acknowledged() > before {
			return errors.New("commits continue")
		}
		return nil
	}
	goal := s.writer.Acknowledged() + 3
	return retry(checkRetryTimeout, func() error {
		if s.writer.Acknowledged() < goal {
			return errors.New("commits stop")
		}
		if !l.exact || l.Outcome.Commits != survival.CommitsContinue {
			return nil
		}
		for _, primary := range s.writableNodes(l.remaining) {
			names, _ := s.tryQuery(primary, "SELECT string_agg(application_name, ' ') FROM pg_stat_replication "+
				"WHERE sync_state IN ('sync', 'quorum')")
			for _, node := range s.Others(l.Nodes...) {
				if slices.Contains(strings.Fields(names), pg.ApplicationName(node)) && !s.inSameZone(node, primary) {
					return nil
				}
			}
		}
		return errors.New("commits do not wait for a remaining standby outside the primary's zone")
	})
}

var zoneLine = regexp.MustCompile(`zone = .*`)

// inSameZone reports whether the spec has zones, and puts two nodes into the same one.
func (s *soak) inSameZone(a, b string) bool {
	zone := zoneLine.FindString(s.base.Node[a])
	return zone != "" && zone == zoneLine.FindString(s.base.Node[b])
}

// writableNodes returns those of the nodes whose servers respond, and are not in recovery.
func (s *soak) writableNodes(nodes []string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		recovering, _ := s.tryQuery(node, "SELECT pg_is_in_recovery()")
		return recovering != "f"
	})
}

// checkFailover checks the column FAILOVER, after checkCommits has waited for the outcome.
func (s *soak) checkFailover(l loss) error {
	if slices.Contains(l.Nodes, l.primary) == (l.Outcome.Failover == survival.TakeoverNotNeeded) {
		return fmt.Errorf("the primary was %s", l.primary)
	}
	if !l.exact {
		return nil
	}
	promoted := s.writableNodes(cluster.Except(l.remaining, l.primary))
	if automatic := l.Outcome.Failover == survival.TakeoverAutomatic; automatic != (len(promoted) == 1) {
		return fmt.Errorf("the nodes %v were promoted", promoted)
	}
	return nil
}

// checkDataLoss checks the column DATA LOSS. last is a write that was acknowledged before the loss, or zero.
func (s *soak) checkDataLoss(l loss, last int64) error {
	if l.Outcome.DataLoss == survival.LosesAll && l.exact && len(l.remaining) > 0 {
		return fmt.Errorf("the data nodes %v remain", l.remaining)
	}
	// Without a primary, only a witness may have the write. The check of the rows covers that after the repair.
	keepsCommits := l.Outcome.DataLoss == survival.LosesNothing || l.Outcome.DataLoss == survival.LosesSubscribed
	mayLackPrimary := !l.exact && l.Outcome.Commits == survival.CommitsStop
	if !keepsCommits || last == 0 || mayLackPrimary {
		return nil
	}
	return retry(checkRetryTimeout, func() error {
		for _, node := range l.remaining {
			if found, _ := s.tryQuery(node, fmt.Sprint("SELECT true FROM ledger WHERE number = ", last)); found == "t" {
				return nil
			}
		}
		return fmt.Errorf("no remaining node has the acknowledged write %d", last)
	})
}
