package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// damageRepository damages one object that a new backup or the WAL after it has added. It compares ram's statements with
// real restores, both then and after it has put the object back.
func (s *soak) damageRepository(_ string, pick uint64) {
	s.settle()
	s.round.disturbed = true
	for range 2 { // the first replaces the second if that is damaged
		s.await("a backup is taken", func() error { return s.run("backup", "create") })
	}
	stored := s.storedBackups()
	id := stored[len(stored)-1]
	first, _ := s.archiveMoment()
	second, segment := s.archiveMoment()
	s.awaitRelease()

	ofSegment := "wal/*/*/" + segment + ".zst*"
	pattern := oneOf(pick, ofSegment, ofSegment, ofSegment, "data/"+id+"/*.pack.*", "backups/"+id+"/map.*",
		"backups/"+id+"/packs.json")
	system := s.repository
	if later, _ := filepath.Glob(filepath.Join(system, "system-*/backups", id)); len(later) > 0 {
		system = filepath.Dir(filepath.Dir(later[0]))
	}
	paths, _ := filepath.Glob(filepath.Join(system, pattern))
	path := oneOf(pick>>8, paths...)
	original, err := os.ReadFile(path)
	s.must(err)
	at := int(pick >> 16 % uint64(len(original)))
	flipped := slices.Clone(original)
	flipped[at] ^= 1
	how := oneOf(pick>>8, "changed", "truncated", "removed")
	s.logf("  %s is %s", filepath.Base(path), how)
	switch how {
	case "changed":
		s.must(os.WriteFile(path, flipped, 0o600))
	case "truncated":
		s.must(os.Truncate(path, int64(at)))
	default:
		s.must(os.Remove(path))
	}

	s.report("restorable", s.readEverything())
	s.report("restorable", s.eventually("restorable", func() error {
		if !slices.ContainsFunc(s.periods(), func(p period) bool { return p.UntilNow }) {
			return errors.New("no backup has ended the gap")
		}
		return nil
	}))
	s.settle()
	third, _ := s.archiveMoment()
	s.report("restorable", s.comparePeriods(id, first, second, third))
	s.report("health", s.awaitUnhealthy("is damaged", fmt.Errorf("%s is %s", path, how)))

	s.must(os.WriteFile(path, original, 0o600))
	s.await("the repository reads correctly", func() error { return s.run("backup", "verify", "--quick", "--all") })
	s.report("restorable", s.comparePeriods(id, second))
	s.startWriting()
}

// awaitRelease waits until the WAL so far has left all nodes. A standby would otherwise repair its damage.
func (s *soak) awaitRelease() {
	s.archiveMoment()
	lsn := s.query("SELECT pg_current_wal_flush_lsn()::text")
	query := fmt.Sprintf("SELECT NOT pg_is_in_recovery() OR pg_last_wal_receive_lsn() >= '%s'", lsn)
	s.await("all standbys have the WAL", func() error {
		return s.onDataNodes(func(node string) error {
			received, err := cluster.Column[bool](s.Cluster.Cluster, node, query)
			if err == nil && !received[0] {
				return errors.New("it has not reached " + lsn)
			}
			return err
		})
	})
	s.report("archive", s.checkArchive())
	s.report("destination", s.checkDestination())
}

// readEverything returns an error unless a verification of the whole repository finds damage. It waits for other jobs.
func (s *soak) readEverything() error {
	return s.eventually("restorable", func() error {
		r := s.Ctl("backup", "verify", "--quick", "--all")
		if r.Code != 1 || !cluster.HasLine(r.Stderr, []string{"damaged"}) {
			return fmt.Errorf("a verification does not find the damage: %s", r)
		}
		return nil
	})
}

// archiveMoment returns a new moment between two commits, and the archived segment that ends after them.
func (s *soak) archiveMoment() (m moment, segment string) {
	s.stopWriting()
	s.startWriting()
	at := time.Now()
	s.stopWriting()
	s.query("SELECT pg_logical_emit_message(true, 'soak', '')::text")
	s.round.segment = s.query("SELECT pg_walfile_name(pg_switch_wal())")
	s.await("the WAL is archived", func() error { return s.checkArchived(s.round.segment) })
	return moment{s.history.until(at), at, s.round.segment[:8], s.layout.version}, s.round.segment
}

// period is a restorable period in the output of ramctrl backup list.
type period struct {
	Since, Until time.Time
	UntilNow     bool `json:"until_now"`
}

func (s *soak) periods() []period {
	var list struct{ Periods []period }
	s.CtlJSON(&list, "backup", "list")
	return list.Periods
}

func (s *soak) isListed(m moment) bool {
	return slices.ContainsFunc(s.periods(), func(p period) bool {
		precedesEnd := p.UntilNow || m.at.Before(p.Until)
		return !m.at.Before(p.Since) && precedesEnd
	})
}

// comparePeriods checks that ram restores the moments that it lists. Any other moment must not be restorable from the
// backup id without ram either, and ramctrl health must fail.
func (s *soak) comparePeriods(id string, moments ...moment) error {
	for _, m := range moments {
		isListed := s.isListed(m)
		restore := s.extract
		if !isListed {
			m.backups = []string{id}
			restore = s.restoreManually
		}
		rows, err := restore(m)
		if err == nil {
			err = m.check(rows)
		}
		s.logf("  the moment %s: listed %t, restored %t", m.target(), isListed, err == nil)
		switch {
		case isListed && err != nil:
			return fmt.Errorf("the listed moment %s: %w", m.target(), err)
		case !isListed && err == nil:
			return fmt.Errorf("the moment %s can be restored, but is not in %+v", m.target(), s.periods())
		case !isListed && s.Health().Code == 0:
			return fmt.Errorf("ramctrl health succeeds, although the moment %s cannot be restored: %w", m.target(), err)
		}
	}
	return nil
}
