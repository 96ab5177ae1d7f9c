package faults

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// soakCheck is a property of a settled cluster. Its expected values come from the history, the spec and PostgreSQL.
type soakCheck struct {
	name string
	// unhealthy is set if ramctrl health must fail while the check does.
	unhealthy bool
	// run returns an error if the property does not hold. It is nil if steps perform the check.
	run func(s *soak) error
}

// soakChecks lists the checks in the order in which they run.
var soakChecks = []soakCheck{
	{"commands", false, nil},   // see operate
	{"survival", false, nil},   // see inflictLoss
	{"safety", false, nil},     // see storm
	{"lasting", false, nil},    // see lastingFault
	{"lists", false, nil},      // see storm and lastingFault
	{"load", false, nil},       // see startLoad
	{"lockouts", false, nil},   // see changeAccess
	{"settings", false, nil},   // see changeSettings
	{"restorable", false, nil}, // see damageRepository
	{"planned", false, (*soak).endPlanned},
	{"events", false, (*soak).checkEvents},
	{"outage", false, (*soak).checkOutage},
	{"clients", false, (*soak).checkClients},
	{"rows", false, (*soak).checkRows},
	{"promotion", false, (*soak).checkPromotion},
	{"timelines", false, (*soak).checkTimelines},
	{"consumer", false, (*soak).checkConsumer},
	{"subscription", false, (*soak).checkSubscription},
	{"restore", false, (*soak).checkRestore},
	{"archive", true, (*soak).checkArchive},
	{"destination", false, (*soak).checkDestination},
	{"wal", true, (*soak).checkWAL},
	{"slots", false, (*soak).checkSlots},
	{"processes", false, (*soak).checkProcesses},
	{"directories", false, (*soak).checkDirectories},
	{"counters", false, (*soak).checkCounters},
	{"cache", false, (*soak).checkCache},
	{"on-call", false, (*soak).checkOnCall},
	{"version", false, (*soak).checkVersion},
	{"logs", false, (*soak).checkLogs},
	{"health", false, (*soak).checkHealth},
	{"notifications", false, (*soak).checkNotifications},
}

// checkEvents checks that a round without faults has raised no error event, except for an expected loss of the slot.
// After a fault, checkNotifications checks that each error ends.
func (s *soak) checkEvents() error {
	if s.round.alarming && s.round.disturbed {
		return nil
	}
	var problems []string
	for _, e := range s.Since(s.round.lastEvent) {
		switch {
		case e.Severity != state.Failure:
		case e.Kind == state.EventSlot && s.mayLoseSlot():
		case s.isAbortedWork(e):
		default:
			problems = append(problems, fmt.Sprintf("%s %s: %s", timeOfDay(e.At), e.Message, e.Reason))
		}
	}
	return summarizeErrors("error events", problems)
}

// isAbortedWork reports whether an event may concern the job or the Git commit of an interrupted command, which a later
// step has overtaken. A switchover can abort a backup, for example; see examples/guides/reference/upgrades.md.
func (s *soak) isAbortedWork(e state.Event) bool {
	return s.round.disturbed && (e.Kind == state.EventJob || e.Kind == state.EventSource)
}

// maxOutage is five times the lease. It is no performance target: it detects a wait for a timeout.
const maxOutage = 45 * time.Second

// checkOutage checks that commits have not paused for maxOutage after the last step.
func (s *soak) checkOutage() error {
	o := s.round.ledger.LongestOutageSince(s.round.repaired)
	if o.Length() > maxOutage && o.To.Sub(s.round.repaired) > maxOutage {
		return fmt.Errorf("no commit was acknowledged from %s to %s, although the last step ended at %s", timeOfDay(o.From),
			timeOfDay(o.To), timeOfDay(s.round.repaired))
	}
	return nil
}

// checkRows checks that every data node has the acknowledged rows, and no rejected or discarded ones. Afterwards, the
// history requires the rows that are present, and does not report the same violations again.
func (s *soak) checkRows() error {
	present := s.numbers(s.Primary(), "ledger")
	err := s.history.check(present)
	for i := range s.history.writes {
		w := &s.history.writes[i]
		if _, found := slices.BinarySearch(present, w.Number); found && w.Outcome != Acknowledged {
			w.Outcome, w.Ended = Acknowledged, time.Now()
		} else if !found && w.Outcome == Acknowledged {
			w.Outcome = Maybe
		}
		w.Missing = 0
	}
	if err != nil {
		s.moments = s.moments[:len(s.moments)-1]
	}
	err = errors.Join(err, s.eventually("rows", func() error {
		return s.onDataNodes(func(node string) error {
			rows, err := cluster.Column[int64](s.Cluster.Cluster, node, "SELECT number FROM ledger ORDER BY 1")
			if err != nil {
				return err
			}
			return s.history.check(rows)
		})
	}))
	if s.walDamaged {
		s.markLogs() // the repair begins when replay reaches the damage, which may be after the cluster has settled
	}
	return err
}

// checkArchived returns an error unless the repository has a WAL file.
func (s *soak) checkArchived(segment string) error {
	for _, dir := range []string{"wal", "system-*/wal"} {
		if found, _ := filepath.Glob(filepath.Join(s.repository, dir, "*/*", segment+".zst*")); len(found) > 0 {
			return nil
		}
	}
	return fmt.Errorf("the repository lacks the WAL file %s", segment)
}

// checkArchive checks that the WAL of the round is archived, and that no node keeps a .ready file.
func (s *soak) checkArchive() error {
	return s.eventually("archive", func() error {
		return errors.Join(s.checkArchived(s.round.segment), s.onDataNodes(func(node string) error {
			ready, _ := filepath.Glob(filepath.Join(s.DataDir(node), "pg_wal/archive_status/*.ready"))
			if len(ready) > 0 {
				return fmt.Errorf("%d .ready files, beginning with %s", len(ready), filepath.Base(ready[0]))
			}
			return nil
		}))
	})
}

// horizon is a position in the WAL and among the transactions of the primary. The zero value precedes all others.
type horizon struct {
	segment string // the name of a WAL file, without its timeline
	xid     int
}

func (s *soak) currentHorizon() (h horizon) {
	_, err := fmt.Sscan(s.query("SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 9) || ' ' || "+
		"pg_snapshot_xmin(pg_current_snapshot())"), &h.segment, &h.xid)
	s.must(err)
	return h
}

// afterCheckpoints is like eventually, but runs a checkpoint on every node before it repeats the attempt.
func (s *soak) afterCheckpoints(check string, attempt func() error) error {
	return s.eventually(check, func() error {
		if attempt() == nil {
			return nil
		}
		// A throttle queues all writes of a checkpoint ahead of a commit. If they take longer than the lease, the disk
		// has stalled, and a check must not cause a fault.
		defer s.speedUpDisks()()
		s.query("BEGIN; SELECT pg_logical_emit_message(true, 'soak', ''); COMMIT; CHECKPOINT")
		for _, node := range s.dataNodes() {
			_, _ = s.tryQuery(node, "CHECKPOINT") // the attempt shows its effect
		}
		return attempt()
	})
}

var segmentName = regexp.MustCompile(`^[0-9A-F]{24}(\.partial)?$`)

// checkWAL checks that no node or witness keeps WAL from before the previous round's end.
func (s *soak) checkWAL() error {
	return s.afterCheckpoints("wal", func() error {
		var errs []error
		for _, node := range s.names {
			dirs := []string{s.DataDir(node) + "/pg_wal", s.StateDir(node) + "/wal", s.StateDir(node) + "/standby-wal"}
			for _, dir := range dirs {
				files, _ := os.ReadDir(dir) // a node has only some of them
				files = slices.DeleteFunc(files, func(f os.DirEntry) bool {
					return !segmentName.MatchString(f.Name()) || f.Name()[8:24] >= s.oldest.segment
				})
				if len(files) > 0 {
					errs = append(errs, fmt.Errorf("node %s keeps %d old files in %s, beginning with %s", node, len(files),
						filepath.Base(dir), files[0].Name()))
				}
			}
		}
		return errors.Join(errs...)
	})
}

// checkSlots checks that each slot belongs to a member or to the consumer, and that none holds back VACUUM.
func (s *soak) checkSlots() error {
	owned := []string{consumerSlot}
	for _, node := range s.names {
		owned = append(owned, pg.SlotName(node))
	}
	const query = `SELECT format('%s (xmin %s, catalog_xmin %s)', slot_name, xmin, catalog_xmin) FROM pg_replication_slots
		WHERE slot_name <> ALL ($1::text[]) OR least(xmin::text::bigint, catalog_xmin::text::bigint) < $2`
	return s.afterCheckpoints("slots", func() error {
		return s.onDataNodes(func(node string) error {
			slots, err := cluster.Column[string](s.Cluster.Cluster, node, query, owned, s.oldest.xid)
			if len(slots) > 0 {
				return fmt.Errorf("slots without an owner, or older than transaction %d: %q", s.oldest.xid, slots)
			}
			return err
		})
	})
}

// checkProcesses checks that no host has a second ramd or server, or more sessions than ramd and its peers need.
func (s *soak) checkProcesses() error {
	const perHost, perNode = 19, 3 // each node has sessions for replication, for failure detection and for its pooler
	limits := map[string]int{"ramd start": 1, "/postgres ": 1, "pgbouncer ": 2, "": perHost + perNode*len(s.names)}
	dependsOnVersion := func(p cluster.Process) bool {
		return strings.Contains(p.Command, ": io worker") || strings.Contains(p.Command, ": walsummarizer")
	}
	return s.eventually("processes", func() error {
		for _, node := range s.names {
			all := slices.DeleteFunc(s.Processes(node), dependsOnVersion)
			for text, limit := range limits {
				found := slices.DeleteFunc(slices.Clone(all),
					func(p cluster.Process) bool { return !strings.Contains(p.Command, text) })
				if len(found) > limit {
					return fmt.Errorf("node %s has too many processes: %v", node, found)
				}
			}
		}
		return nil
	})
}

// checkDirectories checks that the WAL is in wal_dir, and that nothing remains beside a data directory, its tablespace
// and its WAL once the operator has deleted the kept files.
func (s *soak) checkDirectories() error {
	return s.eventually("directories", func() error {
		return s.onDataNodes(func(node string) error {
			dirs := s.SiblingDirs(node)
			if spaces, _ := filepath.Glob(filepath.Join(s.Dir(node), string(DataDisk), "tablespaces/*/PG_*")); len(spaces) > 1 {
				dirs = append(dirs, spaces...)
			}
			otherWAL, err := s.checkWALDir(node)
			if err != nil {
				return err
			}
			if dirs = append(dirs, otherWAL...); len(dirs) > 0 {
				return errors.Join(fmt.Errorf("%q remain", dirs), s.run("nodes", "clean", node, "--auto-approve"))
			}
			return nil
		})
	})
}

// checkVersion checks that the cluster version is the one that the installed ramd supports.
func (s *soak) checkVersion() error {
	if s.upgradedRamd {
		return s.awaitVersion(state.RecordFormat + 1)
	}
	return s.awaitVersion(state.RecordFormat)
}

// awaitVersion returns an error unless the cluster reaches the given cluster version.
func (s *soak) awaitVersion(want int) error {
	return s.eventually("version", func() error {
		if now, _ := s.Status(); now.ClusterVersion != want {
			return fmt.Errorf("the cluster version is %d instead of %d", now.ClusterVersion, want)
		}
		return nil
	})
}

// awaitStaleSenders waits until the WAL senders of connections that a fault has cut are gone. A host that lost power
// has not closed its connection, so its slot remains in use for up to wal_sender_timeout, and every attempt to
// reconnect logs an error. If a sender remains for longer, the checks report the consequences. See "Delays" in
// examples/guides/reference/failures.md.
func (s *soak) awaitStaleSenders() {
	query := fmt.Sprintf(`SELECT slot_name::text FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid
		WHERE slot_type = 'physical' AND reply_time < '%s'`, s.round.repaired.Format(time.RFC3339Nano))
	err := retry(15*time.Second, func() error {
		return s.onDataNodes(func(node string) error {
			slots, err := cluster.Column[string](s.Cluster.Cluster, node, query)
			if len(slots) > 0 {
				return fmt.Errorf("the slots %q have had no reply since the last step", slots)
			}
			return err
		})
	})
	if err != nil {
		s.logf("  %v", err)
	}
}

// markLogs records the sizes of all logs.
func (s *soak) markLogs() {
	s.round.logSizes = map[string]int64{}
	for _, node := range s.names {
		logs, _ := filepath.Glob(filepath.Join(s.StateDir(node), "*.log"))
		for _, log := range append(logs, s.LogFile(node)) {
			if info, err := os.Stat(log); err == nil {
				s.round.logSizes[log] = info.Size()
			}
		}
	}
}

var (
	errorLine = regexp.MustCompile(`(?m)(\b(ERROR|FATAL|PANIC|WARNING):? |"level":"(error|warn)").*$`)
	digits    = regexp.MustCompile(`[0-9][0-9A-F]*`)
	// copyLost matches the message with which PostgreSQL invalidates the consumer's slot.
	copyLost = regexp.MustCompile(`invalidating (obsolete replication )?slot "` + consumerSlot + `"`)
)

// checkLogs checks that no log has repeated an error five times while the cluster was settled. The count continues
// through consecutive rounds, because the checks of one round may take less time than a retry.
func (s *soak) checkLogs() error {
	counts := map[string]int{}
	for log, size := range s.round.logSizes {
		file, err := os.Open(log)
		s.must(err)
		text, err := io.ReadAll(io.NewSectionReader(file, size, 1<<24))
		s.must(errors.Join(err, file.Close()))
		// A standby is restarted to replace a copy that has exceeded the limit on WAL, which disconnects its clients; see
		// "Copies" in examples/guides/slots.md. From PostgreSQL 17 on, the check makes no exception for it.
		restarts := s.layout.has("limits") && s.layout.version < 17 && copyLost.Match(text)
		for _, line := range errorLine.FindAllString(string(text), -1) {
			if !restarts || !strings.HasSuffix(line, "due to administrator command") {
				counts[log+": "+digits.ReplaceAllString(line, "N")]++
			}
		}
	}
	var problems []string
	for line := range counts {
		if counts[line] += s.logged[line]; counts[line] >= 5 {
			problems = append(problems, line+" ("+strconv.Itoa(counts[line])+" times)")
		}
	}
	s.logged = counts
	return summarizeErrors("repeated errors", problems)
}

// checkHealth checks that ramctrl health fails if a node accumulates WAL, and succeeds if no check has failed.
func (s *soak) checkHealth() error {
	if len(s.round.unhealthy) > 0 {
		return s.awaitUnhealthy("", errors.Join(s.round.unhealthy...))
	}
	if s.round.failed {
		return nil
	}
	return s.eventually("health", func() error {
		err := s.run("health")
		if err != nil {
			s.logf("  not yet healthy: %s", strings.Join(strings.Fields(err.Error()), " "))
		}
		return err
	})
}

// awaitUnhealthy returns an error unless ramctrl health fails with text in its output, within 20 s. That failure must
// then be notified.
func (s *soak) awaitUnhealthy(text string, cause error) error {
	err := retry(20*time.Second, func() error {
		if r := s.Health(); r.Code != 1 || !strings.Contains(r.Stdout, text) {
			return fmt.Errorf("ramctrl health does not report this: %w\n%s", cause, r)
		}
		return nil
	})
	if err == nil && slices.Contains(s.selected, "notifications") {
		s.report("notifications", s.awaitNotification())
	}
	return err
}
