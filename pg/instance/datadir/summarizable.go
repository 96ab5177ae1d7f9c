package datadir

import (
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/history"
)

// Summarizable reports whether pg_wal has the segments with which a WAL summarizer can reach the newest timeline. It
// returns an error if pg_wal or that timeline's history cannot be read.
//
// A summarizer begins on the oldest timeline that has a segment, and reads each timeline to its end under that timeline's
// own name. A promotion renames the last such segment to .partial, and a rewind or a clone can omit it. The result becomes
// true when checkpoints have removed the earlier segments. See GetOldestUnsummarizedLSN in walsummarizer.c.
func (w *WAL) Summarizable(segmentSize pg.Bytes) (bool, error) {
	entries, err := w.dir.User.ReadDir(filepath.Join(w.dir.Path, "pg_wal"))
	if err != nil {
		return false, err
	}
	segments := segmentSet{size: int64(segmentSize), names: map[string]bool{}, begins: map[pg.Timeline]pg.LSN{}}
	var newest pg.Timeline
	for _, entry := range entries { // in ascending order
		file, err := pg.ParseWALFile(entry.Name())
		if err != nil || file.Kind != pg.WALSegment {
			continue
		}
		segments.names[entry.Name()] = true
		if file.Timeline > newest {
			newest = file.Timeline
			segments.begins[newest] = file.StartLSN(segments.size)
		}
	}
	text, _, err := w.dir.User.ReadFile(history.Path(w.dir.Path, newest))
	if err != nil {
		return false, err
	}
	ancestors, err := pg.ParseHistoryFile(newest, string(text))
	if err != nil {
		return false, err
	}
	for i, ancestor := range ancestors {
		if _, hasSegment := segments.begins[ancestor.Timeline]; hasSegment {
			return segments.connects(ancestors[i:], newest), nil
		}
	}
	return true, nil
}

// segmentSet is a listing of the segments in pg_wal.
type segmentSet struct {
	size   int64
	names  map[string]bool
	begins map[pg.Timeline]pg.LSN // the start of each timeline's oldest segment
}

func (s segmentSet) has(timeline pg.Timeline, at pg.LSN) bool {
	return s.names[pg.SegmentName(timeline, uint64(at)/uint64(s.size), s.size)]
}

// connects reports whether no segment is missing between the oldest one of the first ancestor and the first one of newest.
func (s segmentSet) connects(ancestors pg.HistoryFile, newest pg.Timeline) bool {
	size := pg.LSN(s.size)
	begin := s.begins[ancestors[0].Timeline]
	for _, end := range ancestors {
		if end.LSN < begin {
			// The switchpoints decrease, so the summarizer would look for WAL that was never written.
			return false
		}
		for at := begin; at < end.LSN; at += size - at%size {
			if !s.has(end.Timeline, at) {
				return false
			}
		}
		begin = end.LSN
	}
	return s.has(newest, begin)
}
