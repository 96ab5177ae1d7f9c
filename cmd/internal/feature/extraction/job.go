package extraction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/jobs"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/opening"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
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
	e := *job.Extraction
	o := extract.Options{
		Dir: inst.Data, Recoverer: inst.Recovery, Object: e.Object, Target: e.Source.Target.String(), DiskLimit: e.DiskLimit,
		Destination: x.destination(inst, job), Progress: run.RecoveryProgress,
	}
	if e.IsDump() {
		o.DumpFile = dumpPath(inst, job.ID)
	}
	run.Progress("waiting for WAL", 0, 0)
	if err := awaitWAL(ctx, &run.Env, e.Source, o.Destination); err != nil {
		return result, err
	}
	o.Open = func(ctx context.Context, dir string) (extract.Copy, error) { return x.open(ctx, inst, e, run, dir) }
	done, err := extract.Run(ctx, o)
	if err != nil {
		pitr.RecordDamage(ctx, &run.Env, e.Source.Repository, e.Source.Backup, err)
		// The child may have been killed.
		return result, errors.Join(err, opening.RemoveAbandoned(ctx, inst.SystemUser()))
	}
	result.LSN = done.LSN
	result.Size = done.DumpSize
	result.SHA256 = done.DumpSHA256
	// The plan has warned of this too, but a script or a colleague sees only the result.
	if expectsPresent := e.Source.Target == (state.RecoveryTarget{}); expectsPresent && !e.Source.IncludesLatestWrites() {
		done.Warnings = append(done.Warnings, notUntilNow)
	}
	result.Text = describeExtraction(e, done)
	result.Warning = strings.Join(done.Warnings, "; ")
	return result, nil
}

const notUntilNow = "later changes may be missing, because the archive does not lead from this backup to the present; " +
	"see ramctrl backup list"

// maxCacheSize limits the downloaded blocks on disk. It is small, because an extraction reads most of them only once.
const maxCacheSize = 256 * pg.MB

// open implements extract.Options.Open with a child process, so that the daemon never serves a mount.
func (x *extractor) open(
	ctx context.Context, inst *instance.Instance, e state.Extraction, run jobs.Run, dir string,
) (extract.Copy, error) {
	repository, err := run.Env.Repositories.Find(e.Source.Repository)
	if err != nil {
		return extract.Copy{}, err
	}
	point, _ := x.env.Record().FindRestorePoint(e.Source.Target.RestorePoint)
	e.Source.PointLSN = point.LSN
	request := opening.Request{
		Repository: repository, Source: e.Source, Database: e.Object.Database, RetryFor: run.Env.Repositories.Retry.For,
		Ramd: x.env.Executable(), BinDir: inst.Binaries().Dir, User: inst.SystemUser().Name, Workers: x.env.Workers(),
		ScratchDir: dir, CacheSize: min(maxCacheSize, e.DiskLimit/4), NodeSettings: x.latest.Assignment().Settings,
	}
	ctx, cancel := context.WithCancelCause(ctx) // it ends with the workspace at the latest
	child, err := opening.StartChild(ctx, request.Ramd, request, func(p recovery.RecoveryProgress) {
		switch total := pg.Bytes(p.Total); {
		case p.Phase != recovery.PhaseFetch:
			run.RecoveryProgress(p)
		case total > e.DiskLimit:
			// Fail now, and not after a long download.
			cancel(fmt.Errorf("the files take %s, and the disk limit is %s: raise --disk-limit, or use a node with FUSE",
				total.Human(), e.DiskLimit.Human()))
		default:
			run.Progress("restoring", pg.Bytes(p.Done), total)
		}
	})
	if err != nil {
		return extract.Copy{}, cmp.Or(context.Cause(ctx), err)
	}
	ready := child.Ready
	return extract.Copy{
		Recovered: ready.Recovered, SocketDir: ready.Host, Port: ready.Port, Superuser: ready.User,
		Reconfigure: child.Reconfigure, Close: child.Close,
	}, nil
}

// awaitWAL makes a running primary complete its current segment, and waits until the archive has the WAL up to there.
// An extraction without a target must have all of it, unless its plan has warned that the archive ends earlier. Any other
// fails in the recovery if its target is missing.
func awaitWAL(ctx context.Context, env *local.Environment, from state.RestoreSource, primary extract.Destination) error {
	if from.ArchivedUpTo == 0 {
		return nil
	}
	repository, err := env.Repositories.Open(ctx, from.Repository)
	if err != nil {
		return err
	}
	defer repository.Close()
	entry, err := repository.Backup(ctx, from.Backup)
	if err != nil {
		return err
	}
	needsAll := from.Target == state.RecoveryTarget{}
	from.ArchivedUpTo, err = primary.SwitchWAL(ctx)
	if err != nil && needsAll {
		return fmt.Errorf("make the primary archive its latest WAL: %w; retry, or choose an earlier target", err)
	}
	if err != nil {
		env.Log.Warn().Err(err).Msg("could not make the primary archive its latest WAL; extracting without it")
	}
	if err := pitr.AwaitArchivedWAL(ctx, repository, entry, from); err != nil || !needsAll {
		return err
	}
	window, err := wal.FindRecoveryWindowOn(ctx, repository, entry, from.Timeline, wal.Uploads{})
	if err == nil && window.To < from.ArchivedUpTo {
		return fmt.Errorf("the archive ends at LSN %s, and the primary has not archived the rest; "+
			"see ramctrl status, or choose an earlier target", window.To)
	}
	return err
}

func describeExtraction(e state.Extraction, done extract.Result) string {
	var text string
	switch {
	case e.IsDump():
		text = fmt.Sprintf("dumped %s in %s", e.Object, done.DumpSize.Human())
	case e.As.IsDatabase() || done.AlreadyLoaded: // the counts are unknown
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
