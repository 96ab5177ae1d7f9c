package extraction

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/jobs"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/extract"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/reconcile/state"
)

// extract recovers one table, schema or database in the scratch directory, and loads or dumps it.
func (x *extractor) extract(ctx context.Context, job state.Job, run jobs.Run) (state.JobResult, error) {
	result := state.JobResult{Backup: job.Backup}
	inst, err := x.server.Instance(ctx)
	if err != nil {
		return result, err
	}
	repository, err := run.Env.Repositories.Open(ctx, job.Repository)
	if err != nil {
		return result, err
	}
	defer repository.Close()
	entry, err := repository.Backup(ctx, job.Backup)
	if err != nil {
		return result, err
	}
	e := *job.Extraction
	o := extract.Options{
		Dir: inst.Data, Recoverer: inst.Recovery, Object: e.Object, SystemID: entry.SystemID, DiskLimit: e.DiskLimit,
		Destination: x.destination(inst, job), Settings: x.latest.Assignment().Settings,
	}
	if e.IsDump() {
		o.DumpFile = dumpPath(inst, job.ID)
	}
	run.Progress("waiting for WAL", 0, 0)
	source, err := x.prepareRecovery(ctx, &run.Env, repository, entry, e.Source, &o)
	if err != nil {
		return result, err
	}
	defer source.Close()
	run.Progress("choosing files", 0, 0)
	files, release, err := openFiles(ctx, repository, entry)
	if err != nil {
		return result, err
	}
	defer release()
	o.Backup, o.Progress = files, run.RecoveryProgress
	o.Fetch = func(ctx context.Context, dir string, s *extract.Selection) error {
		fetch := fetchOptions(repository, entry, s)
		fetch.Dir = dir
		fetch.User = inst.SystemUser()
		fetch.Tablespace = jobs.ScratchTablespaces(dir)
		fetch.MakeTablespace = inst.Data.Tablespaces.Make
		fetch.Progress = run.Progress.In("restoring")
		fetch.Logger = x.env.Log
		return restore.Fetch(ctx, fetch)
	}
	done, err := extract.Run(ctx, o)
	if err != nil {
		return result, source.Explain(err)
	}
	result.LSN = done.LSN
	result.Size = done.DumpSize
	result.SHA256 = done.DumpSHA256
	result.Text, result.Warning = describeExtraction(e, done), strings.Join(done.Warnings, "; ")
	return result, nil
}

// prepareRecovery sets the recovery options of an extraction. It returns the recovery's source of WAL, which the caller
// must close.
func (x *extractor) prepareRecovery(
	ctx context.Context, env *local.Environment, repository *backup.Repository, entry backup.Entry,
	from state.RestoreSource, o *extract.Options,
) (*pitr.Source, error) {
	if from.ArchivedUpTo != 0 {
		// The recovery may need WAL that is not archived yet. Make the primary complete its current segment, and wait
		// for the WAL up to there. Without a target, the extraction must have all of it.
		var err error
		from.ArchivedUpTo, err = o.Destination.SwitchWAL(ctx)
		if err != nil && from.Target == (state.RecoveryTarget{}) {
			return nil, fmt.Errorf("make the primary archive its latest WAL: %w; retry, or choose an earlier target", err)
		}
		if err != nil { // recovery fails if the target is not in the archive
			x.env.Log.Warn().Err(err).Msg("could not make the primary archive its latest WAL; extracting without it")
		}
	}
	if err := pitr.AwaitArchivedWAL(ctx, repository, entry, from); err != nil {
		return nil, err
	}
	target, window, err := pitr.ResolveTarget(ctx, env, repository, entry, from)
	if err != nil {
		return nil, err
	}
	if window.To < from.ArchivedUpTo && target.Kind == recovery.TargetLatest {
		return nil, fmt.Errorf("the archive ends at LSN %s, and the primary has not archived the rest; "+
			"see ramctrl status, or choose an earlier target", window.To)
	}
	source, err := pitr.NewSource(ctx, env, x.server, pitr.ScratchService, from.Repository, repository.SystemID(),
		pitr.NeededSegments(ctx, repository, entry, window, target))
	if err != nil {
		return nil, err
	}
	o.RecoveryOptions = recovery.RecoveryOptions{
		Target: target, RestoreCommand: source.RestoreCommand, BackupEnded: entry.Finished,
		AtLeast: pitr.MinRecoveredLSN(target, entry, window), Buffers: pitr.Buffers(env, entry, window.To),
	}
	return source, nil
}

func describeExtraction(e state.Extraction, done extract.Result) string {
	var text string
	switch {
	case e.IsDump():
		text = fmt.Sprintf("dumped %s in %s", e.Object, done.DumpSize.Human())
	// Zero attempts mean that an earlier run has loaded the object, so the counts are unknown.
	case e.As.IsDatabase() || done.Attempts == 0:
		text = fmt.Sprintf("loaded %s", e.As)
	case e.As.Table == "":
		text = fmt.Sprintf("loaded %s of %s into %s", state.Count(int(done.Rows), "row"), state.Count(done.Tables, "table"), e.As)
	default:
		text = fmt.Sprintf("loaded %s into %s", state.Count(int(done.Rows), "row"), e.As)
	}
	if !done.Time.IsZero() {
		text += ", as of the commit at " + done.Time.Format(time.RFC3339Nano)
	}
	return text
}

// destination returns the destination of an extraction.
func (x *extractor) destination(inst *instance.Instance, job state.Job) extract.Destination {
	e := job.Extraction
	return extract.Destination{
		Primary: func(ctx context.Context) (pg.Conninfo, error) { return x.await(ctx, inst) },
		Major:   inst.Data.Major, Name: e.As, Staging: job.StagingDatabase(),
		Comment: fmt.Sprintf("Copy of %s at %s, made by ram's operation %d of %s", e.Object, e.Source.Target, job.ID,
			job.Started.UTC().Format(time.RFC3339Nano)),
	}
}

// primaryTimeout limits the wait for a primary. A node has none during a failover and just after ramd has started.
const primaryTimeout = time.Minute

// await retries conninfo until it succeeds, primaryTimeout has passed, or ctx is done.
func (x *extractor) await(ctx context.Context, inst *instance.Instance) (pg.Conninfo, error) {
	var conninfo pg.Conninfo
	var err error
	found := clock.PollFor(ctx, primaryTimeout, 100*time.Millisecond, func() bool {
		conninfo, err = x.conninfo(inst)
		return err == nil
	})
	if !found && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return conninfo, err
}

// conninfo returns the parameters of a superuser connection to the primary of the latest assignment.
func (x *extractor) conninfo(inst *instance.Instance) (pg.Conninfo, error) {
	secrets, ok := x.passwords.Secrets()
	if !ok {
		return nil, roles.ErrNoSecrets
	}
	var c pg.Conninfo
	switch a := x.latest.Assignment(); {
	case a.Role() == state.RolePrimary:
		c = pg.NodeConninfo(inst.SocketDir(), a.Server.Port, pg.OwnSuperuser)
	case a.Upstream() == nil:
		return nil, errors.New("this node has no primary to connect to; retry when ramctrl status shows one")
	default:
		if c = x.env.PrimaryConninfo(a); inst.RequiresSCRAM() {
			c[pg.RequireAuth] = pg.SCRAM
		}
	}
	c["password"] = secrets.Superuser
	return c, nil
}
