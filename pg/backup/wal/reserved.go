package wal

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
)

// offerTimeout is how long a placeholder may block PostgreSQL's archiver, which sleeps for a minute after an error.
const offerTimeout = 90 * time.Second

// placeholderOffer is the state of offerPlaceholder for one file. The zero value means that none is offered.
type placeholderOffer struct {
	file  string
	since time.Time // zero while the offer is withdrawn
	// withdrawnAfter is the newest segment that had been archived when the offer was withdrawn.
	withdrawnAfter string
	repeated       bool
}

// nextScan returns the time until the next call of offerPlaceholder. It is short after an offer, because a takeover
// needs dozens of them.
func (o placeholderOffer) nextScan() time.Duration {
	if time.Since(o.since) < scanInterval {
		return 100 * time.Millisecond
	}
	return scanInterval
}

// offerPlaceholder makes PostgreSQL archive the placeholders between the current timeline and its parent, one at a time
// and in descending order. status is as for completeFiles.
//
// Without an archive block, PostgreSQL runs the archive_command itself, and the placeholders for skipped timeline
// numbers must pass through it. They are the files in pg_wal that reserve those numbers.
//
// Another server may have archived a real history file of the same name. Some commands then fail, and PostgreSQL would
// retry forever and keep all WAL. A placeholder is therefore only offered for a while.
func (a *Archiver) offerPlaceholder(local localWAL, status map[string]string) error {
	offer := &a.offer
	file := a.nextPlaceholder(local, status)
	if offer.file != file {
		*offer = placeholderOffer{file: file}
	}
	if file == "" {
		return nil
	}
	path := filepath.Join(statusDir(a.cfg.Dir()), file)
	isOffered := status[file] == readySuffix
	newest := newestArchivedSegment(status)
	// A placeholder is offered by giving it a .ready status. After offerTimeout the offer is withdrawn, and it is
	// repeated once a later segment has been archived. If that attempt also times out, the file is marked as done.
	switch {
	case isOffered && offer.since.IsZero():
		offer.since = time.Now() // by an earlier ramd
	case isOffered && time.Since(offer.since) < offerTimeout:
		// PostgreSQL may yet archive it.
	case isOffered && offer.repeated:
		// The command accepts other files, so it has one of this name, and its archive has no gap.
		a.cfg.Logger.Info().Str("file", file).Msg("archive_command rejects the placeholder of a skipped timeline; omitting it")
		return ignoreMissing(a.cfg.User.Rename(path+readySuffix, path+doneSuffix))
	case isOffered:
		// The command either rejects this file, or fails for all. The next segment shows which.
		*offer = placeholderOffer{file: file, withdrawnAfter: newest, repeated: true}
		return ignoreMissing(a.cfg.User.Remove(path + readySuffix))
	case !offer.repeated || newest > offer.withdrawnAfter:
		offer.since = time.Now()
		if err := a.cfg.User.CreateFlag(path + readySuffix); err != nil {
			return err
		}
		if a.cfg.Wake != nil {
			a.cfg.Wake()
		}
	}
	return nil
}

// nextPlaceholder returns the highest placeholder that has not been archived, or an empty string.
func (a *Archiver) nextPlaceholder(local localWAL, status map[string]string) string {
	current, ancestors := local.history.Timeline, local.history.Ancestors
	// PostgreSQL's search must never end at a placeholder, so the real file comes first.
	if len(ancestors) == 0 || status[current.HistoryFileName()] != doneSuffix {
		return ""
	}
	parent := ancestors[len(ancestors)-1].Timeline
	// A restore also skips the timelines that it abandons, whose real files a command might overwrite.
	if parent == current-1 || !a.beganByPromotion(current) {
		return ""
	}
	for t := current - 1; t > parent; t-- {
		file := t.HistoryFileName()
		isReserved := slices.Contains(local.histories, file) && status[file] != doneSuffix
		if isReserved && a.onlyReserves(pg.WALFile{Kind: pg.TimelineHistoryFile, Timeline: t}) {
			return file
		}
	}
	return ""
}

// beganByPromotion reports whether the history file of a timeline in pg_wal ends with a promotion, and not a restore.
func (a *Archiver) beganByPromotion(t pg.Timeline) bool {
	text, _, _ := a.cfg.User.ReadFile(filepath.Join(a.cfg.Dir(), t.HistoryFileName()))
	entries, err := pg.ParseHistoryFile(t, string(text))
	return err == nil && len(entries) > 0 && entries[len(entries)-1].Reason == pg.ReasonPromotion
}

func newestArchivedSegment(status map[string]string) (newest string) {
	for file, suffix := range status {
		if f, err := pg.ParseWALFile(file); err == nil && f.Kind == pg.WALSegment && suffix == doneSuffix {
			newest = max(newest, file)
		}
	}
	return newest
}

// ignoreMissing returns nil for the error of a status file that PostgreSQL has renamed meanwhile.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
