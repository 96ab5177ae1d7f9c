package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/session"
)

// Recoverer restores and verifies base backups for one PostgreSQL server of this host.
type Recoverer struct {
	dir *datadir.Dir
	// login returns the connection parameters of the node's own server. Temporary servers use the same socket directory
	// and superuser password.
	login func() session.Config

	// usingScratch is held while a scratch directory is in use.
	usingScratch sync.Mutex
	// sweeping is held by RemoveAbandonedScratch, so that other users of the scratch directory wait for the removal
	// instead of failing.
	sweeping sync.Mutex
}

// New returns a Recoverer for a data directory. login returns the connection parameters of its server.
func New(dir *datadir.Dir, login func() session.Config) *Recoverer {
	return &Recoverer{dir: dir, login: login}
}

// FetchFunc copies the files of a base backup, including backup_label, into the directory dir. That is empty, except
// that pg_wal may be a link to an empty directory. The files must belong to PostgreSQL's system user. See also
// RestoreOptions.Resumable.
type FetchFunc = func(ctx context.Context, dir string) error

// RestoreOptions specify the backup to restore and the recovery target.
type RestoreOptions struct {
	// Generation is written into the marker. If the data directory already has this generation,
	// Restore does nothing.
	Generation uint64
	// SystemID is the system identifier of the cluster. Restore fails with datadir.ErrWrongSystem if the backup, or the
	// data directory to be replaced, has a different identifier. Zero accepts any backup.
	SystemID pg.SystemID
	Fetch    FetchFunc `json:"-"`
	RecoveryOptions
	// Standby skips the recovery: the server recovers when it starts, and then follows the primary configured in Files.
	// Only if that server may lack a library for the WAL, Restore replays the archive on Target.Timeline first.
	Standby bool
	// CompleteArchive, if not nil, is called before that replay. It should return when the archive has the primary's
	// latest checkpoint.
	CompleteArchive func(context.Context) `json:"-"`
	// Resumable is the ID of the backup if Fetch can continue with the files of an interrupted call for that backup.
	// Those files are then kept after most errors. It requires Standby, because a recovery modifies the files.
	Resumable string
	// Copy is set if the backup belongs to another cluster, which may still be running. Subscriptions and scheduled jobs
	// are then disabled. The result's Warnings list them, and what could not be disabled.
	Copy bool
	// Retain and Diverged are as in datadir.Build.
	Retain   string
	Diverged *pg.DivergedWAL
	// Files replace the configuration files of the backup.
	Files pg.ConfigFiles
}

// Restore replaces the data directory with a base backup recovered to the target. The result is a cleanly shut down
// primary on a new timeline, whose superuser has this node's password. If o.Standby is set, the backup is not
// recovered. The old directory is kept until datadir.Dir.RemoveReplaced, or permanently if o.Retain is set.
//
// Restore returns the point at which recovery ended, even if an earlier call did the work. It returns
// datadir.ErrWrongSystem, before replacing anything, if the system identifier does not match, and a *TargetError if the
// available WAL does not contain the target.
func (r *Recoverer) Restore(ctx context.Context, o RestoreOptions) (datadir.Recovered, error) {
	if o.Standby {
		o.Target = Target{Timeline: o.Target.Timeline}
	}
	if err := o.check(); err != nil {
		return datadir.Recovered{}, err
	}
	var recovered datadir.Recovered
	err := r.dir.Change(func() (err error) {
		recovered, err = r.replace(ctx, o)
		return err
	})
	return recovered, err
}

// replace implements Restore. Once the backup has been recovered, it returns the point that was reached even if the
// swap of the directories fails.
func (r *Recoverer) replace(ctx context.Context, o RestoreOptions) (datadir.Recovered, error) {
	current, done, err := r.checkRestorable(ctx, o)
	if done || err != nil {
		return current.recovered, err
	}
	m := datadir.Marker{Cluster: r.dir.Cluster, Node: r.dir.Node, Generation: o.Generation, Restored: &datadir.Recovered{}}
	m.Cloned = o.Standby
	filled := false
	fill := func(data string) error {
		err := r.restore(ctx, data, o, current.system, m.Restored)
		if err == nil {
			filled = true
			return nil
		}
		err = fmt.Errorf("restore: %w", err)
		// A failover may need the space of a full disk, and a failed write can leave data that only the cache has.
		diskFailed := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EIO)
		if o.Resumable != "" && !diskFailed {
			return err
		}
		return errors.Join(err, r.dir.Staging.DiscardFailed())
	}
	err = r.dir.Staging.Replace(datadir.Build{
		Marker: &m, Files: o.Files, Retain: o.Retain, Diverged: o.Diverged, Fill: fill, Backup: o.Resumable,
	})
	if !filled {
		return datadir.Recovered{}, err
	}
	return *m.Restored, err
}

// existingDir describes the existing data directory.
type existingDir struct {
	system    pg.SystemID // zero if there is no data directory
	recovered datadir.Recovered
}

// checkRestorable reports whether the data directory was restored already. It returns an error
// if the directory must not be replaced.
func (r *Recoverer) checkRestorable(ctx context.Context, o RestoreOptions) (found existingDir, done bool, err error) {
	state, err := datadir.StateOf(r.dir.User, r.dir.Path)
	if err != nil || state == pg.DirAbsent {
		return found, false, err
	}
	if state == pg.DirCluster {
		current, err := r.dir.Describe(ctx, r.dir.Path)
		if err != nil && !r.dir.IsReplaceableDamage(err, o.Generation) {
			return found, false, err
		}
		found.system = current.SystemID
		found.recovered = datadir.Recovered{LSN: current.Checkpoint, Timeline: current.Timeline}
	}
	// done is true if the directory already has the generation.
	done, err = r.dir.CheckReplaceable(ctx, o.Generation, cmp.Or(o.SystemID, found.system))
	if !done || err != nil {
		return found, done, err
	}
	m, _, err := datadir.ReadMarker(r.dir.User, r.dir.Path)
	if err != nil {
		return found, true, err
	}
	if m.Restored != nil {
		found.recovered = *m.Restored
	}
	return found, true, nil
}

// restore fetches the backup into the directory data, checks which cluster it belongs to, and recovers it. system is
// the system identifier of the directory to be replaced, or zero. It stores the point at which recovery ended in done.
func (r *Recoverer) restore(ctx context.Context, data string, o RestoreOptions, system pg.SystemID, done *datadir.Recovered) error {
	if err := r.dir.Staging.LinkWAL(); err != nil {
		return err
	}
	report(o.Progress, RecoveryProgress{Phase: PhaseFetch})
	if err := r.fetch(ctx, data, o.Fetch, o.SystemID, system); err != nil {
		return err
	}
	server := &tempServer{
		r: r, dir: data, aux: filepath.Dir(data), name: "restore", port: r.tempPort(restorePort), progress: o.Progress,
		own: &o.Files, buffers: o.Buffers,
	}
	if o.Standby {
		return r.prepareStandby(ctx, server, o)
	}
	backedUp, _, err := r.dir.User.ReadFile(filepath.Join(data, datadir.ManagedConf))
	if err != nil {
		return err
	}
	if *done, err = r.recoverPrimary(ctx, server, o.RecoveryOptions, o.Copy); err != nil {
		return err
	}
	done.OldDefaults = pg.HasPlainDefaults(o.Files.Managed) && !pg.HasPlainDefaults(string(backedUp))
	report(o.Progress, RecoveryProgress{Phase: PhaseFlush})
	return r.flushTree(data)
}

// recoverPrimary is recoverTo for a directory on which the node's own server will run. isCopy is RestoreOptions.Copy.
func (r *Recoverer) recoverPrimary(
	ctx context.Context, server *tempServer, o RecoveryOptions, isCopy bool,
) (done datadir.Recovered, err error) {
	report(o.Progress, RecoveryProgress{Phase: PhaseRecover})
	var warnings []string
	server.afterRecovery = func(ctx context.Context, s *tempServer) (err error) {
		if err = s.setSuperuserPassword(ctx); err != nil {
			return err
		}
		// review finds objects that need attention. In a copy, it also disables subscriptions and scheduled jobs.
		warnings, err = s.review(ctx, isCopy)
		return err
	}
	if err := r.protectTablespaces(server.dir, func() (err error) {
		done, err = r.recoverTo(ctx, server, o)
		return err
	}); err != nil {
		return done, err
	}
	done.Backup = o.Backup
	done.Warnings = strings.Join(append(warnings, server.warnOfLibraries()...), "\n")
	r.dir.Failpoint("recovered")
	r.dir.Logger.Info().Stringer("target", o.Target).Stringer("lsn", done.LSN).Uint32("timeline", uint32(done.Timeline)).
		Time("last_commit", done.Time).Msg("recovered a backup")
	return done, nil
}

// protectTablespaces calls replay, during which the directory data cannot create a tablespace if another data directory
// of this node has any.
func (r *Recoverer) protectTablespaces(data string, replay func() error) error {
	// Replay of CREATE TABLESPACE uses the original location, which may hold the files of such a directory.
	// AllowTablespaces makes pg_tblspc read-only if its last argument is false.
	used, err := r.dir.Tablespaces.AnyInUse()
	if err != nil {
		return err
	}
	if err := datadir.AllowTablespaces(r.dir.User, data, !used); err != nil {
		return err
	}
	if err := replay(); err != nil {
		return r.explainTablespaces(err, data)
	}
	return datadir.AllowTablespaces(r.dir.User, data, true)
}

// report calls progress, unless it is nil.
func report(progress func(RecoveryProgress), p RecoveryProgress) {
	if progress != nil {
		progress(p)
	}
}

// tempPort returns the port of a temporary server. It must differ from that of the node's own
// server.
func (r *Recoverer) tempPort(port int) int {
	if port == r.login().Port {
		return port + 10
	}
	return port
}

// fetch fetches a backup into dir. It returns an error if the backup has the wrong version or system identifier, or
// cannot be recovered. It ignores wanted identifiers that are zero.
func (r *Recoverer) fetch(ctx context.Context, dir string, fetch FetchFunc, wanted ...pg.SystemID) error {
	if err := fetch(ctx, dir); err != nil {
		return err
	}
	r.dir.Failpoint("fetched")
	copied, err := r.dir.Describe(ctx, dir)
	if err != nil {
		return err
	}
	if copied.Version != r.dir.Major {
		return fmt.Errorf("the backup is of PostgreSQL %d and this node has %d; restore it on a node with version %d",
			copied.Version, r.dir.Major, copied.Version)
	}
	for _, want := range wanted {
		if want != 0 && copied.SystemID != want {
			return datadir.WrongSystem("the backup", copied.SystemID, want)
		}
	}
	if !copied.BackupLabel {
		return errors.New("the backup has no backup_label, so PostgreSQL cannot detect whether it is incomplete; take another base backup")
	}
	return nil
}

// tablespaceDenied matches PostgreSQL's message when datadir.AllowTablespaces has forbidden
// new tablespaces.
var tablespaceDenied = regexp.MustCompile(`could not (?:create|remove) (?:symbolic link|directory) "pg_tblspc/\d+"`)

// ErrNewTablespace is returned if a recovery would have to replay CREATE TABLESPACE where that is unsafe.
var ErrNewTablespace = errors.New("a tablespace was created after the backup began")

func (r *Recoverer) explainTablespaces(err error, dir string) error {
	if !tablespaceDenied.MatchString(err.Error()) {
		return err
	}
	return fmt.Errorf("%w; %w, and another data directory beside %s may use its location; "+
		"choose an earlier target or a later backup, or restore the backup as a new cluster on other hosts",
		err, ErrNewTablespace, filepath.Dir(dir))
}
