package backup

import (
	"context"
	"errors"
	"fmt"
)

var (
	// errConflict indicates that another request is creating the object concurrently. A retry shows which of the two
	// requests succeeded.
	errConflict = fmt.Errorf("%w: another request is creating it", ErrUnavailable)
	// errNoConditions indicates that the server does not support conditional creation. The next attempt is
	// unconditional.
	errNoConditions = fmt.Errorf("%w: the server does not support conditional writes", ErrUnavailable)
)

// bucketUpload is an upload in progress. The object becomes visible only when commit completes it.
type bucketUpload struct {
	ctx      context.Context // derived from the caller's context
	cancel   context.CancelCauseFunc
	b        *bucket
	name     string
	ifAbsent bool
	parts    *parts
	done     bool
}

func (b *bucket) create(ctx context.Context, name string, o CreateOptions) (upload, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	u := &bucketUpload{ctx: ctx, cancel: cancel, b: b, name: name, ifAbsent: o.IfAbsent}
	if err := u.checkAbsent(); err != nil {
		cancel(nil)
		return nil, err
	}
	// b.unconditional is set once the server has rejected a conditional write; checkAbsent then replaces the condition.
	u.parts = b.parts(ctx, b.prefix+name, b.writeOptions(name, o.IfAbsent && !b.unconditional.Load()), o.Workers)
	return u, nil
}

// checkAbsent emulates IfAbsent for servers that do not support it. Another writer can create the object between the
// check and the end of the upload. However, the repository layout confines that race to writers of one cluster, and
// only the holder of the current term writes.
func (u *bucketUpload) checkAbsent() error {
	if !u.ifAbsent || !u.b.unconditional.Load() {
		return nil
	}
	there, err := u.b.exists(u.ctx, u.name)
	if err != nil {
		return err
	}
	if there {
		return fmt.Errorf("object %s: %w in %s", u.name, ErrExists, u.b.location)
	}
	return nil
}

func (u *bucketUpload) Write(p []byte) (int, error) {
	n, err := u.parts.Write(p)
	if err != nil {
		err = u.failure(err)
	}
	return n, err
}

// failure converts an error of the object store. If the server lacks conditional writes, failure also records that for
// all later uploads to the bucket.
func (u *bucketUpload) failure(err error) error {
	err = u.b.failure(u.ctx, u.name, err)
	switch {
	case u.ifAbsent && errors.Is(err, errNoConditions):
		u.b.unconditional.Store(true)
	case errors.Is(err, ErrNotFound): // for an upload, only the bucket can be missing
		return u.b.noBucket()
	}
	return err
}

func (u *bucketUpload) commit() error {
	if err := u.checkAbsent(); err != nil {
		return err
	}
	if err := u.parts.finish(); err != nil {
		return u.failure(err)
	}
	u.done = true
	u.cancel(nil)
	return nil
}

func (u *bucketUpload) abort() {
	if u.done {
		return
	}
	u.done = true
	u.cancel(errAborted)
	u.parts.cancel()
}
