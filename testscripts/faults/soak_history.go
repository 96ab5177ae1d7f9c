package faults

import (
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// history is one branch of the past of a soak's cluster. A restore replaces it with that of an earlier moment.
type history struct {
	// writes are all writes of the soak. Those of abandoned branches are Rejected.
	writes []Write
	// backups are the IDs of the backups that were taken on this branch, oldest first. Some may have been deleted.
	backups []string
}

// check compares the writes with the rows of the table ledger.
func (h history) check(present []int64) error {
	return (&Ledger{Table: "ledger", Writes: h.writes}).Check(present)
}

// lastNumber returns the number of the latest write, or zero if there is none.
func (h history) lastNumber() int64 {
	if len(h.writes) == 0 {
		return 0
	}
	return h.writes[len(h.writes)-1].Number
}

// until returns the history as it was at a time. A write that was in progress then may or may not be present.
func (h history) until(at time.Time) history {
	past := history{slices.Clone(h.writes), slices.Clone(h.backups)}
	for i := range past.writes {
		switch w := &past.writes[i]; {
		case w.Sent.After(at):
			*w = Write{Number: w.Number, Sent: w.Sent, Ended: w.Ended, Outcome: Rejected, Reason: "after the target"}
		case w.Ended.After(at) && w.Outcome == Acknowledged:
			w.Outcome = Maybe
		}
	}
	return past
}

// returnTo replaces the history with an earlier one. The writes that the earlier one lacks must not be present.
func (h *history) returnTo(m moment) {
	later := history{writes: h.writes[len(m.writes):]}.until(m.at)
	*h = history{slices.Concat(m.writes, later.writes), slices.Clone(m.backups)}
}

// acceptLoss permits the loss of the writes that were acknowledged after a time.
func (h *history) acceptLoss(after time.Time) {
	for i := range h.writes {
		if w := &h.writes[i]; w.Outcome == Acknowledged && w.Ended.After(after) {
			w.Outcome, w.Missing = Maybe, 0
		}
	}
}

// moment is a time to which the cluster can be restored, with its history until then.
type moment struct {
	history
	at time.Time
	// timeline is that of the primary at the end of the round. The moment is on it or on one of its ancestors.
	timeline string
	// version is the major version of PostgreSQL at that time.
	version int
}

// target returns the time in the format of ramctrl and PostgreSQL.
func (m moment) target() string { return m.at.UTC().Format("2006-01-02 15:04:05.000000+00") }

// startWriting starts the writer unless it is running, and waits until it has committed.
func (s *soak) startWriting() {
	if s.writer == nil {
		pace := Pace{Every: 100 * time.Millisecond, Timeout: 3 * time.Second}
		s.writer = s.startWriterAfter(s.history.lastNumber(), pace, "ledger", s.applicationConfig(), false)
	}
	s.AwaitAcknowledged(s.writer, 5)
}

// stopWriting stops the writer if it is running, and adds its writes to the history.
func (s *soak) stopWriting() {
	if s.writer != nil {
		s.round.ledger, s.writer = s.writer.Stop(), nil
		s.history.writes = append(s.history.writes, s.round.ledger.Writes...)
	}
}

// storedBackups returns the IDs of the complete backups in the repository, oldest first.
func (s *soak) storedBackups() (ids []string) {
	for _, pattern := range []string{"backups/*/backup.json", "system-*/backups/*/backup.json"} {
		files, _ := filepath.Glob(filepath.Join(s.repository, pattern))
		for _, file := range files {
			ids = append(ids, filepath.Base(filepath.Dir(file)))
		}
	}
	slices.Sort(ids)
	return ids
}

// remainingBackups returns the backups of a history that the repository still has.
func (s *soak) remainingBackups(h history) []string {
	stored := s.storedBackups()
	return slices.DeleteFunc(slices.Clone(h.backups), func(id string) bool { return !slices.Contains(stored, id) })
}

// pickMoment returns one of the moments that follow a remaining backup, or false if there is none.
func (s *soak) pickMoment(pick uint64) (moment, bool) {
	s.moments = slices.DeleteFunc(s.moments, func(m moment) bool { return len(s.remainingBackups(m.history)) == 0 })
	if len(s.moments) == 0 {
		return moment{}, false
	}
	return oneOf(pick, s.moments...), true
}

// maxMoments limits the memory of a soak, because each moment has a copy of the history.
const maxMoments = 20

// addMoment records a random moment between the first and the last commit of the latest writer, and archives the WAL.
func (s *soak) addMoment() {
	commits := slices.DeleteFunc(slices.Clone(s.round.ledger.Writes),
		func(w Write) bool { return w.Outcome != Acknowledged })
	at := commits[s.round.random.IntN(len(commits)-1)].Ended
	segment := s.query("SELECT pg_walfile_name(pg_switch_wal())")
	if len(s.moments) == maxMoments {
		i := s.round.random.IntN(maxMoments)
		s.moments = slices.Delete(s.moments, i, i+1)
	}
	s.moments = append(s.moments, moment{s.history.until(at), at, segment[:8], s.layout.version})
	s.round.segment = segment
}

// addBackups adds the backups of a round to the history. After a fork, the branch of such a backup is unknown; a new
// one is taken if the history has none.
func (s *soak) addBackups() {
	if s.round.forked || s.round.disturbed {
		s.round.backups = s.storedBackups()
	}
	isNew := func(id string) bool { return !slices.Contains(s.round.backups, id) }
	if len(s.remainingBackups(s.history)) == 0 && !slices.ContainsFunc(s.storedBackups(), isNew) {
		s.await("a backup is taken", func() error { return s.run("backup", "create") })
	}
	s.history.backups = append(s.history.backups, cluster.Except(s.storedBackups(), s.round.backups...)...)
}
