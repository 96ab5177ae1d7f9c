package jobs

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"strconv"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/state"
)

// The path of a dump is the path of the data directory, followed by dumpInfix and the job's ID.
const dumpInfix = ".ram-dump-"

func dumpPath(inst *instance.Instance, job uint64) string {
	return inst.Data.Path + dumpInfix + strconv.FormatUint(job, 10)
}

// Scratch manages the leftover files of verifications and extractions. It is safe for concurrent use.
type Scratch struct {
	env     local.Environment
	server  *local.Server
	primary primaryLogin
}

// NewScratch returns a Scratch, which removes no leftovers until Watch runs.
func NewScratch(
	env local.Environment, server *local.Server, latest *local.Latest, passwords *roles.PasswordKeeper,
) *Scratch {
	return &Scratch{env: env, server: server, primary: primaryLogin{env, latest, passwords}}
}

// ReadDump returns size bytes of a job's dump, starting at offset, or fewer at the end of the file. It returns an error
// that matches fs.ErrNotExist if there is no such dump, and another error if the file cannot be read.
func (s *Scratch) ReadDump(ctx context.Context, job uint64, offset, size int64) ([]byte, error) {
	inst, err := s.server.Instance(ctx)
	if err != nil {
		return nil, err
	}
	file, err := inst.SystemUser().OpenRegular(dumpPath(inst, job))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.NewSectionReader(file, offset, size))
}

// DeleteDump deletes a job's dump, if it exists. It returns an error if the local instance cannot be opened or the file
// cannot be removed.
func (s *Scratch) DeleteDump(ctx context.Context, job uint64) error {
	inst, err := s.server.Instance(ctx)
	if err != nil {
		return err
	}
	if err := inst.SystemUser().Remove(dumpPath(inst, job)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// scratchInterval is how often Watch searches for leftovers.
const scratchInterval = 5 * time.Second

// Watch removes the leftovers of jobs that were killed, and expired dumps, until ctx is done. It always returns nil.
func (s *Scratch) Watch(ctx context.Context) error {
	s.env.CatchUp.Wait(ctx)
	dropped := map[string]bool{}
	for clock.Sleep(ctx, scratchInterval) {
		inst := s.server.Opened()
		if inst == nil {
			continue
		}
		err := errors.Join(s.removeFiles(ctx, inst), s.dropStagingDatabases(ctx, inst, dropped))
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
	user := inst.SystemUser()
	dumps, _ := user.PathsWithPrefix(inst.Data.Path + dumpInfix) // the parent may not exist yet
	for _, path := range dumps {
		if info, statErr := user.Lstat(path); statErr == nil && time.Since(info.ModTime()) > state.DumpLifetime {
			s.env.Log.Info().Str("path", path).Msg("deleting a dump that was not downloaded")
			err = errors.Join(err, user.Remove(path))
		}
	}
	return err
}

// dropStagingDatabases drops the incomplete databases of failed extractions. It runs on the primary and not on the
// job's node, because that node may have been lost. It skips the databases named in dropped, and adds the name of each
// database that it drops.
func (s *Scratch) dropStagingDatabases(ctx context.Context, inst *instance.Instance, dropped map[string]bool) error {
	rec := s.env.Record()
	// A paused cluster makes no automatic changes.
	if rec.Primary != s.env.Node || rec.Pause != nil {
		return nil
	}
	for _, op := range rec.Operations {
		if op.Job == nil || op.InProgress() || op.Outcome == state.OutcomeDone {
			continue
		}
		if name := op.Job.StagingDatabase(); name != "" && !dropped[name] {
			if err := s.primary.destination(inst, *op.Job).DropStaging(ctx); err != nil {
				return err
			}
			dropped[name] = true
		}
	}
	return nil
}

// scratchTablespaces puts tablespaces beside a temporary data directory, away from those in use.
func scratchTablespaces(dataDir string) func(backup.Tablespace) string {
	return func(t backup.Tablespace) string {
		return filepath.Join(filepath.Dir(dataDir), "tablespaces", strconv.FormatUint(uint64(t.OID), 10))
	}
}
