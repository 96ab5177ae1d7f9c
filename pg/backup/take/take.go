package take

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Options configures Take.
type Options struct {
	// Repository receives the backup. The caller must have verified that it belongs to the cluster.
	Repository *backup.Repository
	// Connect opens a superuser session on the server, which must run on this host. The session must have no timeouts.
	Connect func(context.Context) (*pgx.Conn, error)
	// User is the system user that runs the server. All files are read with its privileges.
	User sysuser.User
	// ID is the new backup's identifier, from ident.NewID.
	ID string
	// Cluster, ClusterID, Node, By and Job are copied into the catalog entry.
	Cluster, ClusterID, Node, By string
	Job                          uint64
	// SystemID is the cluster's system identifier. Take rejects a server with a different one.
	SystemID pg.SystemID
	// MaxRate limits the bytes per second that are read from the data directory, apart from WAL. Zero means no limit.
	MaxRate pg.Bytes
	// Parent is the backup whose blocks are reused, or nil for a full backup. Any backup is valid as a parent, and the
	// new backup does not depend on its parent. If the parent cannot be read, Take logs a warning and takes a full
	// backup.
	Parent *backup.Entry
	// Descendant, if not zero, is a timeline whose history includes all WAL of Parent. If the backup starts on that
	// timeline, pages may be compared by their LSNs. The server's page size must be blocks.Size.
	Descendant pg.Timeline
	// Summaries, if not nil, restricts the backup to the blocks that have changed. It requires Parent and Descendant.
	Summaries *Summaries
	// PackSize is the uncompressed size of a pack. Zero means blocks.DefaultPackSize.
	PackSize pg.Bytes
	// ScratchDir is the directory for temporary files of about 0.4 % of the parent's size. If it is empty, os.TempDir is
	// used.
	ScratchDir string
	// Workers is the number of parts of files that are read and stored concurrently. Zero means one.
	Workers int
	// Progress, if not nil, is called at most every 200 ms with the bytes that are done and the total, both without WAL.
	// Calls do not overlap, and the backup waits for each.
	Progress func(done, total pg.Bytes)
	Logger   zerolog.Logger
	// Now returns the current time. If nil, time.Now is used.
	Now func() time.Time

	// mistake is zero, except when a test shows that it detects a wrong backup.
	mistake mistake
}

// mistake is a rule that a backup violates on purpose.
type mistake int

const (
	readControlFileFirst mistake = iota + 1
	ignoreExclusions
	ignoreLimitBlocks
)

// Take takes a base backup, publishes it in the repository's catalog and returns its entry. If Take fails or ctx is
// canceled, no backup becomes visible. The repository then lists the backup as incomplete, and the next backup reuses
// its blocks. Take deletes those blocks only if the disk is full. If the ID is in use, Take returns backup.ErrExists
// and leaves the existing backup unchanged.
func Take(ctx context.Context, o Options) (backup.Entry, error) {
	o, err := o.withDefaults()
	if err != nil {
		return backup.Entry{}, err
	}
	entry, err := o.takeInterruptibly(ctx)
	if err == nil {
		return entry, nil
	}
	if cause := context.Cause(ctx); cause != nil {
		err = fmt.Errorf("base backup %s was canceled: %w", o.ID, cause)
	} else {
		err = fmt.Errorf("base backup %s: %w", o.ID, err)
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		o.deleteFailed(ctx)
	}
	return backup.Entry{}, err
}

// withDefaults validates the options and fills in defaults.
func (o Options) withDefaults() (Options, error) {
	if err := ident.ValidID(o.ID); err != nil {
		return o, err
	}
	if o.SystemID == 0 {
		return o, errors.New("base backup: the cluster's system identifier is not known yet; wait until its primary has been started")
	}
	o.Workers = max(o.Workers, 1)
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Logger = o.Logger.With().Str("backup", o.ID).Logger()
	return o, nil
}

// abandonDelay is how long a canceled backup may take to stop.
const abandonDelay = 5 * time.Second

// takeInterruptibly is take, but returns after a cancellation even if the server's disk hangs. A read cannot be interrupted,
// so the backup is then abandoned. It stops when the read returns, and its context keeps it from being published.
func (o Options) takeInterruptibly(ctx context.Context) (backup.Entry, error) {
	type outcome struct {
		entry backup.Entry
		err   error
	}
	done := make(chan outcome, 1)
	go func() {
		entry, err := o.take(ctx)
		done <- outcome{entry, err}
	}()
	select {
	case result := <-done:
		return result.entry, result.err
	case <-ctx.Done():
	}
	select {
	case result := <-done:
		return result.entry, result.err
	case <-time.After(abandonDelay):
		return backup.Entry{}, context.Cause(ctx)
	}
}

func (o Options) take(ctx context.Context) (entry backup.Entry, err error) {
	started := o.Now()
	src, err := o.connect(ctx)
	if err != nil {
		return entry, advise(err)
	}
	defer src.close()
	// An abandoned backup must not keep its slot.
	socket := src.conn.PgConn().Conn()
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	w, err := o.begin(ctx)
	if err != nil {
		return entry, advise(err)
	}
	defer w.Close()
	copied, err := o.copy(ctx, w, src)
	if err != nil {
		return entry, advise(err)
	}
	src.close() // the slot is no longer needed
	if err := w.Finish(); err != nil {
		return entry, advise(err)
	}
	entry = o.entry(src, copied)
	// w.Parent is nil if the parent turned out to be unusable.
	if w.Parent() != nil && entry.Timeline == o.Descendant {
		// A verification then samples the pages that have changed since the parent.
		entry.ParentStartLSN = o.Parent.StartLSN
	}
	if o.Summaries != nil {
		entry.Method = backup.MethodSummaries
		if err := o.compareSample(ctx, w, copied); err != nil {
			return entry, err
		}
	}
	entry.Started, entry.Finished = started.UTC(), o.Now().UTC()
	if entry, err = w.Publish(entry); err != nil {
		return entry, advise(fmt.Errorf("publish: %w", err))
	}
	o.Logger.Info().Str("role", entry.Role).Stringer("start_lsn", entry.StartLSN).Stringer("stop_lsn", entry.StopLSN).
		Str("method", string(entry.Method)).Int64("size", entry.Size).Int64("added", entry.Added).
		Dur("took", entry.Finished.Sub(entry.Started)).Msg("base backup taken")
	return entry, nil
}

// compareSample compares a backup that relies on WAL summaries with the server's files.
func (o Options) compareSample(ctx context.Context, w *blocks.Writer, r result) error {
	sample := Sample{Open: o.Summaries.Open, Since: o.Parent.StartLSN, Start: r.start.lsn, Recent: true}
	for _, size := range r.sizes {
		sample.Size += size
	}
	pages, err := sample.Compare(ctx, w.Backup())
	if err != nil {
		return summariesError{err}
	}
	o.Logger.Debug().Int("pages", pages).Msg("a sample of the backup matches the server's files")
	return nil
}

// begin claims the backup's ID and reads the parent.
func (o Options) begin(ctx context.Context) (*blocks.Writer, error) {
	w, err := blocks.Begin(ctx, o.Repository, blocks.Options{
		ID: o.ID, Parent: o.Parent, PackSize: o.PackSize, ScratchDir: o.ScratchDir, Logger: o.Logger,
	})
	if errors.Is(err, backup.ErrExists) {
		return nil, fmt.Errorf("%w; use another name, or try again a second later", err)
	}
	return w, err
}

// entry returns the catalog entry of a backup, without its timestamps and the fields that
// blocks.Writer.Publish sets.
func (o Options) entry(src *source, r result) backup.Entry {
	_, name, _ := strings.Cut(o.ID, "-")
	e := backup.Entry{
		ID: o.ID, Name: name, Cluster: o.Cluster, ClusterID: o.ClusterID, Node: o.Node, Role: "primary",
		By: o.By, Job: o.Job,
		SystemID: src.systemID, Version: src.major, ServerVersion: src.version, SegmentSize: src.segmentSize,
		Timeline: r.start.timeline, StartLSN: r.start.lsn, StopLSN: r.stop, Checksums: src.checksums,
	}
	if src.isStandby {
		e.Role = "standby"
	}
	for _, t := range r.tablespaces {
		t.Size = r.sizes[t.OID]
		e.Tablespaces = append(e.Tablespaces, t)
	}
	return e
}

// deleteTimeout limits the deletion of a failed backup's objects.
const deleteTimeout = 30 * time.Second

// deleteFailed deletes the objects of a failed backup, even if ctx is done, to free space for WAL archiving. If the
// deletion fails, the repository lists the backup as incomplete.
func (o Options) deleteFailed(ctx context.Context) {
	ctx, cancel := context.WithTimeout(backup.WithoutRetry(context.WithoutCancel(ctx)), deleteTimeout)
	defer cancel()
	if err := o.Repository.DeleteBackup(ctx, o.ID); err != nil && !errors.Is(err, backup.ErrNotFound) {
		o.Logger.Warn().Err(err).Msg("could not delete the objects of a failed base backup; ram deletes them later")
	}
}
