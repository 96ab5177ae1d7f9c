package wal

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// Destination identifies a place that receives WAL from the archive.
type Destination struct {
	Name string
	// URL is that of a repository. It is empty for a command.
	URL string
}

// positionPrefix is the prefix of the positions in a repository.
const positionPrefix = "destinations/"

// positionName returns the name of the object that has the destination's position. A repository at another URL has
// received nothing yet, whereas a command keeps its position when it is corrected.
func (d Destination) positionName() string {
	if d.URL == "" {
		return positionPrefix + d.Name
	}
	sum := sha256.Sum256([]byte(d.URL))
	return fmt.Sprintf("%s%s-%x", positionPrefix, d.Name, sum[:4])
}

// position records the files that a destination has received. It is a set, because files reach the archive out of
// order: uploads are concurrent, and a new primary archives segments of earlier timelines.
//
// File names are compared as strings. They sort by timeline, and a history file precedes its timeline's segments.
type position struct {
	// From is the first file that the destination needs.
	From string `json:"from"`
	// Received is sorted, and no range continues the previous one.
	Received []fileRange `json:"received,omitempty"`
	// Gap is the latest file that the archive lacked when the destination was to receive it.
	Gap incident `json:"gap,omitzero"`
	// Placeholders are the history files of skipped timeline numbers that a command has yet to receive. Received
	// already includes them, so that the command never gets two versions of a file.
	Placeholders []string `json:"placeholders,omitempty"`
	// Jump is the latest history file that a command has received after a skipped number that gets no placeholder.
	Jump incident `json:"jump,omitzero"`
}

// incident is a file after which the earlier backups of a destination no longer recover to the present.
type incident struct {
	File string    `json:"file"`
	At   time.Time `json:"at"`
}

// incidentPeriod is how long an incident is reported. ram cannot see the backup of another tool that settles it.
const incidentPeriod = 7 * 24 * time.Hour

// recent returns the file of an incident that is still reported, or an empty string.
func (i incident) recent() string {
	if time.Since(i.At) > incidentPeriod {
		return ""
	}
	return i.File
}

// fileRange is one history file, or consecutive segments of one timeline.
type fileRange struct {
	First string `json:"first"`
	Last  string `json:"last"`
}

// lacks reports whether a destination has yet to receive a file of the archive. Partial segments are never sent, because
// recovery does not read them. A repository needs all history files, even those from before its first segment.
func (p position) lacks(d Destination, file string) bool {
	f, err := pg.ParseWALFile(file)
	isHistory := f.Kind == pg.TimelineHistoryFile
	isRead := err == nil && (f.Kind == pg.WALSegment || isHistory)
	isHistoryForRepository := isHistory && d.URL != ""
	isWanted := file >= p.From || isHistoryForRepository
	if !isRead || !isWanted {
		return false
	}
	i := p.search(file)
	return i == len(p.Received) || file < p.Received[i].First
}

// search returns the index of the first range that does not end before a file.
func (p position) search(file string) int {
	i, _ := slices.BinarySearchFunc(p.Received, file, func(r fileRange, file string) int { return strings.Compare(r.Last, file) })
	return i
}

// with returns the position after the receipt of a file that it lacks. size is the size of that file in bytes. The file
// is merged with the adjacent ranges.
func (p position) with(file string, size int64) position {
	adjacent := func(before, after string) bool {
		f, _ := pg.ParseWALFile(before)
		return f.Kind == pg.WALSegment && pg.ValidSegmentSize(size) && pg.SegmentName(f.Timeline, f.Number(size)+1, size) == after
	}
	from := p.search(file)
	to, merged := from, fileRange{file, file}
	if to < len(p.Received) && adjacent(file, p.Received[to].First) {
		merged.Last = p.Received[to].Last
		to++
	}
	if from > 0 && adjacent(p.Received[from-1].Last, file) {
		from--
		merged.First = p.Received[from].First
	}
	p.Received = slices.Replace(slices.Clone(p.Received), from, to, merged)
	return p
}

// missingBefore returns the segment before a file if the destination lacks it although it has begun that timeline, and
// otherwise an empty string. size is the size of the file in bytes.
func (p position) missingBefore(d Destination, file string, size int64) string {
	earlier := p.From
	if i := p.search(file); i > 0 {
		earlier = max(earlier, p.Received[i-1].Last)
	}
	e, _ := pg.ParseWALFile(earlier)
	f, _ := pg.ParseWALFile(file)
	onOneTimeline := e.Kind == pg.WALSegment && f.Kind == pg.WALSegment && e.Timeline == f.Timeline
	if !onOneTimeline || !pg.ValidSegmentSize(size) {
		return ""
	}
	if before := pg.SegmentName(f.Timeline, f.Number(size)-1, size); p.lacks(d, before) {
		return before
	}
	return ""
}

// last returns the newest file that the destination has received, or an empty string.
func (p position) last() string {
	if len(p.Received) == 0 {
		return ""
	}
	return p.Received[len(p.Received)-1].Last
}

// maxPositionSize limits a stored position, in bytes. It grows by about 130 bytes with each timeline.
const maxPositionSize = 16 << 20

// readPosition returns backup.ErrNotFound if the destination has no position yet.
func readPosition(ctx context.Context, r *backup.Repository, d Destination) (p position, err error) {
	err = decodePosition(ctx, r, d, &p)
	temporary := errors.Is(err, backup.ErrUnavailable) || ctx.Err() != nil
	if err != nil && !errors.Is(err, backup.ErrNotFound) && !temporary {
		err = fmt.Errorf("the position of %s cannot be read: %w; if it is damaged or older than the repository's key, "+
			"delete the object %s%s, and take a new backup for that destination", d.Name, err, r.Prefix(), d.positionName())
	}
	return p, err
}

func decodePosition(ctx context.Context, r *backup.Repository, d Destination, p *position) error {
	in, err := r.Read(ctx, d.positionName())
	if err != nil {
		return err
	}
	defer in.Close()
	text, err := io.ReadAll(io.LimitReader(in, maxPositionSize))
	if err != nil {
		return err
	}
	return backup.DecodeJSON(text, p)
}

func writePosition(ctx context.Context, r *backup.Repository, d Destination, p position, o backup.CreateOptions) error {
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	_, err = r.Write(ctx, d.positionName(), text, o)
	return err
}

// deleteOtherPositions deletes all positions except those of the destinations.
func deleteOtherPositions(ctx context.Context, r *backup.Repository, destinations []Destination) error {
	others, err := r.ListFunc(ctx, positionPrefix, func(o backup.Object) bool {
		return !slices.ContainsFunc(destinations, func(d Destination) bool { return d.positionName() == o.Name })
	})
	for _, o := range others {
		err = errors.Join(err, r.Delete(ctx, o.Stored))
	}
	return err
}

// awaitedBy returns a function that reports whether any of the destinations has yet to receive a file.
func awaitedBy(ctx context.Context, r *backup.Repository, destinations []Destination) (func(file string) bool, error) {
	positions := map[Destination]position{}
	for _, d := range destinations {
		switch p, err := readPosition(ctx, r, d); {
		case err == nil:
			positions[d] = p
		case !errors.Is(err, backup.ErrNotFound):
			return nil, err
		}
	}
	return func(file string) bool {
		for d, p := range positions {
			if p.lacks(d, file) {
				return true
			}
		}
		return false
	}, nil
}

// Pending returns a function that reports whether a destination is still to receive a file from the archive in r, also
// one that has yet to be written. That is so for all files until it has received its first. Pending returns an error if
// the destination's position cannot be read.
func Pending(ctx context.Context, r *backup.Repository, d Destination) (func(file string) bool, error) {
	p, err := readPosition(ctx, r, d)
	if err != nil && !errors.Is(err, backup.ErrNotFound) {
		return nil, err
	}
	// The file of the latest gap was skipped, and is not awaited. It is still sent if the archive receives it later.
	return func(file string) bool { return p.last() == "" || p.lacks(d, file) && file != p.Gap.File }, nil
}
