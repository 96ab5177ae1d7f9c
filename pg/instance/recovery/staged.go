package recovery

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strconv"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/history"
)

// Staged is the copy of a backup that a restore of the cluster prepares beside the node's data directory, while the
// node's server keeps running. Only temporary servers run on it, so it neither archives nor connects to anything.
//
// Each method brings the copy to one state. It continues from the present state if it can, and otherwise fetches the
// backup again. Except for SendWAL, the methods must not be called concurrently.
type Staged struct {
	r   *Recoverer
	dir *datadir.RestoreDir
}

// Staged returns the node's staged copy, which need not exist.
func (r *Recoverer) Staged() Staged { return Staged{r, r.dir.Restore} }

// StageOptions describe a staged copy.
type StageOptions struct {
	// Operation identifies the restore. Version increases with each of its requests.
	Operation, Version uint64
	// SystemID, Fetch and Copy are as in RestoreOptions. If Fetch is nil, the copy must not need to start over.
	SystemID pg.SystemID
	Fetch    FetchFunc
	Copy     bool
	// MinTimeline is the exact timeline for Promote. Target.Timeline must be lower, and is required unless the target is
	// the end of the backup.
	RecoveryOptions
	// Limits has the cluster's values of the settings that a hot standby needs at least as high as its primary, and
	// of private.OriginsSetting.
	Limits map[string]int64
}

// Branch is the WAL that Staged.Promote has written. It ends with a shutdown checkpoint. One node promotes its copy,
// and the other nodes replay the branch.
type Branch struct {
	// ID is random. It stays the same when a copy is promoted again.
	ID string `json:"id"`
	// Checkpoint is the start of the last record, which is on Timeline.
	Timeline   pg.Timeline `json:"timeline"`
	Checkpoint pg.LSN      `json:"checkpoint"`
}

// stage is the durable state of a staged copy.
type stage string

const (
	stageNone      stage = "" // the copy is absent, or has files that were not flushed
	stageFetched   stage = "fetched"
	stageReplayed  stage = "replayed" // still in recovery
	stagePromoted  stage = "promoted"
	stageFollowing stage = "following"
)

// stageFile is the content of the file stage.json. It records the target of the last replay, and the position that was
// reached.
type stageFile struct {
	Stage   stage  `json:"stage"`
	Version uint64 `json:"version"`
	// Target is the target of stageReplayed.
	Target Target `json:"target,omitzero"`
	// Reached is where replay has stopped. In stagePromoted, its Timeline is that of the first promotion.
	Reached datadir.Recovered `json:"reached,omitzero"`
	Branch  Branch            `json:"branch,omitzero"`
}

func (s Staged) file() string { return filepath.Join(s.dir.Path(), "stage.json") }

// load returns stageNone if the copy belongs to another operation, or its state cannot be read. Such a copy is never
// activated, and is fetched again.
func (s Staged) load(operation uint64) stageFile {
	if id, _ := s.dir.Operation(); id != operation {
		return stageFile{}
	}
	f, err := s.readStageFile()
	if err != nil {
		s.r.dir.Logger.Warn().Err(err).Str("file", s.file()).
			Msg("could not read the state of the staged data of a restore; that data is not used")
		return stageFile{}
	}
	return f
}

// readStageFile returns the zero value if the file does not exist.
func (s Staged) readStageFile() (f stageFile, err error) {
	text, exists, err := s.r.dir.User.ReadFile(s.file())
	if err != nil || !exists {
		return f, err
	}
	err = strictjson.Decode(text, &f)
	return f, err
}

func (s Staged) save(f stageFile) error {
	text, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return s.r.dir.User.WriteFile(s.file(), text)
}

// change calls modify, which runs servers without fsync, and records f once the files are durable again.
func (s Staged) change(ctx context.Context, o StageOptions, f *stageFile, modify func() error) error {
	// Record stageNone first, so that an interrupted change is never resumed.
	if err := s.save(stageFile{Version: o.Version}); err != nil {
		return err
	}
	if err := s.r.withWriteBack(ctx, s.dir.DataDir(), modify); err != nil {
		return err
	}
	report(o.Progress, RecoveryProgress{Phase: PhaseFlush})
	if err := s.r.flushTree(s.dir.DataDir()); err != nil {
		return err
	}
	f.Version = o.Version
	return s.save(*f)
}

// IsAhead reports whether the copy has been changed for a later request than the given one.
func (s Staged) IsAhead(operation, version uint64) bool {
	id, _ := s.dir.Operation()
	return id > operation || s.load(operation).Version > version
}

// IsComplete reports whether Promote or Follow has completed the copy, so that it can be activated.
func (s Staged) IsComplete(operation uint64) bool { return s.load(operation).Branch.ID != "" }

// History returns the timeline history of a promoted copy, or an error if it cannot be read.
func (s Staged) History(b Branch) (pg.TimelineHistory, error) {
	h, _, err := history.Read(s.r.dir.User, s.dir.DataDir(), b.Timeline)
	return h, err
}

// Discard removes the copy, if there is one.
func (s Staged) Discard() error {
	if err := datadir.RemoveIfExists(s.r.dir.User, s.file()); err != nil {
		return err
	}
	return s.dir.Discard()
}

// Fetch writes the files of the backup, unless the copy has them. It returns the errors of Restore for a data directory
// that must not be replaced.
func (s Staged) Fetch(ctx context.Context, o StageOptions) error {
	_, err := s.resume(ctx, o, func(stageFile) bool { return true })
	return err
}

// resume returns the state of the copy. Unless that is usable, it fetches the backup first.
func (s Staged) resume(ctx context.Context, o StageOptions, usable func(stageFile) bool) (stageFile, error) {
	f := s.load(o.Operation)
	if f.Stage == stageFetched {
		return f, nil // nothing has been replayed yet
	}
	if f.Stage != stageNone && usable(f) {
		return f, nil
	}
	if o.Fetch == nil {
		return f, fmt.Errorf("the staged data is no longer in %s", s.dir.Path())
	}
	// Fail early if the node's data directory must not be replaced. Activation gives it a new generation (version
	// number), for which the highest value stands here.
	if _, err := s.r.dir.CheckReplaceable(ctx, math.MaxUint64, o.SystemID); err != nil {
		return f, err
	}
	if err := s.Discard(); err != nil {
		return f, err
	}
	if err := s.dir.Create(o.Operation); err != nil {
		return f, err
	}
	report(o.Progress, RecoveryProgress{Phase: PhaseFetch})
	if err := s.r.fetch(ctx, s.dir.DataDir(), o.Fetch, o.SystemID); err != nil {
		return f, err
	}
	// If the node's pg_wal is a link to another disk, the staged WAL moves there too.
	if err := s.dir.LinkWAL(); err != nil {
		return f, err
	}
	f = stageFile{Stage: stageFetched, Version: o.Version}
	return f, s.save(f)
}

func (s Staged) server(o StageOptions) *tempServer {
	return &tempServer{
		r: s.r, dir: s.dir.DataDir(), aux: s.dir.Path(), name: "restore", port: s.r.tempPort(stagePort),
		progress: o.Progress, buffers: o.Buffers,
	}
}

// Promote recovers the copy to the target, and leaves a cleanly shut down primary on the timeline o.MinTimeline. A copy
// that is already promoted only begins that timeline, and updates the superuser's password. The errors are those of
// Restore.
func (s Staged) Promote(ctx context.Context, o StageOptions) (datadir.Recovered, Branch, error) {
	if err := o.check(); err != nil {
		return datadir.Recovered{}, Branch{}, err
	}
	f, err := s.resume(ctx, o, func(f stageFile) bool { return f.Stage == stagePromoted })
	if err != nil || f.Branch.Timeline == o.MinTimeline {
		return f.Reached, f.Branch, err
	}
	err = s.change(ctx, o, &f, func() error { return s.promote(ctx, o, &f) })
	return f.Reached, f.Branch, err
}

// promote does the work of Promote, and updates f.
func (s Staged) promote(ctx context.Context, o StageOptions, f *stageFile) error {
	server := s.server(o)
	// PostgreSQL must not choose a lower number even temporarily, because the running cluster may use it.
	err := errors.Join(server.deriveSettings(ctx), history.Reserve(s.r.dir.User, server.dir, o.MinTimeline))
	switch {
	case err != nil:
	case f.Stage == stagePromoted:
		server.afterRecovery = func(ctx context.Context, s *tempServer) error { return s.setSuperuserPassword(ctx) }
		// Promote again at the end of the WAL. Zero follows the current timeline.
		_, err = s.r.promoteAtEnd(ctx, server, 0)
	default:
		f.Stage, f.Branch.ID = stagePromoted, rand.Text()
		f.Reached, err = s.r.recoverPrimary(ctx, server, o.RecoveryOptions, o.Copy)
	}
	if err != nil {
		return err
	}
	if err := server.lowerLimits(ctx, o.Limits); err != nil {
		return err
	}
	control, err := s.r.dir.Control.ReadIn(ctx, server.dir)
	if err != nil {
		return err
	}
	if control.Timeline != o.MinTimeline {
		return fmt.Errorf("the new timeline is %d, but must be %d", control.Timeline, o.MinTimeline)
	}
	f.Branch.Timeline, f.Branch.Checkpoint = control.Timeline, control.Checkpoint
	// The temporary server does not archive, so the node's own server must archive the files of the new timelines.
	return s.r.markForArchive(server.dir, control, f.Reached.Timeline)
}

// lowerLimits runs a promoted server once more if it has used higher settings than limits. Its standbys could not start
// otherwise. It returns an error if the data needs the higher settings.
func (s *tempServer) lowerLimits(ctx context.Context, limits map[string]int64) error {
	lowered := false
	for name, limit := range limits {
		if used, _ := strconv.ParseInt(s.settings[name], 10, 64); used > limit {
			s.settings[name], lowered = strconv.FormatInt(limit, 10), true
		}
	}
	if !lowered {
		return nil
	}
	if err := s.startOnce(ctx); err != nil {
		return fmt.Errorf("start the restored data with the cluster's settings: %w; raise the parameter in the spec", err)
	}
	return s.stop(ctx)
}

// Activate replaces the stopped data directory with the copy of an operation that ends with b. Of o, it uses Generation,
// SystemID, Retain, Diverged and Files. It returns an error if there is no such copy, and otherwise those of Restore.
func (s Staged) Activate(ctx context.Context, operation uint64, b Branch, o RestoreOptions) error {
	d := s.r.dir
	return d.Change(func() error {
		// done is true if an earlier call has already put the copy in place.
		if done, err := d.CheckReplaceable(ctx, o.Generation, o.SystemID); done || err != nil {
			return err
		}
		f := s.load(operation)
		if f.Branch.ID == "" || f.Branch != b {
			return fmt.Errorf("the staged data of operation %d is no longer in %s", operation, s.dir.Path())
		}
		// The cluster has written on its previous timeline since the copy was promoted. The archive takes the
		// modification time of a history file for the beginning of its timeline, so that time is renewed.
		if err := history.MarkCurrent(d.User, s.dir.DataDir(), f.Branch.Timeline); err != nil {
			return err
		}
		m := datadir.Marker{Cluster: d.Cluster, Node: d.Node, Generation: o.Generation, Restored: &f.Reached}
		return s.dir.SwapIn(datadir.Build{Marker: &m, Files: o.Files, Retain: o.Retain, Diverged: o.Diverged})
	})
}
