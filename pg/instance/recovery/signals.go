package recovery

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"syscall"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// The files that request an archive recovery, and the promotion of a standby.
const (
	recoverySignal = "recovery.signal"
	promoteSignal  = "promote"
)

// replaysAsStandby reports whether the server recovers in standby mode. A custom WAL resource manager may ignore its
// records in any other mode, as PGroonga's does, and its indexes would then silently lack rows.
func (s *tempServer) replaysAsStandby() bool { return len(s.forReplay) > 0 }

// signalRecovery makes the next start an archive recovery.
func (s *tempServer) signalRecovery() error {
	if err := s.removeSignals(); err != nil {
		return err
	}
	name := recoverySignal
	if s.replaysAsStandby() {
		name = datadir.StandbySignal
	}
	return s.r.dir.User.WriteFile(filepath.Join(s.dir, name), nil)
}

// removeSignals removes the signal files that the stopped server has not consumed.
func (s *tempServer) removeSignals() (err error) {
	for _, name := range []string{recoverySignal, datadir.StandbySignal, promoteSignal} {
		err = errors.Join(err, datadir.RemoveIfExists(s.r.dir.User, filepath.Join(s.dir, name)))
	}
	return err
}

// startupBegins matches the first message of the startup process, which precedes any wait for WAL. The postmaster
// discards an earlier request for a promotion.
var startupBegins = regexp.MustCompile(`^LOG:  database system (?:shutdown )?was `)

// requestPromotion does what pg_ctl promote does, but also before the control file shows a recovery. A standby acts on
// the request only when it has replayed all available WAL, and still honors its recovery target. It therefore ends where
// any other archive recovery would.
//
// See https://www.postgresql.org/docs/current/warm-standby.html#STANDBY-SERVER-OPERATION.
func (s *tempServer) requestPromotion() error {
	if err := s.r.dir.User.WriteFile(filepath.Join(s.dir, promoteSignal), nil); err != nil {
		return fmt.Errorf("request the promotion of the temporary server: %w", err)
	}
	// The signal is not sent if the server has already exited.
	guard.Signal(s.dir, guard.Postmaster(s.dir), syscall.SIGUSR1)
	return nil
}
