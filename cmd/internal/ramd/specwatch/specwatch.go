// Package specwatch makes a spec file the source of truth: it reads the file whenever it
// changes, and proposes each complete edit to the Raft leader. Several hosts may have copies of
// the file; package filechange decides which version is applied.
//
// The baseline is the last content of this host's file that was not a pending edit. Compared with it and with the
// revisions, the file is current, stale (a later revision has replaced it) or edited.
package specwatch

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/source/filechange"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

const (
	// quietTime is how long a file must be unchanged before it is read, because editors write in several steps.
	quietTime = 200 * time.Millisecond
	// settleTime is how long an edit must stay the same before it is proposed. A spec can have several files, and be
	// valid while only some of them are written.
	settleTime = time.Second
	// maxDelay limits how long other changes in the same directory can delay reading the file.
	maxDelay = 2 * time.Second
	// pollInterval is how often the file is read without a notification, since some file systems send none.
	pollInterval = 10 * time.Second
	// revisionDelay is the time between a new revision and the next read of the file. The delay lets this host's copy
	// catch up, because copies on different hosts are rarely updated within the same second.
	revisionDelay = 3 * time.Second
	// retryDelay is the time before the file is read again after a transient error.
	retryDelay = time.Second
)

// Store provides the replicated cluster state.
type Store interface {
	Record() *state.Record
	// Changed returns a channel that is closed when the cluster state next changes.
	Changed() <-chan struct{}
}

// Config describes the file and the cluster. All fields are required.
type Config struct {
	Path string // path of the spec file
	Load func(context.Context) (specfile.Loaded, hclspec.Diagnostics, error)

	Node    string // the local node
	DataDir string // ramd's own directory
	Store   Store
	// IsMember reports whether this node belongs to the Raft group.
	IsMember func() bool
	// Propose submits an edit to the leader. The result describes what blocks the edit; it is empty if the edit was
	// applied.
	Propose func(context.Context, peer.SpecFileChange) (waitsFor string, err error)
	// ShowProblem reports in the cluster status why the file is not applied. An empty string clears the problem.
	ShowProblem func(string)
	// ReportEdit sets [state.Report.SpecFileEdit].
	ReportEdit func(string)
	Logger     zerolog.Logger
}

// Run watches the file until ctx is done. It returns an error only if the file system watcher closes unexpectedly.
func Run(ctx context.Context, cfg Config) error {
	events, err := fsnotify.NewWatcher()
	if err != nil {
		// The host may have run out of inotify instances (fs.inotify.max_user_instances). Fall back to polling.
		cfg.Logger.Warn().Err(err).Str("file", cfg.Path).Dur("interval", pollInterval).
			Msg("file system notifications are unavailable; polling the spec file instead")
		return run(ctx, cfg, &fsnotify.Watcher{})
	}
	defer events.Close()
	return run(ctx, cfg, events)
}

// run reads the file whenever events has an event, and periodically. The zero Watcher has no events.
func run(ctx context.Context, cfg Config, events *fsnotify.Watcher) error {
	w := watcher{Config: cfg, baseline: loadBaseline(cfg.Logger, cfg.DataDir)}
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	next := time.NewTimer(0)
	defer next.Stop()
	for {
		changed := w.Store.Changed()
		select {
		case <-ctx.Done():
			return nil
		case _, ok := <-events.Events:
			if !ok {
				return errors.New("the spec file watcher closed unexpectedly")
			}
			next.Reset(w.delay(time.Now()))
			continue
		case <-changed:
			if revision := w.Store.Record().Revision; revision != w.revision {
				w.revision = revision
				next.Reset(revisionDelay)
			}
			continue
		case err := <-events.Errors:
			w.Logger.Warn().Err(err).Str("file", w.Path).Msg("could not watch the spec file; polling it instead")
			continue
		case <-ticker.C:
		case <-next.C:
		}
		w.firstEvent = time.Time{}
		if retry := w.check(ctx); retry > 0 {
			next.Reset(retry)
		}
		w.watchDirs(events)
	}
}

// watcher holds the state between two checks of the file.
type watcher struct {
	Config
	baseline    filechange.Baseline
	lastProblem string    // most recently logged
	edit        string    // digest of the edit that is not applied yet; empty for none
	editedAt    time.Time // when edit was first read
	// awaiting is set if the current check has called await. awaitingSince is when the current series of such checks
	// began.
	awaiting      bool
	awaitingSince time.Time
	held          string // digest of the content that awaits approval
	dirs          []string
	revision      uint64 // the current revision when the cluster state was last read
	// firstEvent is the time of the first file system event since the file was read; zero if there was none.
	firstEvent time.Time
}

// delay returns how long to wait after an event before the file is read.
func (w *watcher) delay(now time.Time) time.Duration {
	if w.firstEvent.IsZero() {
		w.firstEvent = now
	}
	return min(quietTime, max(0, w.firstEvent.Add(maxDelay).Sub(now)))
}

// watchDirs watches the directories that contain the spec's files and the symbolic links to those files. A watch on a
// file itself would be lost when the file is replaced.
func (w *watcher) watchDirs(events *fsnotify.Watcher) {
	if events.Events == nil {
		return
	}
	for _, dir := range w.dirs {
		if !slices.Contains(events.WatchList(), dir) {
			// A directory that does not exist is retried at the next poll.
			_ = events.Add(dir)
		}
	}
	for _, dir := range events.WatchList() {
		if !slices.Contains(w.dirs, dir) {
			_ = events.Remove(dir)
		}
	}
}

// check reads the file and proposes an edit to the leader. It returns the delay before a retry, or zero to wait for the
// next event or poll.
func (w *watcher) check(ctx context.Context) time.Duration {
	if !w.IsMember() || !w.Store.Record().Formed() {
		return retryDelay
	}
	// A check that did not call await ends the series.
	if !w.awaiting {
		w.awaitingSince = time.Time{}
	}
	w.awaiting = false
	if rec := w.Store.Record(); w.edit != "" && rec.Spec != nil && w.edit == rec.Spec.Digest() {
		// Another host's proposal has applied the edit. The file may have been reverted since, which is a new edit.
		w.setBaseline(filechange.Baseline{Digest: w.edit, Revision: rec.Revision})
	}
	loaded, diagnostics, err := w.Load(ctx)
	w.dirs = dirsOf(w.Path, loaded)
	if lock := checkoutLock(w.Path); lock != "" {
		w.setEdit(nil)
		return w.await("spec file %s on node %s is not read while Git changes the work tree; if no git runs, remove %s",
			w.Path, w.Node, lock)
	}
	switch {
	case err != nil:
		w.setEdit(nil)
		w.problem("spec file %s on node %s cannot be read, nothing changes: %s", w.Path, w.Node, err)
		return 0
	case diagnostics.HasErrors():
		w.setEdit(nil)
		w.problem("spec file %s on node %s is not valid, nothing changes: %s", w.Path, w.Node, diagnostics.First())
		return 0
	}
	return w.decide(ctx, loaded)
}

// decide acts on a valid file. It returns the delay before a retry, as check does.
func (w *watcher) decide(ctx context.Context, loaded specfile.Loaded) time.Duration {
	rec, digest := w.Store.Record(), loaded.Spec.Digest()
	decision, baseline := filechange.Decide(rec, w.baseline, digest)
	w.setBaseline(baseline)
	if decision != filechange.Edited {
		w.setEdit(nil)
		if pending := rec.PendingSpec; decision == filechange.Current && pending != nil && pending.By == w.by() {
			return w.propose(ctx, loaded, digest) // withdraws the edit that awaits approval
		}
	}
	switch decision {
	case filechange.Current:
		w.applied(digest)
		return 0
	case filechange.Stale:
		w.problem("%s on node %s is a stale copy: it differs from revision %d, which an edit of the watched copies would "+
			"replace; bring it up to date, for example with ramctrl spec pull", w.Path, w.Node, rec.Revision)
		return 0
	}
	w.setEdit(loaded.Spec)
	if wait := settleTime - time.Since(w.editedAt); wait > 0 {
		return wait
	}
	if digest == w.held && rec.PendingSpec != nil {
		return 0 // Propose only once, or differing copies would replace each other forever.
	}
	return w.propose(ctx, loaded, digest)
}

// setEdit records and reports the file's unapplied edit; nil means none.
func (w *watcher) setEdit(edit *spec.Cluster) {
	var digest, public string
	if edit != nil {
		digest, public = edit.Digest(), edit.PublicDigest()
	}
	if digest != w.edit {
		w.edit, w.editedAt = digest, time.Now()
		w.ReportEdit(public)
	}
}

// await handles a blocker that is expected while the copies are being updated, and reports it as a problem only if it
// persists. await returns the delay before a retry, as check does.
func (w *watcher) await(format string, args ...any) time.Duration {
	if w.awaitingSince.IsZero() {
		w.awaitingSince = time.Now()
	}
	w.awaiting = true
	if time.Since(w.awaitingSince) < revisionDelay {
		return retryDelay
	}
	w.problem(format, args...)
	return 0
}

// by returns the author recorded for edits of this file.
func (w *watcher) by() string { return "watch on " + w.Node }

// propose submits an edit to the leader. It returns the delay before a retry, as check does.
func (w *watcher) propose(ctx context.Context, loaded specfile.Loaded, digest string) time.Duration {
	waitsFor, err := w.Propose(ctx, peer.SpecFileChange{
		Node: w.Node, Baseline: w.baseline, Positions: loaded.Positions,
		Apply: api.ApplyRequest{Spec: loaded.Spec, Source: loaded.Text(), Cause: state.TriggerWatch, By: w.by()},
	})
	switch {
	case api.HasStatus(err, http.StatusServiceUnavailable), api.HasStatus(err, http.StatusMisdirectedRequest):
		// There is no leader, or it is not ready.
		return retryDelay
	case api.HasStatus(err, http.StatusTooEarly):
		// A majority of the watched copies does not have the edit yet.
		return w.await("spec file %s on node %s is not applied yet: %s", w.Path, w.Node, err)
	case api.HasStatus(err, http.StatusConflict):
		w.problem("spec file %s on node %s was not applied: %s", w.Path, w.Node, err)
		return 0
	case err != nil:
		w.problem("spec file %s on node %s could not be sent to the leader, retrying: %s", w.Path, w.Node, err)
		return retryDelay
	case waitsFor != "":
		// The leader holds the edit until an operator approves it.
		w.held = digest
		w.ShowProblem(waitsFor)
		return 0
	}
	w.applied(digest)
	return 0
}

// applied records that the file matches the applied spec.
func (w *watcher) applied(digest string) {
	w.ShowProblem("")
	w.lastProblem, w.held = "", ""
	w.setEdit(nil)
	w.setBaseline(filechange.Baseline{Digest: digest, Revision: w.Store.Record().Revision})
}

func (w *watcher) setBaseline(now filechange.Baseline) {
	if w.baseline == now {
		return
	}
	w.baseline = now
	if err := statedir.WriteJSON(baselinePath(w.DataDir), now); err != nil {
		w.Logger.Warn().Err(err).Msg("could not save the version of the spec file; " +
			"after a restart of ramd its next edit may need ramctrl apply")
	}
}

// problem reports why the file is not applied: in the status, as an event, and once in the log.
func (w *watcher) problem(format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	w.ShowProblem(message)
	if message == w.lastProblem {
		return
	}
	w.lastProblem = message
	w.Logger.Warn().Msg(message)
}

func baselinePath(dataDir string) string { return filepath.Join(dataDir, "watched.json") }

// loadBaseline returns the zero value if no valid baseline is stored.
func loadBaseline(log zerolog.Logger, dataDir string) filechange.Baseline {
	last := statedir.ReadCache[filechange.Baseline](log, baselinePath(dataDir))
	if !strings.HasPrefix(last.Digest, "sha256:") {
		return filechange.Baseline{}
	}
	return last
}
