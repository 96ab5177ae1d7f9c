package wal

import (
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// AuthenticateHistories adds a MAC to the timeline history files that were stored before the repository had a key.
// They never expire, and no later backup could be restored without them. A file is rewritten only if it is consistent
// with the history files in dir. dir is the pg_wal of a server in this cluster, and is read as the given user.
// Inconsistent and unreadable files are skipped without an error.
func AuthenticateHistories(ctx context.Context, r *backup.Repository, as sysuser.User, dir string) error {
	objects, err := r.List(ctx, historyPrefix)
	if err != nil {
		return err
	}
	var local []pg.TimelineHistory
	for _, o := range objects {
		f, err := pg.ParseWALFile(path.Base(o.Name))
		if err != nil || f.Kind != pg.TimelineHistoryFile {
			continue
		}
		authentic, err := r.IsAuthentic(ctx, o.Name)
		if err != nil {
			return err
		}
		if authentic {
			continue
		}
		if local == nil {
			local = localHistories(as, dir)
		}
		if err := authenticateHistory(ctx, r, o.Name, f.Timeline, local); err != nil {
			return err
		}
	}
	return nil
}

// authenticateHistory writes a history file again, which adds the MAC, if it agrees with the server's own histories.
func authenticateHistory(ctx context.Context, r *backup.Repository, name string, t pg.Timeline, local []pg.TimelineHistory) error {
	text, err := unauthenticatedHistory(ctx, r, name)
	if errors.Is(err, backup.ErrUnavailable) {
		return err
	}
	if err != nil {
		return nil // leave an unreadable file unchanged
	}
	stored, err := pg.ParseTimelineHistory(t, text)
	if err != nil || !isConsistent(stored, local) {
		return nil // leave the file unauthenticated
	}
	_, err = r.Write(ctx, name, []byte(text), backup.CreateOptions{})
	return err
}

// unauthenticatedHistory returns the text of a stored history file, even if it has no valid MAC.
func unauthenticatedHistory(ctx context.Context, r *backup.Repository, name string) (string, error) {
	in, err := r.ReadUnauthenticated(ctx, name)
	if err != nil {
		return "", err
	}
	return historyText(name, in)
}

// isConsistent reports whether h equals one of the known histories or is a prefix of one.
func isConsistent(h pg.TimelineHistory, known []pg.TimelineHistory) bool {
	for _, k := range known {
		before := k.Ancestors
		if k.Timeline != h.Timeline {
			i := slices.IndexFunc(k.Ancestors, func(a pg.Switchpoint) bool { return a.Timeline == h.Timeline })
			if i < 0 {
				continue
			}
			before = k.Ancestors[:i]
		}
		if slices.Equal(h.Ancestors, before) {
			return true
		}
	}
	return false
}

// localHistories returns the timeline histories in a pg_wal directory, skipping unreadable files.
func localHistories(as sysuser.User, dir string) []pg.TimelineHistory {
	list := []pg.TimelineHistory{}
	files, _ := as.ReadDir(dir)
	for _, file := range files {
		name, err := pg.ParseWALFile(file.Name())
		if err != nil || name.Kind != pg.TimelineHistoryFile {
			continue
		}
		if h, err := localHistory(as, dir, name.Timeline); err == nil {
			list = append(list, h)
		}
	}
	return list
}

// localHistory reads the history file of timeline t in a pg_wal directory.
func localHistory(as sysuser.User, dir string, t pg.Timeline) (pg.TimelineHistory, error) {
	f, err := as.OpenRegular(filepath.Join(dir, t.HistoryFileName()))
	if err != nil {
		return pg.TimelineHistory{}, err
	}
	text, err := historyText(t.HistoryFileName(), f)
	if err != nil {
		return pg.TimelineHistory{}, err
	}
	return pg.ParseTimelineHistory(t, text)
}

// RepairHistory stores a history file from dir, the pg_wal of a server in this cluster, unless the repository has a
// readable one. It does nothing for any other kind of file, or if the server lacks that history.
func RepairHistory(ctx context.Context, r *backup.Repository, as sysuser.User, dir, file string) error {
	name, err := pg.ParseWALFile(file)
	if err != nil || name.Kind != pg.TimelineHistoryFile {
		return nil
	}
	f, err := as.OpenRegular(filepath.Join(dir, file))
	if err != nil {
		return nil
	}
	text, err := historyText(file, f)
	if _, known, _ := ParseClusterHistory(name.Timeline, text); err != nil || !known {
		return err
	}
	if _, err := readHistory(ctx, r, historyPrefix+file); !IsUnusable(err) {
		return err
	}
	_, err = r.Write(ctx, historyPrefix+file, []byte(text), backup.CreateOptions{})
	return err
}
