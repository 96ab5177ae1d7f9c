package faults

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const (
	// ratePeriod is the time over which the step lasting counts commits.
	ratePeriod = 10 * time.Second
	// steadyPeriods is the number of consecutive periods in which the rate must be normal.
	steadyPeriods = 3
)

// lastingFault injects one network fault that the other nodes can do without, or a hanging repository, or both. It performs
// the check lasting before it repairs anything.
func (s *soak) lastingFault(_ string, pick uint64) {
	s.settle() // no earlier fault may add to it, and no restore may discard the rows of its clients
	s.round.disturbed = true
	lists := s.StartLists()
	config := s.applicationConfig()
	if !s.layout.has("endpoint") {
		config = s.Superuser() // ram cannot move a client away from the pooler of a faulty host
	}
	w := s.StartWriterAs(config, Pace{Every: 50 * time.Millisecond, Timeout: 3 * time.Second})
	s.AwaitAcknowledged(w, 1)
	normal := commitsIn(w, ratePeriod)

	fault := s.injectLasting(pick)
	s.logf("  %s", fault)
	rateErr := awaitSteadyCommits(w, normal)
	ledger := w.Stop()
	s.logf("  %s; %d changes of the primary", ledger, ledger.PrimaryChanges())
	var changesErr error
	if ledger.PrimaryChanges() > 1 {
		changesErr = fmt.Errorf("the primary has changed more than once: %s", strings.Join(ledger.Tenures(), "; "))
	}
	if err := errors.Join(rateErr, changesErr); err != nil {
		s.report("lasting", fmt.Errorf("with %s: %w", fault, err))
	}

	s.settle()
	s.report("lasting", ledger.Check(s.numbers(s.Primary(), ledger.Table)))
	s.query("DROP TABLE IF EXISTS " + ledger.Table)
	s.report("lists", s.checkLists(lists))
}

// commitsIn returns the number of writes that are acknowledged in the next period.
func commitsIn(w *Writer, period time.Duration) int64 {
	before := w.Acknowledged()
	time.Sleep(period)
	return w.Acknowledged() - before
}

// awaitSteadyCommits waits until steadyPeriods consecutive periods each have at least half of the normal commits. That
// is no performance target: a client that waits for retransmissions gets far fewer.
func awaitSteadyCommits(w *Writer, normal int64) error {
	deadline := time.Now().Add(checkRetryTimeout)
	var counts []int64
	for steady := 0; steady < steadyPeriods; {
		count := commitsIn(w, ratePeriod)
		counts = append(counts, count)
		switch {
		case count > 0 && 2*count >= normal:
			steady++
		case time.Now().After(deadline):
			return fmt.Errorf("there were %d commits in %s before the fault, and then %v", normal, ratePeriod, counts)
		default:
			steady = 0
		}
	}
	return nil
}

// injectLasting injects the faults that pick selects, and returns their description.
func (s *soak) injectLasting(pick uint64) string {
	node := s.dispensable(s.find(s.round.step.choices().role, pick))
	rules := oneOf(pick>>8, lastingDrops(node, oneOf(pick>>16, s.Others(node)...))...)
	var faults []string
	// A quarter of the steps have a hanging repository, and half of these have nothing else.
	variant := pick >> 24 % 8
	if variant < 2 {
		s.repairs = append(s.repairs, cluster.HangRepository(s.T(), s.repository))
		s.switchWAL(1)
		faults = append(faults, "a hanging repository")
	}
	if variant == 0 {
		rules = nil
		// A standby reads from the repository when it has lost its upstream.
		s.query("SELECT count(pg_terminate_backend(pid)) FROM pg_stat_replication")
	}
	for _, rule := range rules {
		s.Net.Drop(rule)
		faults = append(faults, rule.String())
	}
	return strings.Join(faults, " and ")
}

// lastingDrops lists the network faults of a node. peer is another node.
func lastingDrops(node, peer string) [][]Drop {
	postgres := []uint16{PostgresPort}
	return [][]Drop{
		{{Host: node, Ports: postgres}},
		{{Host: node, Ports: postgres, Direction: Outbound}},
		{{Host: node, Ports: postgres, Peer: peer}},
		{{Host: node, PeerPorts: postgres}},
		{{Host: node, Ports: []uint16{PostgresPort, PoolerPort}}, {Host: node, PeerPorts: postgres}},
		{{Host: node, Ports: []uint16{APIPort}}},
		{{Host: node, Ports: []uint16{RaftPort}}},
		{{Host: node, Ports: []uint16{APIPort, RaftPort}}},
		{{Host: node, Direction: Inbound}},
		{{Host: node, Direction: Outbound}},
		{{Host: node, Peer: peer}},
		{{Host: node, Percent: 20}},
		{{Host: node, Percent: 50}},
		{{Host: node, Percent: 30, Direction: Inbound}},
		{{Host: node, Percent: 30, Direction: Outbound}},
		{{Host: node, Percent: 20, Ports: postgres}},
	}
}

// dispensable returns node if the others have a primary and a standby without it, and otherwise a witness. Every layout has
// a majority of the voters without any one node.
func (s *soak) dispensable(node string) string {
	active := s.names
	if s.layout.shape == "sites" {
		active, _, _ = s.sites()
	}
	confirming := slices.DeleteFunc(cluster.Except(active, node), func(name string) bool {
		lines := s.base.Node[name]
		storesNoWAL := slices.Contains(s.base.Witnesses, name) && !strings.Contains(lines, "wal = true")
		return storesNoWAL || strings.Contains(lines, "delay") || strings.Contains(lines, "priority = 0")
	})
	if len(confirming) < 2 {
		return s.base.Witnesses[0]
	}
	return node
}
