package wal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// histories is the tree of a repository's timelines. ClusterHistory, RecoveryWindow, RequiredWAL and TimelineAt are all
// derived from it.
type histories struct {
	// known holds the parsed histories. Timeline 1 has none.
	known map[pg.Timeline]pg.TimelineHistory
	// origins holds the parent of each timeline that a history file mentions, and how the timeline branched off.
	origins map[pg.Timeline]pg.HistoryEntry
	// unreadable holds the errors of history files that exist but cannot be read.
	unreadable map[pg.Timeline]error
}

// of returns the history of a timeline. An unknown timeline has no ancestors.
func (h histories) of(t pg.Timeline) pg.TimelineHistory {
	if known, ok := h.known[t]; ok {
		return known
	}
	return pg.TimelineHistory{Timeline: t}
}

// latest returns the highest timeline that has a readable history, or zero.
func (h histories) latest() (latest pg.Timeline) {
	for t := range h.known {
		latest = max(latest, t)
	}
	return latest
}

// check returns an error if the history file of timeline t exists but is unreadable. If newer is set, it also checks
// later timelines, which may descend from t.
func (h histories) check(t pg.Timeline, newer bool) error {
	for _, other := range slices.Sorted(maps.Keys(h.unreadable)) {
		mayDescend := newer && other > t
		if other == t || mayDescend {
			return h.unreadable[other]
		}
	}
	return nil
}

// unreadableFrom returns the highest timeline from t on whose history file is unreadable, or zero.
func (h histories) unreadableFrom(t pg.Timeline) (highest pg.Timeline) {
	for other := range h.unreadable {
		if other >= t {
			highest = max(highest, other)
		}
	}
	return highest
}

// descendants returns the timeline of a backup and all that descend from the backup's end, the newest first.
func (h histories) descendants(e backup.Entry) []pg.Timeline {
	all := []pg.Timeline{e.Timeline}
	for t, history := range h.known {
		if t > e.Timeline && history.Contains(e.Timeline, e.StopLSN) {
			all = append(all, t)
		}
	}
	slices.Sort(all)
	slices.Reverse(all)
	return all
}

// add parses the history file of timeline t, and records the history of t and the origins of t and its ancestors. A
// malformed file is recorded as unreadable. A file without entries only reserves the timeline ID and is ignored.
func (h histories) add(t pg.Timeline, text string) {
	file, err := pg.ParseHistoryFile(t, text)
	if err != nil {
		h.unreadable[t] = fmt.Errorf("%s: %w", t.HistoryFileName(), err)
	} else if len(file) > 0 {
		h.known[t] = file.History(t)
	}
	// A file begins with that of its listed parent, which the repository may lack.
	for child := t; len(file) > 0; file = file[:len(file)-1] {
		// A timeline's own file takes precedence over those of its descendants. Effective corrects the parent of a
		// recovery that ended before it reached the timeline which it was to follow.
		if _, has := h.origins[child]; child == t || !has {
			effective := file.Effective()
			h.origins[child] = effective[len(effective)-1]
		}
		child = file[len(file)-1].Timeline
	}
}

func newHistories() histories {
	return histories{
		known: map[pg.Timeline]pg.TimelineHistory{}, origins: map[pg.Timeline]pg.HistoryEntry{},
		unreadable: map[pg.Timeline]error{},
	}
}

// historyPrefix is the prefix of the history files in a repository.
const historyPrefix = "wal/history/"

// readHistories reads and parses all history files in a repository. It returns an error if the repository is
// unavailable; damaged files are recorded in the result instead.
func readHistories(ctx context.Context, r *backup.Repository) (histories, error) {
	all := newHistories()
	objects, err := r.List(ctx, historyPrefix)
	if err != nil {
		return all, err
	}
	for _, o := range objects {
		f, err := pg.ParseWALFile(path.Base(o.Name))
		if err != nil || f.Kind != pg.TimelineHistoryFile {
			continue
		}
		text, err := readHistory(ctx, r, o.Name)
		switch {
		case err == nil:
			all.add(f.Timeline, text)
		case errors.Is(err, backup.ErrUnauthenticated):
			all.unreadable[f.Timeline] = fmt.Errorf("%w. A new backup (ramctrl backup create) replaces it if it is "+
				"consistent with the primary; delete it otherwise", err)
		case errors.Is(err, backup.ErrDamaged), errors.Is(err, backup.ErrKey),
			errors.Is(err, backup.ErrFormat), errors.Is(err, errHistoryTooLarge):
			all.unreadable[f.Timeline] = err
		default:
			return all, err
		}
	}
	return all, nil
}

var errHistoryTooLarge = errors.New("it is too large for a timeline history file")

func readHistory(ctx context.Context, r *backup.Repository, name string) (string, error) {
	in, err := r.Read(ctx, name)
	if err != nil {
		return "", err
	}
	return historyText(name, in)
}

// historyText reads the content of a history file and closes it.
func historyText(name string, in io.ReadCloser) (string, error) {
	defer in.Close()
	text, err := io.ReadAll(io.LimitReader(in, maxHistorySize+1))
	if err != nil {
		return string(text), err
	}
	if len(text) > maxHistorySize {
		return string(text), fmt.Errorf("%s: %w", name, errHistoryTooLarge)
	}
	return string(text), nil
}

// ReencryptHistories re-encrypts the history files and the key check object with the current key, so that an old key
// can be retired once no backup needs it. History files outlive all backups, and both restore and expiry depend on
// them. It stops at the first error from the repository.
func ReencryptHistories(ctx context.Context, r *backup.Repository) error {
	if err := r.ReencryptKeyCheck(ctx); err != nil {
		return err
	}
	objects, err := r.List(ctx, historyPrefix)
	if err != nil {
		return err
	}
	for _, o := range objects {
		if err := r.Reencrypt(ctx, o.Name); err != nil {
			return err
		}
	}
	return nil
}
