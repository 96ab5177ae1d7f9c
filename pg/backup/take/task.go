package take

import (
	"context"

	"github.com/ramhq/ram/pg/backup/blocks"
)

const (
	// maxTaskPieces limits the pieces of a task, so that the workers also share many small files.
	maxTaskPieces = 256
	// maxUnmappedTasks limits, for each worker, the tasks that are done but wait for an earlier one to enter the map.
	maxUnmappedTasks = 16
)

// piece is a directory, a part of a relation's file, or a whole file of another kind.
type piece struct {
	entry
	number int // of the part

	// A worker sets the following fields.
	parts    []blocks.Part
	vanished bool
}

// isLast reports whether no further piece belongs to the same entry.
func (p piece) isLast() bool { return p.kind != relationFile || p.number == blocks.Parts(p.size)-1 }

// listedSize returns the bytes that the piece had in the listing.
func (p piece) listedSize() int64 {
	if p.isLast() {
		return p.size - int64(p.number)*blocks.PartSize
	}
	return blocks.PartSize
}

// task is the work that a worker takes at once: consecutive pieces of about blocks.PartSize bytes in total.
type task struct {
	pieces []piece
	done   chan struct{} // closed when all pieces are stored
}

// distribute divides entries into tasks, sends each task to both channels, and closes the channels.
func distribute(ctx context.Context, entries []entry, tasks, inOrder chan<- *task) error {
	defer close(tasks)
	defer close(inOrder)
	for len(entries) > 0 {
		var batch []*task
		batch, entries = nextTasks(entries)
		for _, t := range batch {
			for _, to := range []chan<- *task{inOrder, tasks} {
				select {
				case to <- t:
				case <-ctx.Done():
					return context.Cause(ctx)
				}
			}
		}
	}
	return nil
}

// nextTasks returns the tasks for the first entries, and the remaining entries. A large file of a relation has a task for
// each of its parts, and other entries share one.
func nextTasks(entries []entry) (tasks []*task, rest []entry) {
	isLarge := func(e entry) bool { return e.kind == relationFile && e.size > blocks.PartSize }
	if first := entries[0]; isLarge(first) {
		for number := range blocks.Parts(first.size) {
			tasks = append(tasks, &task{pieces: []piece{{entry: first, number: number}}, done: make(chan struct{})})
		}
		return tasks, entries[1:]
	}
	t, size := &task{done: make(chan struct{})}, int64(0)
	for _, e := range entries {
		if isLarge(e) || size >= blocks.PartSize || len(t.pieces) == maxTaskPieces {
			break
		}
		t.pieces = append(t.pieces, piece{entry: e})
		size += e.size
	}
	return []*task{t}, entries[len(t.pieces):]
}
