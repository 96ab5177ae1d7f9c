package extraction

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"strconv"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/node/opening"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/state"
)

// The path of a dump is the path of the data directory, followed by dumpInfix and the job's ID.
const dumpInfix = ".ram-dump-"

func dumpPath(inst *instance.Instance, job uint64) string {
	return inst.Data.Path + dumpInfix + strconv.FormatUint(job, 10)
}

// readDump handles the call read-dump. It returns one chunk of a job's dump.
func (x *extractor) readDump(ctx context.Context, r api.DumpRequest) (api.DumpChunk, error) {
	if x == nil {
		return api.DumpChunk{}, errNoDump(r.Operation)
	}
	inst, err := x.server.Instance(ctx)
	if err != nil {
		return api.DumpChunk{}, err
	}
	file, err := inst.SystemUser().OpenRegular(dumpPath(inst, r.Operation))
	if errors.Is(err, fs.ErrNotExist) {
		return api.DumpChunk{}, errNoDump(r.Operation)
	}
	if err != nil {
		return api.DumpChunk{}, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.NewSectionReader(file, r.Offset, api.MaxDumpChunk))
	return api.DumpChunk{Content: content}, err
}

func errNoDump(job uint64) error {
	return api.Errorf(http.StatusNotFound, "the dump of operation %d was deleted, after its download or after %.0f hours: "+
		"run ramctrl backup extract again", job, state.DumpLifetime.Hours())
}

// deleteDump handles the call delete-dump. It deletes a job's dump, if there is one.
func (x *extractor) deleteDump(ctx context.Context, job uint64) (struct{}, error) {
	if x == nil {
		return struct{}{}, nil
	}
	inst, err := x.server.Instance(ctx)
	if err != nil {
		return struct{}{}, err
	}
	if err := inst.SystemUser().Remove(dumpPath(inst, job)); !errors.Is(err, fs.ErrNotExist) {
		return struct{}{}, err
	}
	return struct{}{}, nil
}

// cleanInterval is how often clean searches for leftovers.
const cleanInterval = 5 * time.Second

// clean removes expired dumps and the leftovers of failed extractions until ctx is done. It always returns nil.
func (x *extractor) clean(ctx context.Context) error {
	x.env.CatchUp.Wait(ctx)
	done := cleaned{databases: map[string]bool{}}
	for clock.Sleep(ctx, cleanInterval) {
		inst := x.server.Opened()
		if inst == nil {
			continue
		}
		err := x.removeLeftovers(ctx, inst, &done)
		if ctx.Err() == nil {
			x.env.Warnings.Update(x.env.Log, err, "could not remove the leftovers of an extraction",
				"remove the cause, and ramd retries")
		}
	}
	return nil
}

// cleaned has the leftovers that were removed, and need no further attempt.
type cleaned struct {
	databases map[string]bool
	mounts    bool
}

// removeLeftovers makes one attempt to remove each leftover that is not in done, and adds those that it removes.
func (x *extractor) removeLeftovers(ctx context.Context, inst *instance.Instance, done *cleaned) error {
	err := errors.Join(x.removeExpiredDumps(inst), x.dropStagingDatabases(ctx, inst, done.databases))
	if done.mounts {
		return err
	}
	// A child that was killed together with the previous ramd has left its mount.
	mountErr := opening.RemoveAbandoned(ctx, inst.SystemUser())
	done.mounts = mountErr == nil
	return errors.Join(err, mountErr)
}

func (x *extractor) removeExpiredDumps(inst *instance.Instance) (err error) {
	if !x.env.Record().ScratchIsFree(x.env.Node) {
		return nil // a job may be writing one
	}
	user := inst.SystemUser()
	dumps, _ := user.PathsWithPrefix(inst.Data.Path + dumpInfix) // the parent may not exist yet
	for _, path := range dumps {
		if info, statErr := user.Lstat(path); statErr == nil && time.Since(info.ModTime()) > state.DumpLifetime {
			x.env.Log.Info().Str("path", path).Msg("deleting a dump that was not downloaded")
			err = errors.Join(err, user.Remove(path))
		}
	}
	return err
}

// dropStagingDatabases drops the incomplete databases of failed extractions. It runs on the primary and not on the
// job's node, because that node may have been lost. It skips the databases named in dropped, and adds the name of each
// database that it drops.
func (x *extractor) dropStagingDatabases(ctx context.Context, inst *instance.Instance, dropped map[string]bool) error {
	rec := x.env.Record()
	// A paused cluster makes no automatic changes.
	if rec.Primary != x.env.Node || rec.Pause != nil {
		return nil
	}
	for _, op := range rec.Operations {
		if op.Job == nil || op.InProgress() || op.Outcome == state.OutcomeDone {
			continue
		}
		if name := op.Job.StagingDatabase(); name != "" && !dropped[name] {
			if err := x.destination(inst, *op.Job).DropStaging(ctx); err != nil {
				return err
			}
			dropped[name] = true
		}
	}
	return nil
}
