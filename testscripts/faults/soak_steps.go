package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// soakStep is something that an application, an operator or a failure does to a cluster. Adding a step or changing a
// weight changes the meaning of seeds, but not that of the text of a round.
type soakStep struct {
	name string
	// weight is the frequency of the step, relative to the others in its list.
	weight int
	// needs is the shape or the option that a layout must have for the step. It is empty if any layout will do.
	needs string
	// run performs the step. node and pick follow from its choices.
	run func(s *soak, node string, pick uint64)
}

var switchoverStep = soakStep{"switchover", 6, "", (*soak).switchOver}

var operatorSteps = []soakStep{
	switchoverStep,
	switchToSuspectStep,
	{"failover", 1, "", (*soak).failOver},
	{"restart", 3, "", (*soak).restart},
	{"reinit", 2, "", (*soak).reinit},
	{"resize", 2, "", (*soak).resize},
	{"parameters", 2, "", (*soak).changeParameters},
	{"settings", 2, "pooler", (*soak).changeSettings},
	{"resources", 1, "", (*soak).changeResources},
	{"wal-dir", 2, "", (*soak).changeWALDir},
	{"access", 2, "", (*soak).changeAccess},
	{"backup", 5, "", (*soak).backUp},
	{"backup-burst", 1, "", (*soak).backUpRepeatedly},
	{"verify", 3, "", func(s *soak, _ string, _ uint64) { s.operate("backup", "verify") }},
	{"backup-while-verifying", 2, "", (*soak).backUpWhileVerifying},
	{"prune", 1, "", (*soak).prune},
	{"restore", 6, "", (*soak).restore},
	{"rebuild", 1, "", (*soak).rebuild},
	{"restart-ramd", 1, "", (*soak).restartRamd},
	{"upgrade-ramd", 1, "", (*soak).upgradeRamd},
	{"minor-upgrade", 1, "", (*soak).upgradeMinor},
	{"major-upgrade", 1, "", (*soak).upgradeMajor},
	{"swap-sites", 4, "sites", (*soak).swapSites},
	{"takeover", 4, "sites", (*soak).takeOver},
}

// faultSteps are the faults that need a soak, and a step for each kind of fault.
var faultSteps = slices.Concat([]soakStep{
	{"loss", 24, "", (*soak).inflictLoss},
	primaryLostStep,
	lagAndLossStep,
	{"storm", 24, "", (*soak).storm},
	{"lasting", 24, "", (*soak).lastingFault},
	{"power-cut", 24, "busy", (*soak).powerCut},
	{"slow-disk", 12, "volumes", (*soak).slowDownDisks},
	{"process-limit", 4, "", (*soak).exhaustProcesses},
	{"memory-limit", 4, "", (*soak).exhaustMemory},
	{"long-outage", 8, "", (*soak).longOutage},
	{"firewall", 6, "", (*soak).blockPort},
	{"repository-damage", 6, "", (*soak).damageRepository},
	{"repository-absent", 4, "", (*soak).removeRepository},
}, accidentSteps, stepsOfKinds())

// allSteps returns the steps of all lists.
func allSteps() []soakStep {
	return slices.Concat(applicationSteps, operatorSteps, faultSteps, timingSteps)
}

func (step soakStep) isFault() bool {
	return slices.ContainsFunc(faultSteps, func(fault soakStep) bool { return fault.name == step.name })
}

// stepsOfKinds returns a step for each kind of fault.
func stepsOfKinds() (steps []soakStep) {
	for _, k := range kinds {
		name := regexp.MustCompile(`\W+`).ReplaceAllString(strings.ToLower(k.name), "-")
		steps = append(steps, soakStep{name, 1, "", func(s *soak, node string, pick uint64) {
			s.round.disturbed = true
			k.inject(s.Cluster, node, pick)
			time.Sleep(s.round.step.choices().delay)
		}})
	}
	return steps
}

// switchOver names the next primary in two of three cases. ram itself would choose among equal standbys by their order,
// and so never some of them.
func (s *soak) switchOver(_ string, pick uint64) {
	args := []string{"switchover", "--auto-approve"}
	if successors := s.successors(); len(successors) > 0 && pick%3 != 0 {
		args = append(args, "--to", oneOf(pick>>8, successors...))
	}
	s.operate(args...)
}

// successors returns the standbys in the primary's site that the spec allows to be promoted.
func (s *soak) successors() []string {
	primary := s.find(ofPrimary, 0)
	isInWest := func(node string) bool { return strings.Contains(s.base.Node[node], inWest) }
	return slices.DeleteFunc(s.dataNodes(), func(node string) bool {
		isNeverPromoted := node == "r" || node == "s" // see layoutOptions
		isLeaving := slices.Contains(s.removed, node)
		return node == primary || isNeverPromoted || isLeaving || isInWest(node) != isInWest(primary)
	})
}

func (s *soak) failOver(string, uint64) {
	s.round.disturbed = true // ram may reject it while the primary works
	s.operate("failover", "--auto-approve")
}

func (s *soak) restart(_ string, pick uint64) {
	nodes := oneOf(pick, nil, []string{s.find(ofStandby, pick>>8)})
	s.operate(append([]string{"restart", "--auto-approve"}, nodes...)...)
}

func (s *soak) reinit(_ string, pick uint64) {
	flags := oneOf(pick, nil, []string{"--from", "backup"})
	standby := s.find(ofStandby, pick>>8)
	delete(s.round.planned, standby)
	s.operate(append([]string{"reinit", standby, "--auto-approve"}, flags...)...)
}

// resize adds the node that is not a member, or else removes node b or x, unless it is the primary.
func (s *soak) resize(_ string, pick uint64) {
	if len(s.removed) > 0 {
		return
	}
	if absent := cluster.Except(s.hosts, s.names...); len(absent) > 0 {
		s.names = s.hosts
		s.publishSpec()
		s.Start(absent...)
		s.changeSpec()
		return
	}
	s.removed = []string{oneOf(pick, cluster.Except([]string{"b", "x"}, s.find(ofPrimary, pick))...)}
	s.changeSpec()
	s.round.pending = append(s.round.pending, func() {
		s.AwaitConverged()
		s.wipe(s.removed...)
		s.names, s.removed = s.Others(s.removed...), nil
	})
}

// changeParameters changes a parameter that needs a reload, and sometimes one that needs a restart.
func (s *soak) changeParameters(_ string, pick uint64) {
	s.base.Parameters = fmt.Sprintf("work_mem = \"%dMB\"\nmax_connections = %d\n", 4+pick%8, 100+pick>>8%3)
	s.changeSpec()
}

// changeResources sets the resources block, and checks a parameter that is derived from it. The first such step also
// raises max_worker_processes, which restarts the servers.
func (s *soak) changeResources(_ string, pick uint64) {
	gigabytes := oneOf(pick, 2, 4)
	s.resources = fmt.Sprintf("resources {\nmemory = \"%dGB\"\ncpus = %d\n}\n", gigabytes, oneOf(pick>>8, 1, 2))
	s.changeSpec()
	if s.round.disturbed {
		return // the rollout may be incomplete
	}
	want := fmt.Sprint(gigabytes << 30 * 3 / 4)
	if got := s.query("SELECT pg_size_bytes(current_setting('effective_cache_size'))"); got != want {
		s.report("commands", fmt.Errorf("effective_cache_size is %s bytes instead of %s", got, want))
	}
}

func (s *soak) backUp(_ string, pick uint64) {
	flags := oneOf(pick, nil, nil, []string{"--full"}, []string{"--from", "primary"})
	if s.operate(append([]string{"backup", "create"}, flags...)...) && pick>>8%2 == 0 {
		s.operate("backup", "verify")
	}
}

// backUpRepeatedly takes more backups than retention keeps, as a pipeline does that takes one before each deployment.
// The schedule has not fired meanwhile, so the earliest moment must remain restorable.
func (s *soak) backUpRepeatedly(string, uint64) {
	before := s.storedBackups()
	for range soakKeepLast + 1 {
		if !s.operate("backup", "create") {
			return
		}
	}
	if s.round.disturbed || len(before) == 0 {
		return // a fault may have made a backup unusable, and it then expires
	}
	s.settle() // retention has finished
	if stored := s.storedBackups(); !slices.Contains(stored, before[0]) {
		s.report("restore", fmt.Errorf("backups on request have displaced the oldest one, %s; %v remain", before[0], stored))
	}
	s.round.restoresEarliest = true
}

// backUpWhileVerifying starts a verification, and takes a backup without waiting for it. ram must not reject that backup,
// and both jobs must succeed unless the round is disturbed.
func (s *soak) backUpWhileVerifying(string, uint64) {
	began := time.Now()
	if !s.operate("backup", "verify", "--detach") || !s.operate("backup", "create") || s.round.disturbed {
		return
	}
	var verification state.Operation
	s.await("the verification has ended", func() error {
		started := s.operationsAfter(state.OperationKind(state.JobVerify), began)
		if len(started) == 0 {
			return errors.New("it is not listed")
		}
		if verification = started[0]; verification.InProgress() {
			return errors.New(verification.Summary)
		}
		return nil
	})
	for _, backup := range s.operationsAfter(state.OperationKind(state.JobBackup), began) {
		s.logf("  the backup began before the verification ended: %t", backup.Started.Before(verification.Finished))
	}
	if verification.Outcome != state.OutcomeDone {
		s.report("commands", fmt.Errorf("%s, beside a backup: %s: %s", verification.Summary, verification.Outcome,
			verification.Message))
	}
}

// prune deletes a backup. ram may reject that, for example if the backup is needed to reverse a restore.
func (s *soak) prune(_ string, pick uint64) {
	if stored := s.storedBackups(); len(stored) > 1 {
		s.ctlFor(20*time.Second, "backup", "delete", oneOf(pick, stored...), "--auto-approve")
	}
}

// restore returns the cluster to an earlier moment, on any branch. The writer stops for the rest of the round, because
// its writes would be discarded only if the restore succeeds.
func (s *soak) restore(_ string, pick uint64) {
	m, ok := s.pickMoment(pick >> 8)
	if !ok || s.round.forked || m.version != s.layout.version { // see "After a major upgrade" in reference/backups.md
		return
	}
	s.stopWriting()
	s.round.forked, s.round.discarded = true, true
	began := time.Now()
	flags := oneOf(pick, nil, nil, nil, []string{"--stop-writes"})
	s.operate(append([]string{"backup", "restore", "--to-time", m.target(), "--auto-approve"}, flags...)...)
	finish := func() {
		var ops []state.Operation
		s.await("the restore has ended", func() error {
			if ops = s.operationsAfter(restore.Name, began); len(ops) == 0 || ops[0].Outcome != "" {
				return nil
			}
			return errors.New(ops[0].Summary)
		})
		if len(ops) > 0 && ops[0].Outcome == state.OutcomeDone {
			s.history.returnTo(m)
		}
	}
	s.round.pending = append(s.round.pending, finish)
}

// rebuild destroys all hosts after the WAL is archived, and creates the cluster again from the spec and the repository.
func (s *soak) rebuild(string, uint64) {
	s.settle()
	s.stopWriting()
	s.awaitArchived()
	s.round.forked, s.round.discarded, s.round.disturbed, s.round.lastEvent = true, true, true, 0
	s.stopConsumer()
	s.wipe(s.names...)
	s.existing = ""
	s.form()
	s.await("the repository is claimed", s.claim)
	if s.consumer != nil { // a new cluster has no record of the slot
		s.resetConsumer()
	}
}

// claim claims the repository. If the Raft leader changes between the claim and the end of the isolation, ramctrl says
// so, and the operator follows its advice.
func (s *soak) claim() error {
	args := []string{"backup", "claim", "--auto-approve"}
	r := s.Ctl(args...)
	if r.Code != 0 || !strings.Contains(r.Stdout, "still isolated") {
		return commandError(args, r)
	}
	s.T().Log(r.Stdout)
	return s.run(append(args, "--end-isolation")...)
}

// awaitArchived waits until the repository has the WAL that the primary has written so far.
func (s *soak) awaitArchived() {
	segment := s.query("SELECT pg_logical_emit_message(true, 'soak', ''); SELECT pg_walfile_name(pg_switch_wal())")
	s.await("the WAL is archived", func() error { return s.checkArchived(segment) })
}

// restartRamd restarts ramd on one node after another, as an upgrade of ram does.
func (s *soak) restartRamd(string, uint64) {
	if s.round.disturbed {
		s.settle()
	}
	for _, node := range s.Others(s.removed...) {
		s.Stop(node)
		s.Start(node)
		s.AwaitConverged()
	}
	s.round.disturbed = true // a node that is down is reported
}

// upgradeRamd installs s.nextRamd host by host, despite any faults. In one variant the cluster version can then rise. In
// the other, one host is omitted and another returns to the older ramd, so that the versions are mixed until the repair.
// If there is no version to install, ramd is only restarted.
func (s *soak) upgradeRamd(node string, pick uint64) {
	if s.nextRamd == "" || s.upgradedRamd {
		s.restartRamd(node, pick)
		return
	}
	s.round.disturbed, s.upgradedRamd = true, true
	if pick%2 == 0 {
		s.installRamd(s.nextRamd, s.hosts...)
		return
	}
	omitted := oneOf(pick>>8, s.Others("b", "x")...) // resize does not remove it
	returned := oneOf(pick>>16, s.Others(omitted)...)
	s.installRamd(s.nextRamd, cluster.Except(s.hosts, omitted)...)
	s.installRamd("", returned)
	s.round.pending = append(s.round.pending, func() {
		s.installRamd(s.nextRamd, returned)
		s.AwaitReported("all nodes report", func(status.Status) error { return nil })
		s.report("version", s.awaitVersion(state.RecordFormat))
		s.installRamd(s.nextRamd, omitted)
	})
}

// installRamd installs a program as in Install, on one host after another, and restarts a ramd that is running. It kills
// that process, which may be frozen.
func (s *soak) installRamd(program string, hosts ...string) {
	for _, node := range hosts {
		s.Install(node, program)
		if s.runs(node) {
			s.Kill9(node)
			s.Start(node)
			time.Sleep(s.round.step.choices().delay / 2)
		}
	}
}

// upgradeMinor replaces the server's program as a package manager does, and restarts the servers. The release stays the
// same, because only one of each major version is available.
func (s *soak) upgradeMinor(string, uint64) {
	postgres := filepath.Join(s.installed().BinDir, "postgres")
	text, err := os.ReadFile(postgres)
	s.must(err)
	pgtest.Replace(s.T(), postgres, text)
	// A server that runs the replaced program is identified by the link /proc/PID/exe.
	upgraded := func(node string) error {
		program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", s.Postmaster(node)))
		if strings.HasSuffix(program, " (deleted)") {
			return errors.New("the server runs the replaced program")
		}
		return err
	}
	if !s.round.disturbed {
		s.Await("the status shows the installed programs", func(now status.Status) error {
			return s.onDataNodes(func(node string) error {
				if slices.Contains(s.removed, node) {
					return nil
				}
				if b := cluster.NodeStatus(now, node).Binaries; upgraded(node) != nil && (b == nil || len(b.Replaced) == 0) {
					return errors.New("no program is reported as replaced")
				}
				return nil
			})
		})
	}
	if s.operate("upgrade", "--minor", "--auto-approve") && !s.round.disturbed && len(s.removed) == 0 {
		s.report("commands", s.onDataNodes(upgraded))
	}
}

// upgradeMajor upgrades PostgreSQL, after the preparations that examples/guides/reference/upgrades.md requires. It
// applies only to the versions of .ci/install/postgres.sh, which are installed side by side.
func (s *soak) upgradeMajor(_ string, pick uint64) {
	next := s.layout
	next.version = max(oneOf(pick, 17, 18), next.version+1)
	if s.layout.version < 15 || next.version > 18 {
		return
	}
	s.settle()
	if s.consumer != nil && s.awaitSlotWithinLimit() { // ram rejects an upgrade while a slot is lost
		s.logf("  the consumer's slot has exceeded its limit")
		s.report("health", s.awaitUnhealthy(consumerSlot, errors.New("the consumer's slot is lost")))
		s.resetConsumer()
		s.startWriting()
	}
	if s.layout.version < 17 {
		s.dropSubscriptions("%")
	}
	s.layout, next = next, s.layout
	s.publishSpec()
	if err := s.run(s.approvedCommand()...); err != nil {
		s.report("commands", err)
		s.layout, s.round.disturbed = next, true
		s.changeSpec()
		return
	}
	s.round.forked, s.history.backups = true, nil // the earlier backups do not lead to later moments
	s.settle()
	s.stopWriting()
}

// sites returns the members of the active and of the passive site, and the name of the latter.
func (s *soak) sites() (active, passive []string, passiveName string) {
	east, west := s.Others(s.site(inWest)...), s.Others(s.site(inEast)...)
	if slices.Contains(west, s.find(ofPrimary, 0)) {
		return west, east, "east"
	}
	return east, west, "west"
}

func (s *soak) swapSites(string, uint64) {
	_, _, name := s.sites()
	s.operate("switchover", "--site", name, "--auto-approve")
}

// takeOver loses the link between the sites and then the active site, and takes over in the other. It accepts the loss
// of the writes that neither that site nor the repository has.
func (s *soak) takeOver(_ string, pick uint64) {
	s.settle()
	s.startWriting()
	active, passive, name := s.sites()
	safe := time.Now()
	position := s.query("SELECT pg_current_wal_flush_lsn()")
	for _, node := range cluster.Except(passive, s.base.Witnesses...) {
		s.Until("node "+node+" has the WAL", func() bool {
			replayed, _ := s.tryQuery(node, "SELECT pg_last_wal_replay_lsn() >= '"+position+"'")
			return replayed == "t"
		})
	}
	s.round.forked, s.round.discarded, s.round.disturbed = true, true, true
	s.Net.Split(active, passive)
	s.AwaitAcknowledged(s.writer, 10)
	if pick%2 == 0 {
		safe = time.Now()
		s.awaitArchived()
	}
	s.KillTree(active...)
	s.stopWriting()
	s.history.acceptLoss(safe)
	args := []string{"takeover", "--site", name, "--old-site-stopped", "--auto-approve"}
	s.await("the site takes over", func() error { return commandError(args, s.CtlAt(passive, args...)) })
}

// longOutage stops a host for as long as the cluster needs to write more WAL than the option limits retains.
func (s *soak) longOutage(_ string, pick uint64) {
	s.round.disturbed = true
	s.KillHost(oneOf(pick, s.Others(s.find(ofPrimary, pick))...))
	s.switchWAL(80)
	time.Sleep(s.round.step.choices().delay)
}

// blockPort drops new connections to PostgreSQL, Raft or the API on one host.
func (s *soak) blockPort(_ string, pick uint64) {
	s.round.disturbed = true
	s.Net.BlockPort(oneOf(pick>>16, s.names...), oneOf[uint16](pick>>24, PostgresPort, RaftPort, APIPort))
	time.Sleep(s.round.step.choices().delay)
}

// removeRepository makes the repository disappear until the repair, like a file system that is not mounted.
func (s *soak) removeRepository(string, uint64) {
	s.round.disturbed = true
	if os.Rename(s.repository, s.repository+".absent") == nil {
		s.repairs = append(s.repairs, func() { s.must(os.Rename(s.repository+".absent", s.repository)) })
	}
	s.switchWAL(1)
	time.Sleep(s.round.step.choices().delay)
}
