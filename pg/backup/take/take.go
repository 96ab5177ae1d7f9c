package take

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/ident"
)

// defaultWorkers leaves half of a large host's processors to the server. More than 16 cannot be kept busy, because the
// server sends the files in one stream.
func defaultWorkers() int {
	processors := runtime.GOMAXPROCS(0)
	return min(processors, max(processors/2, 4), 16)
}

// The valid range of the MAX_RATE option of BASE_BACKUP.
const (
	minMaxRate = 32 * pg.KB
	maxMaxRate = pg.GB
)

// Options configures Take.
type Options struct {
	// Repository receives the backup. The caller must have verified that it belongs to the cluster.
	Repository *backup.Repository
	// Conninfo and Password are used to connect to the server. The role must have the REPLICATION attribute.
	// application_name and connect_timeout have defaults.
	Conninfo pg.Conninfo
	Password string
	// ID is the new backup's identifier, from ident.NewID.
	ID string
	// Cluster, ClusterID, Node, By and Job are copied into the catalog entry.
	Cluster, ClusterID, Node, By string
	Job                          uint64
	// SystemID is the cluster's system identifier. Take rejects a server with a different one.
	SystemID pg.SystemID
	// MaxRate limits the transfer rate in bytes per second, from 32kB to 1GB. Zero means no limit.
	MaxRate pg.Bytes
	// Parent is the backup whose blocks are reused, or nil for a full backup. Any backup is valid as a parent, and the
	// new backup does not depend on its parent. If the parent cannot be read, Take logs a warning and takes a full
	// backup.
	Parent *backup.Entry
	// Descendant, if not zero, is a timeline whose history includes all WAL of Parent. If the backup starts on that
	// timeline, pages may be compared by their LSNs. The server's page size must be blocks.Size.
	Descendant pg.Timeline
	// Summaries, if not nil, requests an incremental backup from the server. It requires Parent and Descendant.
	Summaries *Summaries
	// InPlaceTablespaces must be set if the server has a tablespace that is a directory in pg_tblspc.
	InPlaceTablespaces bool
	// NonRelationFiles must be set if the server has files among its relations that are not PostgreSQL's. Before version
	// 17, it then verifies no page checksums.
	NonRelationFiles bool
	// PackSize is the uncompressed size of a pack. Zero means blocks.DefaultPackSize.
	PackSize pg.Bytes
	// ScratchDir is the directory for temporary files of about 0.4 % of the parent's size. If it is empty, os.TempDir is
	// used.
	ScratchDir string
	// Workers is the number of chunks that are compressed concurrently. Memory use grows with it. Zero derives it
	// from the number of processors.
	Workers int
	// Progress, if not nil, is called at most every 200 ms with the bytes received so far and the total. The total is
	// the server's estimate, and grows if the server sends more.
	Progress func(done, total pg.Bytes)
	Logger   zerolog.Logger
	// Now returns the current time. If nil, time.Now is used.
	Now func() time.Time
}

// Take takes a base backup, publishes it in the repository's catalog and returns its entry. If Take fails or ctx is
// canceled, no backup becomes visible. The repository then lists the backup as incomplete, and the next backup reuses
// its blocks. Take deletes those blocks only if the disk is full. If the ID is in use, Take returns backup.ErrExists
// and leaves the existing backup unchanged.
func Take(ctx context.Context, o Options) (backup.Entry, error) {
	o, err := o.withDefaults()
	if err != nil {
		return backup.Entry{}, err
	}
	entry, err := o.take(ctx)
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
	if o.MaxRate != 0 && (o.MaxRate < minMaxRate || o.MaxRate > maxMaxRate) {
		return o, fmt.Errorf("max_rate %s is out of range; PostgreSQL accepts %s to %s", o.MaxRate, minMaxRate, maxMaxRate)
	}
	if o.Workers <= 0 {
		o.Workers = defaultWorkers()
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Logger = o.Logger.With().Str("backup", o.ID).Logger()
	return o, nil
}

func (o Options) take(ctx context.Context) (entry backup.Entry, err error) {
	started := o.Now()
	src, err := connect(ctx, o.Conninfo, o.Password)
	if err != nil {
		return entry, err
	}
	defer src.close()
	if src.systemID != o.SystemID {
		return entry, fmt.Errorf("the server at %s has system identifier %s, but the cluster has %s: "+
			"it belongs to another cluster; check the node's address and data directory",
			o.Conninfo.Redacted(), src.systemID, o.SystemID)
	}
	// The server sends the backup's WAL last, so a temporary slot must retain it.
	if err := src.createSlot(ctx); err != nil {
		return entry, err
	}
	w, err := o.begin(ctx)
	if err != nil {
		return entry, err
	}
	defer w.Close()
	received, err := o.receive(w, src)
	if err != nil {
		return entry, err
	}
	entry = o.entry(src, received)
	// w.Parent is nil if the parent turned out to be unusable.
	if w.Parent() != nil && entry.Timeline == o.Descendant {
		// A verification then samples the pages that have changed since the parent.
		entry.ParentStartLSN = o.Parent.StartLSN
	}
	if o.Summaries != nil {
		entry.Method = backup.MethodSummaries
		if err := o.compareSample(ctx, w, received); err != nil {
			return entry, err
		}
	}
	entry.Started, entry.Finished = started.UTC(), o.Now().UTC()
	if entry, err = w.Publish(entry); err != nil {
		return entry, advise(fmt.Errorf("publish: %w", err), src.role)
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
		ID: o.ID, Parent: o.Parent, PackSize: o.PackSize, Workers: o.Workers, ScratchDir: o.ScratchDir, Logger: o.Logger,
	})
	if errors.Is(err, backup.ErrExists) {
		return nil, fmt.Errorf("%w; use another name, or try again a second later", err)
	}
	// advise appends the operator's next action. No database role is involved in an error of the repository.
	return w, advise(err, "")
}

// entry returns the catalog entry of a received backup, without its timestamps and the fields that
// blocks.Writer.Publish sets.
func (o Options) entry(src *source, r result) backup.Entry {
	_, name, _ := strings.Cut(o.ID, "-")
	e := backup.Entry{
		ID: o.ID, Name: name, Cluster: o.Cluster, ClusterID: o.ClusterID, Node: o.Node, Role: "primary",
		By: o.By, Job: o.Job,
		SystemID: src.systemID, Version: src.major, ServerVersion: src.version, SegmentSize: src.segmentSize,
		Timeline: r.start.timeline, StartLSN: r.start.lsn, StopLSN: r.stop.lsn, Checksums: src.checksums,
	}
	if r.fromStandby {
		e.Role = "standby"
	}
	for _, t := range r.tablespaces {
		if t.isLinked() { // the files of an in-place tablespace belong to the data directory
			e.Tablespaces = append(e.Tablespaces, backup.Tablespace{OID: t.oid, Location: t.location, Size: r.sizes[t.oid]})
		}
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

// isLinked reports whether a tablespace is outside the data directory. In-place tablespaces have relative locations.
func (t tablespace) isLinked() bool { return strings.HasPrefix(t.location, "/") }
