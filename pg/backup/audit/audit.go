// Package audit reads the objects that a repository retains, and records their damage in the repository.
//
// A pass reads every object once, and consists of turns, each of which ends when its budget is spent. It proceeds from the
// newest WAL to the oldest and then to the backups, so new WAL cannot prolong it.
package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
)

// Options selects the objects to read. The segments that are known to be damaged are always read.
type Options struct {
	// All reads every object.
	All bool
	// Bytes, as stored, and Time are the budget of a turn. There is no turn if they are zero.
	Bytes pg.Bytes
	Time  time.Duration
	// SuspectFrom and SuspectTo select the segments with WAL between those positions, on any timeline.
	SuspectFrom, SuspectTo pg.LSN
	// Suspects selects objects by name, with or without the extensions for compression and encryption.
	Suspects []string

	Node     string // for the results of damaged backups
	Workers  int    // determines the concurrent reads, as in backup.Transfers
	Progress func(read pg.Bytes)
}

// Result is the result of Run.
type Result struct {
	// Read is the stored size of the objects that were found intact or damaged, and Retained that of all objects.
	Read, Retained pg.Bytes
	// KeyError, if not nil, is the reason why this host's keys did not permit the check of some segments.
	KeyError error
}

// object is a segment, or an object of a backup.
type object struct {
	backup.Stored
	segment string // the file name, or empty
	checked bool
	fault   error
}

// run is the state of Run.
type run struct {
	Options
	Result
	repository  *backup.Repository
	record      backup.Audit
	history     wal.ClusterHistory
	segmentSize int64
	backups     []backup.Entry // those whose damage may be withdrawn
	objects     []object       // in the order of a pass
}

// Run reads objects of one system. Damage is no error: Run records it, and withdraws the damage of objects that are intact
// again. After an error, it still tries to record what it has found.
//
// Backups may be taken and deleted during a call. Calls may overlap too. If two of them record their findings at the same
// moment, a damaged segment may stay unknown until it is read again.
func Run(ctx context.Context, r *backup.Repository, o Options) (Result, error) {
	a := &run{Options: o, repository: r}
	if err := a.list(ctx); err != nil {
		return Result{}, err
	}
	err := a.readSelected(ctx)
	if err != nil {
		ctx = backup.WithoutRetry(ctx) // the outage has already been awaited
	}
	if listErr := a.listAgain(ctx); listErr != nil {
		return a.Result, cmp.Or(err, listErr)
	}
	return a.Result, cmp.Or(err, a.save(ctx))
}

// listAgain replaces the listing and the record with current ones, and keeps the results of the reads.
//
// Retention deletes a backup's entry, or marks it as standalone, before it deletes the objects. An object that was missing
// is therefore damaged only if a later listing still needs it. Damage that another call has recorded meanwhile may be newer
// than this call's read of the object, and so is never withdrawn.
func (a *run) listAgain(ctx context.Context) error {
	read := map[backup.Stored]object{}
	for _, o := range a.objects {
		if o.checked {
			read[o.Stored] = o
		}
	}
	earlier, earlierBackups := a.record, a.backups
	a.objects, a.backups = nil, nil
	if err := a.list(ctx); err != nil {
		return err
	}
	for i, o := range a.objects {
		result, wasRead := read[o.Stored]
		isUnchanged := a.record.Damaged[o.segment] == earlier.Damaged[o.segment]
		if wasRead && (isUnchanged || result.fault != nil) {
			a.objects[i] = result
		}
	}
	a.backups = slices.DeleteFunc(a.backups, func(e backup.Entry) bool {
		i := slices.IndexFunc(earlierBackups, func(b backup.Entry) bool { return b.ID == e.ID })
		return i < 0 || e.HasDamageSince(earlierBackups[i])
	})
	if a.Bytes != 0 {
		// Only a turn advances the pass.
		a.record.Next = earlier.Next
	}
	return nil
}

// list finds the objects that the authentic backups need.
func (a *run) list(ctx context.Context) (err error) {
	if a.record, err = a.repository.Audit(ctx); err != nil {
		return err
	}
	entries, err := a.repository.Backups(ctx)
	if err != nil {
		return err
	}
	// A survey reports unreadable records and history files, without an audit.
	if a.history, err = wal.ReadClusterHistory(ctx, a.repository, 0); errors.Is(err, backup.ErrUnavailable) {
		return err
	}
	needed := map[backup.Stored]bool{}
	oldest := pg.MaxLSN
	for _, e := range entries {
		if e.CheckUsable() != nil || e.Unauthenticated || !pg.ValidSegmentSize(e.SegmentSize) {
			continue
		}
		a.segmentSize = e.SegmentSize
		if !e.Retention.Standalone {
			oldest = min(oldest, e.StopLSN)
		}
		stored, err := a.repository.BackupObjects(ctx, e)
		if wal.IsUnusable(err) {
			continue
		} else if err != nil {
			return err
		}
		a.backups = append(a.backups, e)
		for _, s := range stored {
			needed[s] = true
		}
	}
	for s := range needed {
		a.objects = append(a.objects, object{Stored: s})
	}
	directories, err := a.repository.Segments(ctx, "")
	for _, d := range directories {
		for _, s := range d.Segments {
			if file := d.File(s); a.overlaps(file, oldest, pg.MaxLSN) {
				name, _ := backup.WALName(file)
				a.objects = append(a.objects, object{Stored: backup.Stored{Object: name, Size: int64(s.Size)}, segment: file})
			}
		}
	}
	slices.SortFunc(a.objects, func(x, y object) int { return cmp.Compare(y.Object, x.Object) })
	return err
}

// overlaps reports whether file is a segment with WAL between two positions.
func (a *run) overlaps(file string, from, to pg.LSN) bool {
	f, err := pg.ParseWALFile(file)
	if err != nil || a.segmentSize == 0 {
		return false
	}
	start := f.StartLSN(a.segmentSize)
	return start+pg.LSN(a.segmentSize) > from && start < to
}

// readSelected reads the objects that are selected regardless of the budget, and then those of the turn.
func (a *run) readSelected(ctx context.Context) error {
	var selected, turn []int
	for i, o := range a.objects {
		a.Retained += pg.Bytes(o.Size)
		isNamed := slices.ContainsFunc(a.Suspects, func(name string) bool { return strings.HasPrefix(o.Object, name) })
		switch {
		case a.All, isNamed, a.record.Damaged[o.segment] != "", a.overlaps(o.segment, a.SuspectFrom, a.SuspectTo):
			selected = append(selected, i)
		case a.record.Next == "", o.Object <= a.record.Next:
			turn = append(turn, i)
		}
	}
	for batch := range slices.Chunk(selected, backup.Transfers(a.Workers)) {
		if err := a.read(ctx, batch); err != nil {
			return err
		}
	}
	if a.Bytes == 0 {
		return nil
	}
	limit, deadline := a.Read+a.Bytes, time.Now().Add(a.Time)
	for batch := range slices.Chunk(turn, backup.Transfers(a.Workers)) {
		a.record.Next = a.objects[batch[0]].Object
		if a.Read >= limit || time.Now().After(deadline) {
			return nil
		}
		if err := a.read(ctx, batch); err != nil {
			return err
		}
	}
	a.record.Next = ""
	return nil
}

// read checks the objects with the given indexes concurrently. It returns an error if the state of one is unknown.
func (a *run) read(ctx context.Context, batch []int) (unknown error) {
	errs := make([]error, len(batch))
	var reads sync.WaitGroup
	for n, i := range batch {
		reads.Go(func() {
			if o := a.objects[i]; o.segment != "" {
				errs[n] = a.history.CheckSegment(ctx, a.repository, o.segment, a.segmentSize)
			} else {
				errs[n] = restore.CheckObject(ctx, a.repository, o.Stored, nil)
			}
		})
	}
	reads.Wait()
	for n, i := range batch {
		err := errs[n]
		concernsKey := errors.Is(err, backup.ErrKey) || errors.Is(err, backup.ErrUnauthenticated)
		switch {
		case err != nil && !wal.IsUnusable(err):
			unknown = cmp.Or(unknown, err)
		case concernsKey && !a.hasKeyAround(ctx, i):
			a.KeyError = cmp.Or(a.KeyError, err)
		default:
			a.objects[i].checked = true
			a.objects[i].fault = err
			a.Read += pg.Bytes(a.objects[i].Size)
		}
	}
	a.Progress(a.Read)
	return unknown
}

// hasKeyAround reports whether this host has the key of the segments before and after the one with index i. age cannot
// distinguish a damaged header from another key, but no key is used for a single segment.
func (a *run) hasKeyAround(ctx context.Context, i int) bool {
	for _, o := range a.objects[max(i-1, 0):min(i+2, len(a.objects))] {
		if o.segment == "" || o.segment == a.objects[i].segment {
			continue
		}
		if authentic, err := a.repository.IsAuthentic(ctx, o.Object); !authentic || err != nil {
			return false
		}
	}
	return true
}

// save records the findings. For a read-only repository, it returns the first as an error.
func (a *run) save(ctx context.Context) error {
	// A segment that has expired is not among the objects, so its damage ends.
	segments := map[string]string{}
	intact := map[string]bool{}
	var ofBackups restore.DamageError
	for _, o := range a.objects {
		switch {
		case o.fault != nil && a.repository.ReadOnly():
			return o.fault
		case o.fault != nil && o.segment != "":
			segments[o.segment] = o.fault.Error()
		case o.fault != nil:
			ofBackups.Add(o.Object, o.fault)
		case o.checked:
			intact[o.Object] = true
		case a.record.Damaged[o.segment] != "":
			segments[o.segment] = a.record.Damaged[o.segment]
		}
	}
	if a.repository.ReadOnly() {
		return nil
	}
	if ofBackups.First != nil {
		if err := ofBackups.Record(ctx, a.repository, backup.Verification{At: time.Now().UTC(), Node: a.Node}); err != nil {
			return err
		}
	}
	if err := a.withdrawRepaired(ctx, intact); err != nil {
		return err
	}
	if a.Bytes == 0 && maps.Equal(segments, a.record.Damaged) {
		return nil
	}
	a.record.Damaged = segments
	if err := a.repository.SaveAudit(ctx, a.record); err != nil {
		return fmt.Errorf("record the state of the archive: %w", err)
	}
	return nil
}

// withdrawRepaired deletes the failed verification of each backup whose objects were damaged, and are now all intact.
func (a *run) withdrawRepaired(ctx context.Context, intact map[string]bool) error {
	for _, e := range a.backups {
		if !e.HasDamagedObjects() {
			continue
		}
		stored, err := a.repository.BackupObjects(ctx, e)
		if wal.IsUnusable(err) {
			continue // it is being deleted
		} else if err != nil {
			return err
		}
		if slices.ContainsFunc(stored, func(s backup.Stored) bool { return !intact[s.Object] }) {
			continue
		}
		if err := a.repository.DeleteVerification(ctx, e.ID); err != nil {
			return err
		}
	}
	return nil
}
