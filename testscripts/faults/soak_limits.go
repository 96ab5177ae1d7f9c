package faults

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/reconcile/state"
)

// slowDownDisks limits the disk of the primary, of one standby, of all standbys, or of all data nodes.
func (s *soak) slowDownDisks(string, uint64) {
	const slowRequestsPerSecond = 20
	s.compareHealth(func() string {
		primary := s.Primary()
		standbys := slices.DeleteFunc(s.dataNodes(), func(node string) bool { return node == primary })
		nodes := oneOf(s.round.step.number, []string{primary}, standbys[:1], standbys, s.dataNodes())
		s.SyncVolumes() // with a backlog of writes, the disks would stall instead
		for _, node := range nodes {
			throttle := s.HostOf(node).volume.throttle
			s.must(throttle.limit(slowRequestsPerSecond, bytesPerSecond))
			s.repairs = append(s.repairs, func() { s.must(throttle.reset()) })
		}
		return fmt.Sprintf("slow disks on %v, and the primary %s", nodes, primary)
	})
}

// speedUpDisks raises the limits of all volumes tenfold, until reset is called.
func (s *soak) speedUpDisks() (reset func()) {
	limitAll := func(factor int) {
		for _, host := range s.network.hosts {
			if host.volume != nil {
				s.must(host.volume.throttle.limit(factor*requestsPerSecond, factor*bytesPerSecond))
			}
		}
	}
	limitAll(10)
	return func() { limitAll(1) }
}

// exhaustMemory makes the allocations of a server's new processes fail, as on a host that does not overcommit memory.
func (s *soak) exhaustMemory(_ string, pick uint64) {
	s.compareHealth(func() string {
		node := s.limitedServer(pick)
		postmaster, err := procfs.NewProc(s.Postmaster(node))
		s.must(err)
		used, err := postmaster.NewStatus()
		s.must(err)
		spare := oneOf[uint64](s.round.step.number, 0, 512<<10, 4<<20)
		s.must(s.limitPostmaster(node, "--data", int(used.VmData+spare)))
		return fmt.Sprintf("%d spare bytes for each new process of node %s", spare, node)
	})
}

// exhaustProcesses keeps a server from starting new sessions.
func (s *soak) exhaustProcesses(_ string, pick uint64) {
	s.compareHealth(func() string {
		node := s.limitedServer(pick)
		s.must(s.limitProcesses(node))
		return "no new processes on node " + node
	})
}

// limitedServer returns the primary for most steps, and otherwise a standby.
func (s *soak) limitedServer(pick uint64) string {
	return s.find(oneOf(s.round.step.number/10, ofPrimary, ofPrimary, ofStandby), pick)
}

// agreeingPeriods is the number of consecutive periods in which ramctrl health must agree with the clients. They outlast
// the delay of any condition about clients.
const agreeingPeriods = 5

// compareHealth performs the check health while a fault lasts. inject returns the description of that fault.
func (s *soak) compareHealth(inject func() string) {
	s.settle()
	s.round.disturbed = true
	table := s.newTable("limited")
	config := s.Superuser()
	var last int64
	commitsOfNewClient := func() int64 {
		w := s.startWriterAfter(last, Pace{Every: 2 * time.Millisecond, Timeout: 3 * time.Second}, table, config, false)
		defer w.Stop()
		last += 1_000_000 // more than a period has
		return commitsIn(w, ratePeriod)
	}
	normal := commitsOfNewClient()
	fault := inject()
	s.logf("  %s", fault)

	deadline := time.Now().Add(checkRetryTimeout)
	for agreeing := 0; agreeing < agreeingPeriods; agreeing++ {
		err := s.checkVerdict(commitsOfNewClient(), normal)
		if err != nil && time.Now().After(deadline) {
			s.report("health", fmt.Errorf("with %s: %w", fault, err))
			break
		}
		if err != nil {
			agreeing = -1
		}
	}
	s.settle()
	s.query("DROP TABLE " + table)
}

// clientConditions are the errors which state that clients cannot commit at their normal speed.
var clientConditions = []state.ConditionCode{
	"no_primary", "failover_in_progress", "writes_blocked", "writes_rejected", "slow_disk", "overloaded",
}

// checkVerdict returns an error if ramctrl health contradicts the commits of a period. Between a tenth and half of the
// normal number, either verdict is right. A lack of redundancy may fail it although clients notice nothing.
func (s *soak) checkVerdict(commits, normal int64) error {
	verdict := s.Health()
	s.logf("  %d of %d commits: %s", commits, normal, strings.Join(strings.Fields(verdict.Stdout), " "))
	now, _ := s.Status()
	claims := now.Conditions.Select(clientConditions...).Errors()
	switch {
	case 10*commits < normal && verdict.Code == 0:
		return fmt.Errorf("a new client has only %d of %d commits, but ramctrl health succeeds", commits, normal)
	case 2*commits >= normal && len(claims) > 0:
		return fmt.Errorf("a new client has %d of %d commits, but ram reports %q", commits, normal, claims.Texts())
	}
	return nil
}

// runHealthyLoad runs pgbench for as many minutes as the step's number, at a steady rate with a peak at full speed in
// every tenth minute. Neither a peak nor the fall after it is a fault. The check health fails if there is an error, a
// warning or another primary meanwhile.
func (s *soak) runHealthyLoad(string, uint64) {
	if !s.layout.has("busy") {
		s.Pgbench("--initialize", "--quiet")
	}
	s.settle()
	s.await("the cluster is healthy", func() error { return s.run("health") })
	stop := s.StartPgbench("--client", "4", "--rate", "50")
	defer stop()
	const inserts = "SELECT pg_stat_get_tuples_inserted('pgbench_history'::regclass)"
	const server = "SELECT concat(inet_server_addr(), ', started at ', pg_postmaster_start_time())"
	primary := s.query(server)
	for minute := range s.round.step.number {
		before := s.query(inserts)
		endPeak := func() {}
		if minute%10 == 2 {
			endPeak = s.StartPgbench("--client", "8")
		}
		s.report("health", s.checkNoCondition(time.Minute))
		endPeak()
		after := s.query(inserts)
		s.logf("  minute %d: %s transactions so far", minute+1, after)
		if after == before {
			s.T().Fatal("pgbench commits nothing")
		}
		if now := s.query(server); now != primary {
			s.report("health", fmt.Errorf("under a healthy load, the primary has changed from %s to %s", primary, now))
			primary = now
		}
	}
}

// checkNoCondition returns an error if the status has an error or a warning during the next period.
func (s *soak) checkNoCondition(period time.Duration) error {
	var problems []string
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(2 * time.Second) {
		now, responds := s.Status()
		if !responds {
			problems = append(problems, "no node returns the status")
		}
		for _, c := range now.Conditions {
			onMachineDisk := c.Code == "disk_space" && c.Subject == string(state.UseBackups)
			if c.Severity != state.Info && !onMachineDisk {
				problems = append(problems, c.String())
			}
		}
	}
	return summarizeErrors("conditions under a healthy load", problems)
}
