package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg/backup/objstore"
)

const (
	// abandonAfter is how long a call may continue once its context is done. On a working file system it ends by then,
	// so that nothing changes after the caller has continued.
	abandonAfter = time.Second
	// maxAbandoned is the number of abandoned calls to a directory from which further ones fail immediately. Each
	// occupies a thread, and the runtime ends a process that has too many.
	maxAbandoned = 64
)

// abandonedCalls has an *atomic.Int32 for each directory. Like the threads that it counts, it belongs to the process,
// and outlasts the repositories.
var abandonedCalls sync.Map

// interruptible wraps a store whose calls may block. Like a request to an object store that has timed out, an abandoned
// call may take effect later.
//
// A system call on a hanging file system, such as a hard NFS mount without its server, cannot be interrupted. So each
// call runs in a goroutine, which is abandoned when its context ends.
type interruptible struct {
	store
	path      string
	abandoned *atomic.Int32
}

func newInterruptible(s store, path string) interruptible {
	count, _ := abandonedCalls.LoadOrStore(path, new(atomic.Int32))
	return interruptible{store: s, path: path, abandoned: count.(*atomic.Int32)}
}

var errHanging = fmt.Errorf("%w: its file system does not respond; check the mount and its server", ErrUnavailable)

// await returns the result of call, or errHanging if it has abandoned the call. In that case release, unless it is nil,
// runs once call has returned, and the caller must not use the variables that call writes.
func (s interruptible) await(ctx context.Context, call func() error, release func()) error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-result:
		return err
	case <-time.After(abandonAfter):
	}
	s.abandoned.Add(1)
	go func() {
		defer s.abandoned.Add(-1)
		<-result
		if release != nil {
			release()
		}
	}()
	return fmt.Errorf("repository %s: %w (%w)", s.path, errHanging, context.Cause(ctx))
}

// begin is await for the first call of an operation, which may be refused.
func (s interruptible) begin(ctx context.Context, call func() error, release func()) error {
	if s.abandoned.Load() >= maxAbandoned {
		return fmt.Errorf("repository %s: %w", s.path, errHanging)
	}
	return s.await(ctx, call, release)
}

func (s interruptible) remove(ctx context.Context, name string) error {
	return s.begin(ctx, func() error { return s.store.remove(ctx, name) }, nil)
}

func (s interruptible) versions(ctx context.Context, prefix string) (map[string]directoryVersion, error) {
	var versions map[string]directoryVersion
	call := func() (err error) {
		versions, err = s.store.versions(ctx, prefix)
		return err
	}
	if err := s.begin(ctx, call, nil); err != nil {
		return nil, err
	}
	return versions, nil
}

// walk implements store. An abandoned walk continues in the background, but no longer calls visit.
func (s interruptible) walk(ctx context.Context, prefix string, visit func(objstore.Object)) error {
	var mu sync.Mutex // guards returned, and is held during visit
	returned := false
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		returned = true
	}()
	visitUnlessAbandoned := func(o objstore.Object) {
		mu.Lock()
		defer mu.Unlock()
		if !returned {
			visit(o)
		}
	}
	return s.begin(ctx, func() error { return s.store.walk(ctx, prefix, visitUnlessAbandoned) }, nil)
}

func (s interruptible) open(ctx context.Context, name string, part objstore.Range) (io.ReadCloser, error) {
	r := &interruptibleReader{openFile: openFile{ctx: ctx, store: s}}
	r.release = func() {
		if r.from != nil {
			r.from.Close()
		}
	}
	call := func() (err error) {
		r.from, err = s.store.open(ctx, name, part)
		return err
	}
	if err := s.begin(ctx, call, r.release); err != nil {
		return nil, err
	}
	return r, nil
}

func (s interruptible) create(ctx context.Context, name string, o CreateOptions) (upload, error) {
	u := &interruptibleUpload{openFile: openFile{ctx: ctx, store: s}}
	u.release = func() {
		if u.to != nil {
			u.to.abort()
		}
	}
	call := func() (err error) {
		u.to, err = s.store.create(ctx, name, o)
		return err
	}
	if err := s.begin(ctx, call, u.release); err != nil {
		return nil, err
	}
	return u, nil
}

// openFile is an object that is being read or written.
type openFile struct {
	ctx     context.Context // passed to open or create
	store   interruptible
	release func() // closes the file; it may be called twice
	// buffer takes the place of the caller's memory, which an abandoned call must not use.
	buffer []byte
	// hung is the error of an abandoned call, which then owns the file and the buffer.
	hung atomic.Pointer[error]
}

// maxTransfer limits the buffer of an openFile, in bytes.
const maxTransfer = 256 << 10

// do runs a call on the file with await. Once a call has been abandoned, all later ones fail immediately.
func (f *openFile) do(call func() error) error {
	if hung := f.hung.Load(); hung != nil {
		return *hung
	}
	err := f.store.await(f.ctx, call, f.release)
	if errors.Is(err, errHanging) {
		f.hung.Store(&err)
	}
	return err
}

// transfer calls a Read or Write method with the buffer.
func (f *openFile) transfer(method func([]byte) (int, error)) (int, error) {
	var n int
	buffer := f.buffer
	err := f.do(func() (err error) {
		n, err = method(buffer)
		return err
	})
	if errors.Is(err, errHanging) {
		f.buffer = nil
		return 0, err
	}
	return n, err
}

type interruptibleReader struct {
	openFile
	from io.ReadCloser
}

func (r *interruptibleReader) Read(p []byte) (int, error) {
	size := min(len(p), maxTransfer)
	r.buffer = slices.Grow(r.buffer[:0], size)[:size]
	n, err := r.transfer(r.from.Read)
	return copy(p, r.buffer[:n]), err
}

func (r *interruptibleReader) Close() error { return r.do(r.from.Close) }

type interruptibleUpload struct {
	openFile
	to upload
}

func (u *interruptibleUpload) Write(p []byte) (written int, _ error) {
	for part := range slices.Chunk(p, maxTransfer) {
		u.buffer = append(u.buffer[:0], part...)
		n, err := u.transfer(u.to.Write)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (u *interruptibleUpload) commit() error { return u.do(u.to.commit) }

func (u *interruptibleUpload) abort() {
	_ = u.do(func() error { // an abandoned call aborts the upload when it returns
		u.to.abort()
		return nil
	})
}
