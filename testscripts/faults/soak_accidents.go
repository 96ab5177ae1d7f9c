package faults

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/soaksql"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// accidentSteps are the faults that give a node other data than the cluster's. Each begins with a settled cluster, and
// makes that node the suspect of the round.
var accidentSteps = []soakStep{
	{"manual-promotion", 8, "", (*soak).promoteByMistake},
	{"run-without-signal", 6, "", (*soak).runWithoutSignal},
	{"signal-put-back", 6, "", (*soak).runAndPutSignalBack},
	{"stopped-standby-changed", 4, "", (*soak).changeStoppedStandby},
	{"new-primary-cut-off", 8, "", (*soak).cutOffNewPrimary},
	{"commit-on-one-standby", 6, "", (*soak).commitOnOneStandby},
}

// The steps that make the cluster depend on the suspect.
var (
	lagAndLossStep      = soakStep{"lag-and-loss", 4, "", (*soak).lagAndLosePrimary}
	switchToSuspectStep = soakStep{"switch-to-suspect", 1, "", (*soak).switchToSuspect}
)

func (step soakStep) isAccident() bool {
	return slices.ContainsFunc(accidentSteps, func(accident soakStep) bool { return accident.name == step.name })
}

// aftermath returns the steps that follow a fault: after every accident and a fifth of the other faults, a repair and a
// second change of the primary. After a third of the accidents, that change precedes the repair.
func aftermath(random *rand.Rand, fault soakStep) []soakStep {
	if !fault.isAccident() && random.IntN(5) != 0 {
		return nil
	}
	if fault.isAccident() && random.IntN(3) == 0 {
		return []soakStep{oneOf(random.Uint64(), switchoverStep, primaryLostStep)}
	}
	return []soakStep{repairStep, oneOf(random.Uint64(), lagAndLossStep, lagAndLossStep, switchToSuspectStep, primaryLostStep)}
}

// beginAccident repairs the earlier faults, and returns the primary.
func (s *soak) beginAccident() (primary string) {
	s.settle()
	s.startWriting()
	s.round.disturbed = true
	return s.Primary()
}

// makeMistake calls mistake with a standby, which becomes the suspect. The stock clients do not write meanwhile, so that
// the step decides whether the standby has commits of its own.
func (s *soak) makeMistake(pick uint64, mistake func(standby string)) {
	standby := oneOf(pick, s.standbys(s.beginAccident())...)
	s.round.suspect, s.round.mistaken = standby, true
	s.logf("  the standby is %s", standby)
	manualLog := filepath.Join(s.Dir(standby), "manual", "manual.log")
	s.must(os.RemoveAll(manualLog))
	logged := len(s.serverLog(standby))
	s.round.stock.suspend(s.Timeout())
	defer s.round.stock.suspend(0)

	mistake(standby)
	// The next step must not take the standby for the primary.
	s.Until("node "+standby+" accepts no writes", func() bool { return len(s.writableNodes([]string{standby})) == 0 })
	manual, _ := os.ReadFile(manualLog) // missing unless the operator has started the server
	log := s.serverLog(standby)
	for _, match := range newTimeline.FindAllStringSubmatch(log[min(logged, len(log)):]+string(manual), -1) {
		timeline, _ := strconv.Atoi(match[1])
		s.round.ungranted = append(s.round.ungranted, pg.Timeline(timeline))
	}
	time.Sleep(s.round.step.choices().delay)
}

// newTimeline matches PostgreSQL's message about a promotion.
var newTimeline = regexp.MustCompile(`selected new timeline ID: (\d+)`)

// maybeWrite commits on a standby that runs as a primary, for a third of the picks.
func (s *soak) maybeWrite(standby string, pick uint64) {
	if pick%3 == 0 {
		_, err := s.tryQuery(standby, "DELETE FROM stock WHERE id % 7 = 0")
		s.logf("  writing on node %s: %v", standby, cmp.Or[any](err, "done"))
	}
}

// promoteByMistake calls pg_promote() on a standby, whose ramd is stopped meanwhile in half of the steps.
func (s *soak) promoteByMistake(_ string, pick uint64) {
	s.makeMistake(pick, func(standby string) {
		if pick>>8%2 == 0 {
			s.stopRamd(standby)
			defer s.Start(standby)
		}
		// A running ramd may stop the server before it responds.
		if _, err := s.tryQuery(standby, "SELECT pg_promote()"); err != nil {
			s.T().Logf("pg_promote() on node %s: %v", standby, err)
		}
		s.maybeWrite(standby, pick>>16)
	})
}

// runWithoutSignal runs a standby without standby.signal. The server then shuts down or crashes, and ramd stays down until
// the repair; or ramd returns while the server runs.
func (s *soak) runWithoutSignal(_ string, pick uint64) {
	s.makeMistake(pick, func(standby string) {
		s.startWithoutSignal(standby)
		s.maybeWrite(standby, pick>>16)
		if mode := oneOf(pick>>8, "fast", "fast", "immediate", ""); mode != "" {
			s.manually(standby, "stop", "-m", mode)
			return
		}
		s.Start(standby)
	})
}

// runAndPutSignalBack runs a standby without standby.signal, and then starts it as a standby again, which hides the
// mistake from its control file. In half of the steps, ramd stays down until the repair.
func (s *soak) runAndPutSignalBack(_ string, pick uint64) {
	s.makeMistake(pick, func(standby string) {
		s.startWithoutSignal(standby)
		s.maybeWrite(standby, pick>>16)
		s.manually(standby, "stop", "-m", oneOf(pick>>8, "fast", "fast", "immediate"))
		s.putSignalBack(standby)
		s.manually(standby, "start", "--no-wait") // it may never accept connections, or fail
		time.Sleep(time.Second)
		s.maybeLoseEvidence(standby, pick>>32)
		if pick>>24%2 == 0 {
			s.Start(standby)
		}
	})
}

// maybeLoseEvidence removes either or both of the files that show a manual start, for three quarters of the picks.
func (s *soak) maybeLoseEvidence(standby string, pick uint64) {
	files := []string{filepath.Join(s.DataDir(standby), "postmaster.opts"), filepath.Join(s.StateDir(standby), "wal-proof.json")}
	for i, file := range files {
		if pick>>i%2 == 1 {
			s.logf("  removing %s on node %s", filepath.Base(file), standby)
			s.must(os.RemoveAll(file))
		}
	}
}

// changeStoppedStandby writes WAL on a stopped standby: in single-user mode, with pg_resetwal, or by a recovery from the
// archive that ends with a promotion. The node has its standby.signal afterwards, and ramd stays down until the repair.
func (s *soak) changeStoppedStandby(_ string, pick uint64) {
	s.makeMistake(pick, func(standby string) {
		s.stopRamd(standby, "--postgres")
		s.must(os.Remove(s.standbySignal(standby)))
		defer s.putSignalBack(standby)
		dir := s.DataDir(standby)
		switch pick >> 8 % 3 {
		case 0:
			s.runAsPostgres(standby, s.program(standby, "postgres"), "--single", "-D", dir, pg.Database)
		case 1:
			s.runAsPostgres(standby, s.program(standby, "pg_resetwal"), "--force", dir)
		default:
			s.runAsPostgres(standby, "touch", filepath.Join(dir, "recovery.signal"))
			s.manually(standby, "start", "-o", "-c restore_command=false")
			s.Until("node "+standby+" is promoted", func() bool { return len(s.writableNodes([]string{standby})) == 1 })
			s.manually(standby, "stop")
		}
	})
}

// discardManualWrites re-clones a standby that has commits of its own; see "After a manual promotion" in
// examples/guides/reference/failures.md. Autovacuum can commit even if the step has not.
func (s *soak) discardManualWrites(now status.Status) {
	if !s.round.mistaken {
		return
	}
	for _, n := range now.Nodes {
		if n.ManualPromotion != nil && n.State == status.NodeStopped && n.Name != now.Primary {
			s.logf("  re-cloning node %s, which has %s", n.Name, n.ManualPromotion)
			s.ctlFor(20*time.Second, "reinit", n.Name, "--auto-approve")
		}
	}
}

// cutOffNewPrimary cuts a primary off from the other nodes just after a switchover, while the pages that it has replayed
// are still dirty. In half of the steps, it completes a checkpoint before it is deposed.
func (s *soak) cutOffNewPrimary(_ string, pick uint64) {
	s.beginAccident()
	s.query(soaksql.RefillStock())
	s.ctlFor(s.Timeout(), "switchover", "--auto-approve")
	primary := s.find(ofPrimary, pick)
	s.round.suspect = primary
	s.logf("  the new primary is %s", primary)
	s.Net.Cut(primary)
	time.Sleep(3*time.Second + s.round.step.choices().delay/2) // its stock client commits and reads
	if pick>>8%2 == 0 {
		_, _ = s.tryQuery(primary, "CHECKPOINT") // it may have been stopped
	}
	s.awaitSomeCommits()
}

// commitOnOneStandby commits a transaction that has spanned a checkpoint, while only one standby replicates. That one
// is read, and the primary's host is then lost. If the layout has a standby that is never promoted, it is chosen.
func (s *soak) commitOnOneStandby(_ string, pick uint64) {
	primary := s.beginAccident()
	standbys := s.standbys(primary)
	reader := oneOf(pick, standbys...)
	if others := cluster.Except(standbys, s.successors()...); len(others) > 0 {
		reader = oneOf(pick, others...)
	}
	s.round.suspect = reader
	s.logf("  the standby is %s", reader)
	// No client uses this table. A later change of a page, or a query on the next primary, would replace that page.
	s.query("DROP TABLE IF EXISTS work.batch; CREATE TABLE work.batch AS SELECT generate_series(1, 1000) AS n; " +
		"ALTER TABLE work.batch ADD PRIMARY KEY (n), SET (autovacuum_enabled = off)")
	conn := s.beginSpanningDelete(primary, "work.batch")
	defer closeNow(conn)
	s.must(retry(checkRetryTimeout, func() error { return s.awaitReplay(primary, standbys...) }))

	for _, node := range s.Others(primary, reader) {
		s.stopReplication(node, primary)
	}
	err := errors.Join(s.commitAndCancel(primary, conn, "COMMIT"), s.awaitReplay(primary, reader))
	if err != nil {
		s.T().Logf("the commit has not reached node %s, whose upstream may be another standby: %v", reader, err)
	}
	for _, sql := range []string{sequentialScan + "SELECT count(*) FROM work.batch", "CHECKPOINT"} {
		_, _ = s.tryQuery(reader, sql) // ram may end the session
	}
	s.Net.Cut(primary)
	s.KillHost(primary)
	s.awaitSomeCommits()
}

// lagAndLosePrimary lets the suspect, or else any standby, miss commits, and then cuts the power of the primary's host.
func (s *soak) lagAndLosePrimary(_ string, pick uint64) {
	s.round.disturbed = true
	primary := s.find(ofPrimary, pick)
	standby := s.round.suspect
	if !slices.Contains(s.standbys(primary), standby) {
		standby = s.find(ofStandby, pick)
	}
	s.logf("  node %s lags", standby)
	s.stopReplication(standby, primary)
	s.awaitSomeCommits()
	s.Net.Cut(primary)
	s.KillHost(primary)
	s.awaitSomeCommits()
}

// switchToSuspect makes the suspect the primary, if the spec allows that, and otherwise any standby.
func (s *soak) switchToSuspect(node string, pick uint64) {
	if !slices.Contains(s.successors(), s.round.suspect) {
		s.switchOver(node, pick)
		return
	}
	s.operate("switchover", "--auto-approve", "--to", s.round.suspect)
}

// awaitSomeCommits waits for ten commits of the writer, but no longer than two failovers take, because the faults of a
// round may stop all writes.
func (s *soak) awaitSomeCommits() {
	if s.writer == nil {
		return
	}
	goal, deadline := s.writer.Acknowledged()+10, time.Now().Add(2*Relaxed.Lease)
	for s.writer.Acknowledged() < goal && time.Now().Before(deadline) {
		time.Sleep(100 * time.Millisecond)
	}
}

// checkPromotion checks that every data node would have the primary's rows and sound indexes after a promotion.
func (s *soak) checkPromotion() error {
	defer s.speedUpDisks()() // see afterCheckpoints
	primary := s.Primary()
	return s.compareWithPrimary(primary, s.standbys(primary)...)
}

// checkTimelines checks that no data node has WAL outside the primary's history, and that the archive has nothing of a
// timeline that an operator's mistake has begun. The archive keeps the timelines that a restore has abandoned.
func (s *soak) checkTimelines() error {
	l, err := s.lineageOf(s.Primary())
	if err != nil {
		return err
	}
	var archived []string
	for name, file := range archivedWAL(s.repository) {
		if file.Kind == pg.TimelineHistoryFile && file.Timeline < l.Timeline {
			l.abandoned = append(l.abandoned, file.Timeline)
		}
		// After a fork, the cluster itself may have used and abandoned the same number.
		if !s.round.forked && slices.Contains(s.round.ungranted, file.Timeline) && !l.Contains(file.Timeline, 0) {
			archived = append(archived, name)
		}
	}
	if len(archived) > 0 {
		slices.Sort(archived)
		err = fmt.Errorf("the archive has %s, outside the history %+v", strings.Join(archived, ", "), l.TimelineHistory)
	}
	return errors.Join(err, s.checkNoStrayWAL(l, s.dataNodes()...))
}
