package wal

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// queueMissing makes a primary archive the files that it has and the repository lacks, but that PostgreSQL does not
// request. It runs until ctx is done.
//
// PostgreSQL does not request a file with a .done status, which clones and pg_rewind copy from other servers. Those
// files are looked up in the repository once per timeline. It requests a file without a status only when a checkpoint is
// about to remove it, which a replication slot can prevent indefinitely. A segment has no status after a crash, or if
// the promotion came between its switch record and the end of its padding.
func (a *Archiver) queueMissing(ctx context.Context) {
	// checked is the timeline for which the files with a .done status have been looked up, or zero.
	var checked pg.Timeline
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.newTimeline:
		case <-time.After(a.offer.nextScan()):
		}
		switch role := a.cfg.Role(); {
		case role == Primary && a.requested.Load() && a.cfg.Forwarder.begun(), role == ExternalPrimary:
			// A first request shows that archiving is enabled. Until all further destinations have a position (begun),
			// only requested files may be stored. An ExternalPrimary has its files archived by another tool.
			limited, cancel := context.WithTimeout(ctx, uploadTimeout)
			if timeline, err := a.queueMissingOnce(limited, role, checked); err != nil {
				a.cfg.Logger.Debug().Err(err).Msg("could not compare pg_wal with the repository; retrying")
			} else {
				checked = timeline
			}
			cancel()
		case role == Standby:
			// The node may be rewound or cloned before it is the primary again.
			checked = 0
		}
	}
}

// queueMissingOnce marks missing files as ready, and returns the server's timeline. It accesses the repository only
// for the role Primary, and not if that timeline is checked.
func (a *Archiver) queueMissingOnce(ctx context.Context, role Role, checked pg.Timeline) (pg.Timeline, error) {
	dir := a.cfg.Dir()
	status, err := a.readStatus(dir)
	if err != nil {
		return 0, err
	}
	local, err := readLocalWAL(a.cfg.User, dir)
	if err != nil {
		return 0, err
	}
	var done []string
	// A file without a status becomes ready immediately, and one with .done only if the repository lacks it.
	for _, file := range local.completeFiles(status) {
		switch {
		case status[file] == "":
			err = errors.Join(err, a.markReady(dir, file))
		case status[file] == doneSuffix && role == Primary && local.history.Timeline != checked:
			done = append(done, file)
		}
	}
	if role == ExternalPrimary {
		// The other tool's archive also needs a history file for each timeline number that ram has skipped.
		err = errors.Join(err, a.offerPlaceholder(local, status))
	}
	if err != nil || len(done) == 0 {
		return local.history.Timeline, err
	}
	return local.history.Timeline, a.repository.use(ctx, func(r *cachedRepository) error {
		_, missing, err := findStored(ctx, r, done)
		if err == nil {
			_, missing, err = findExpired(ctx, r, missing)
		}
		for _, file := range missing {
			err = errors.Join(err, a.markReady(dir, file))
		}
		return err
	})
}

// readStatus returns the extension of each file's status file.
func (a *Archiver) readStatus(dir string) (map[string]string, error) {
	entries, err := a.cfg.User.ReadDir(statusDir(dir))
	status := map[string]string{}
	for _, e := range entries { // .ready sorts after .done
		suffix := path.Ext(e.Name())
		status[strings.TrimSuffix(e.Name(), suffix)] = suffix
	}
	return status, err
}

// StoreLost stores the segments in pg_wal again that were archived, and that the repository has lost although a backup
// needs them. A segment counts as archived if it has a .done status, or is not after last, the primary's State.Last. The
// caller must have verified that the server's WAL is the cluster's.
//
// It returns ErrNoRole unless the node is a Primary or a Standby. A segment that cannot be stored does not keep it from
// storing the others.
func (a *Archiver) StoreLost(ctx context.Context, last string) error {
	if role := a.cfg.Role(); role != Primary && role != Standby {
		return ErrNoRole
	}
	status, err := a.readStatus(a.cfg.Dir())
	if err != nil {
		return err
	}
	local, err := readLocalWAL(a.cfg.User, a.cfg.Dir())
	if err != nil {
		return err
	}
	wasArchived := func(file string) bool {
		f, _ := pg.ParseWALFile(file)
		inHistory := f.Timeline <= local.history.Timeline && !local.isSuperseded(file)
		if !isSegment(file) || !inHistory || status[file] == "" {
			return false
		}
		// A standby releases a file only after it has read it back.
		return status[file] == doneSuffix || isSegment(last) && file <= last
	}
	archived, _ := partition(local.segments, wasArchived)
	if len(archived) == 0 {
		return nil
	}
	var lost []string
	var failures error
	err = a.repository.use(ctx, func(r *cachedRepository) error {
		_, missing, err := findStored(ctx, r, archived)
		if err != nil {
			return err
		}
		if _, missing, err = findExpired(ctx, r, missing); err != nil {
			return err
		}
		lost, _ = partition(missing, func(file string) bool {
			err := a.checkLostSegment(ctx, r, file)
			failures = errors.Join(failures, err)
			return err == nil
		})
		return nil
	})
	if err != nil {
		return err
	}
	for _, file := range lost {
		if err := a.store(ctx, file, a.cfg.Workers.compressors()); err != nil {
			failures = errors.Join(failures, err)
			continue
		}
		a.cfg.Logger.Warn().Str("file", file).Msg("stored a WAL segment again that the repository had lost")
	}
	return failures
}

// checkLostSegment returns an error unless the local copy of a segment is intact, and of the repository's history.
// Another node may have a better one, which a stored copy would keep out.
func (a *Archiver) checkLostSegment(ctx context.Context, r *cachedRepository, file string) error {
	if err := r.VerifyKey(ctx); err != nil {
		return err
	}
	if err := a.compareTimeline(ctx, r, file); err != nil {
		return fmt.Errorf("compare the history of WAL segment %s: %w", file, err)
	}
	f, err := a.cfg.User.OpenRegular(filepath.Join(a.cfg.Dir(), file))
	if err != nil {
		return err
	}
	defer f.Close()
	return checkRecords(f, file, r.owner.SystemID)
}

// completeFiles returns the files of the server's history that will not change. status has the extension of each file's
// status file. A segment of the current timeline is known to be complete if a later one has a status.
func (l localWAL) completeFiles(status map[string]string) (files []string) {
	var laterHasStatus bool
	for _, file := range slices.Backward(slices.Concat(l.histories, l.segments)) {
		f, _ := pg.ParseWALFile(file)
		// A superseded file is one that recovery along the server's history never reads.
		if l.isSuperseded(file) || f.Timeline > l.history.Timeline {
			continue
		}
		hasStatus := status[file] != ""
		ofEarlierTimeline := f.Timeline < l.history.Timeline
		isCompleteSegment := f.Kind == pg.WALSegment && laterHasStatus
		// PostgreSQL gives the history file of a promotion its status itself.
		isCompleteHistory := f.Kind == pg.TimelineHistoryFile && hasStatus
		if ofEarlierTimeline || isCompleteSegment || isCompleteHistory {
			files = append(files, file)
		}
		laterHasStatus = laterHasStatus || hasStatus
	}
	slices.Reverse(files)
	return files
}

// markReady makes PostgreSQL archive a file. It ignores a file whose content does not match its name, which would block
// all later ones.
func (a *Archiver) markReady(dir, file string) error {
	name, _ := pg.ParseWALFile(file)
	f, err := a.cfg.User.OpenRegular(filepath.Join(dir, file))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close()
	// Zero accepts any system identifier. A history file that only reserves a skipped timeline is never stored.
	if checkFile(f, name, 0) != nil || a.onlyReserves(name) {
		return nil
	}
	status := filepath.Join(statusDir(dir), file)
	if err := a.cfg.User.CreateFlag(status + readySuffix); err != nil {
		return err
	}
	a.cfg.Logger.Info().Str("file", file).Msg("archiving a WAL file that PostgreSQL has not requested")
	if a.cfg.Wake != nil {
		a.cfg.Wake()
	}
	// A checkpoint would remove a file with both.
	if err := a.cfg.User.Remove(status + doneSuffix); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// findStored divides WAL files into those that the repository has and those that it lacks, and keeps their order. It
// sends one request for each directory of the repository.
func findStored(ctx context.Context, r *cachedRepository, files []string) (stored, missing []string, err error) {
	prefixes := map[string]string{} // the common prefix of the objects in each directory
	for _, file := range files {
		object, err := backup.WALName(file)
		if err != nil {
			return nil, nil, err
		}
		prefix, ok := prefixes[path.Dir(object)]
		if !ok {
			prefix = object
		}
		for !strings.HasPrefix(object, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
		prefixes[path.Dir(object)] = prefix
	}
	found := map[string]bool{}
	err = listEach(ctx, r.Repository, slices.Collect(maps.Values(prefixes)), func(objects []backup.Object) error {
		for _, o := range objects {
			found[path.Base(o.Name)] = true
		}
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	stored, missing = partition(files, func(file string) bool { return found[file] })
	return stored, missing, nil
}

// findExpired divides WAL files into those that no backup needs and the others. The primary may have archived such a
// file long ago, and Expire may have deleted it since.
func findExpired(ctx context.Context, r *cachedRepository, files []string) (expired, needed []string, err error) {
	if len(files) == 0 {
		return nil, nil, nil
	}
	backups, err := r.Backups(ctx)
	if err != nil {
		return nil, nil, err
	}
	required, err := readRequired(ctx, r.Repository, backups)
	if err != nil {
		return nil, nil, err
	}
	needed, expired = partition(files, required.Contains)
	return expired, needed, nil
}

func partition(files []string, matches func(string) bool) (matching, others []string) {
	for _, file := range files {
		if matches(file) {
			matching = append(matching, file)
		} else {
			others = append(others, file)
		}
	}
	return matching, others
}
