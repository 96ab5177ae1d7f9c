package jobs

import (
	"context"
	"path/filepath"
	"strconv"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
)

// Scratch cleans the scratch directory, in which a job restores a backup.
type Scratch struct {
	env    local.Environment
	server *local.Server
}

// NewScratch returns a Scratch, which removes no leftovers until Run runs.
func NewScratch(env local.Environment, server *local.Server) *Scratch {
	return &Scratch{env: env, server: server}
}

// scratchInterval is how often Run searches for leftovers.
const scratchInterval = 5 * time.Second

// Run removes the leftovers of jobs that were killed, until ctx is done. It always returns nil.
func (s *Scratch) Run(ctx context.Context) error {
	s.env.CatchUp.Wait(ctx)
	for clock.Sleep(ctx, scratchInterval) {
		inst := s.server.Opened()
		if inst == nil {
			continue
		}
		err := s.removeFiles(ctx, inst)
		if ctx.Err() == nil {
			s.env.Warnings.Update(s.env.Log, err,
				"could not remove the leftovers of an interrupted verification or extraction",
				"remove the cause, and ramd retries")
		}
	}
	return nil
}

func (s *Scratch) removeFiles(ctx context.Context, inst *instance.Instance) error {
	if !s.env.Record().ScratchIsFree(s.env.Node) {
		return nil // the job clears the directory itself
	}
	removed, err := inst.Recovery.RemoveAbandonedScratch(ctx)
	if removed {
		s.env.Log.Info().Msg("removed the scratch directory of an interrupted verification or extraction")
		err = inst.SystemUser().RemoveAll(pitr.CacheDir(&s.env, pitr.ScratchService))
	}
	return err
}

// scratchTablespaces puts tablespaces beside a temporary data directory, away from those in use.
func scratchTablespaces(dataDir string) func(backup.Tablespace) string {
	return func(t backup.Tablespace) string {
		return filepath.Join(filepath.Dir(dataDir), "tablespaces", strconv.FormatUint(uint64(t.OID), 10))
	}
}
