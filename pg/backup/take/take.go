package take

import (
	"context"
	"errors"
	"fmt"
	"path"
	"runtime"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/ident"
)

// DefaultPartSize is the default for Options.PartSize.
const DefaultPartSize = 128 * pg.MB

// maxDefaultWorkers caps the default number of workers, because a backup shares its host with the server.
const maxDefaultWorkers = 4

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
	// Cluster, Node, By and Job are copied into the catalog entry.
	Cluster, Node, By string
	Job               uint64
	// SystemID is the cluster's system identifier. Take rejects a server with a different one.
	SystemID pg.SystemID
	// MaxRate limits the transfer rate in bytes per second, from 32kB to 1GB. Zero means no limit.
	MaxRate pg.Bytes
	// PartSize is the approximate size of the files in one part. Zero means
	// DefaultPartSize. A file is never split.
	PartSize pg.Bytes
	// Workers is the number of chunks that are compressed concurrently. Memory use grows with it. Zero means one per
	// processor, up to 4.
	Workers int
	// Progress, if not nil, is called at most every 200 ms with the bytes received so far and the total. The total is
	// the server's estimate, and grows if the server sends more.
	Progress func(done, total pg.Bytes)
	Logger   zerolog.Logger
	// Now returns the current time. If nil, time.Now is used.
	Now func() time.Time
}

// Take takes a base backup, publishes it in the repository's catalog and returns its entry. If it fails or ctx is
// canceled, no backup becomes visible, and Take deletes the objects that it has stored. If the deletion also fails, the
// repository lists the backup as incomplete. If the ID is in use, Take returns backup.ErrExists and leaves the existing
// backup unchanged.
func Take(ctx context.Context, o Options) (backup.Entry, error) {
	o, err := o.withDefaults()
	if err != nil {
		return backup.Entry{}, err
	}
	started := o.Now()
	entry, ownsID, err := o.take(ctx, started)
	if err == nil {
		return entry, nil
	}
	if cause := context.Cause(ctx); cause != nil {
		err = fmt.Errorf("base backup %s was cancelled: %w", o.ID, cause)
	} else {
		err = fmt.Errorf("base backup %s: %w", o.ID, err)
	}
	if ownsID {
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
	if o.PartSize <= 0 {
		o.PartSize = DefaultPartSize
	}
	if o.Workers <= 0 {
		o.Workers = min(runtime.GOMAXPROCS(0), maxDefaultWorkers)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Logger = o.Logger.With().Str("backup", o.ID).Logger()
	return o, nil
}

// take takes and publishes the backup. On error, ownsID reports whether the repository may contain objects of this
// backup.
func (o Options) take(ctx context.Context, started time.Time) (entry backup.Entry, ownsID bool, err error) {
	existing, err := o.Repository.List(ctx, strings.TrimSuffix(backup.ManifestName(o.ID), "manifest"))
	if err != nil {
		return entry, false, advise(err, "")
	}
	if len(existing) > 0 {
		return entry, false, fmt.Errorf("%s: %w; use another name, or try again a second later", existing[0].Stored, backup.ErrExists)
	}
	src, err := connect(ctx, o.Conninfo, o.Password)
	if err != nil {
		return entry, false, err
	}
	defer src.close()
	if src.systemID != o.SystemID {
		return entry, false, fmt.Errorf("the server at %s has system identifier %s, but the cluster has %s: "+
			"it belongs to another cluster; check the node's address and data directory",
			o.Conninfo.Redacted(), src.systemID, o.SystemID)
	}
	if err := src.createSlot(ctx); err != nil {
		return entry, false, err
	}
	received, err := o.receive(ctx, src)
	if err != nil {
		// ErrExists means that another backup has stored the first part under this ID.
		return entry, !errors.Is(err, backup.ErrExists), err
	}
	entry = o.entry(src, received)
	entry.Started, entry.Finished = started.UTC(), o.Now().UTC()
	err = o.checkStored(ctx, entry)
	if err == nil {
		err = o.publish(ctx, entry)
	}
	if err != nil {
		return entry, true, advise(fmt.Errorf("publish: %w", err), src.role)
	}
	o.Logger.Info().Str("role", entry.Role).Stringer("start_lsn", entry.StartLSN).Stringer("stop_lsn", entry.StopLSN).
		Int("parts", len(entry.Parts)).Int64("size", entry.Size).Int64("stored", entry.Stored).
		Dur("took", entry.Finished.Sub(entry.Started)).Msg("base backup taken")
	return entry, true, nil
}

// checkStored returns an error if a stored object is missing or has the wrong size. That happens if the repository's
// file system was temporarily unmounted, or if another node considered this one dead and deleted the incomplete backup.
func (o Options) checkStored(ctx context.Context, entry backup.Entry) error {
	objects, err := o.Repository.List(ctx, path.Dir(entry.Manifest.Object)+"/")
	if err != nil {
		return err
	}
	sizes := make(map[string]int64, len(objects))
	for _, object := range objects {
		sizes[object.Stored] = object.Size
	}
	expected := []backup.Stored{entry.Manifest}
	for _, p := range entry.Parts {
		expected = append(expected, p.Stored)
	}
	for _, object := range expected {
		if size, found := sizes[object.Object]; !found || size != object.Size {
			return fmt.Errorf("object %s was stored and has disappeared from the repository, or was changed; "+
				"take another backup", object.Object)
		}
	}
	return nil
}

// publish makes the backup visible. An identical entry may already exist from an attempt whose response was lost. That
// counts as success, because no other backup has this ID.
func (o Options) publish(ctx context.Context, entry backup.Entry) error {
	err := o.Repository.Publish(ctx, entry)
	if !errors.Is(err, backup.ErrExists) {
		return err
	}
	published, readErr := o.Repository.Backup(ctx, o.ID)
	if readErr == nil && published.Manifest == entry.Manifest && published.Started.Equal(entry.Started) {
		return nil
	}
	return err
}

// entry returns the catalog entry of a received backup, without its timestamps.
func (o Options) entry(src *source, r result) backup.Entry {
	_, name, _ := strings.Cut(o.ID, "-")
	e := backup.Entry{
		ID: o.ID, Name: name, Cluster: o.Cluster, Node: o.Node, Role: "primary", By: o.By, Job: o.Job,
		SystemID: src.systemID, Version: src.major, ServerVersion: src.version, SegmentSize: src.segmentSize,
		Timeline: r.start.timeline, StartLSN: r.start.lsn, StopLSN: r.stop.lsn,
		Size: int64(r.size), Stored: int64(r.stored), Parts: r.parts, Manifest: r.manifest,
	}
	e.Compression, e.Encrypted = encoding(r.manifest)
	if r.fromStandby {
		e.Role = "standby"
	}
	for _, t := range r.tablespaces {
		if t.oid != 0 {
			e.Tablespaces = append(e.Tablespaces, backup.Tablespace{OID: t.oid, Location: t.location})
		}
	}
	return e
}

// encoding derives an object's encoding from its name. Uncompressed objects also use the gzip format, and are
// recognized by being at least as large as their content.
func encoding(o backup.Stored) (compression string, encrypted bool) {
	name, encrypted := strings.CutSuffix(o.Object, ".age")
	switch path.Ext(name) {
	case ".zst":
		compression = "zstd"
	case ".lz4":
		compression = "lz4"
	case ".gz":
		compression = "gzip"
		if o.Size >= o.Plain {
			compression = "none"
		}
	}
	return compression, encrypted
}

// deleteTimeout limits the deletion of a failed backup's objects.
const deleteTimeout = 30 * time.Second

// deleteFailed deletes the objects of a failed backup, even if ctx is done. It does not retry during an outage, which
// would delay a cancellation or shutdown. If the deletion fails, the repository lists the backup as incomplete.
func (o Options) deleteFailed(ctx context.Context) {
	ctx, cancel := context.WithTimeout(backup.WithoutRetry(context.WithoutCancel(ctx)), deleteTimeout)
	defer cancel()
	if err := o.Repository.DeleteBackup(ctx, o.ID); err != nil && !errors.Is(err, backup.ErrNotFound) {
		o.Logger.Warn().Err(err).Msg("could not delete the objects of a failed base backup; ram deletes them later")
	}
}
