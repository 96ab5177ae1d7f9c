package backup

import (
	"context"
	"errors"
	"fmt"

	"github.com/ramhq/ram/pg/backup/objstore"
)

var (
	// errConflict: two are creating the object at this moment; the next attempt tells
	// who was first.
	errConflict = fmt.Errorf("%w: another request creates it at this moment", ErrUnavailable)
	// errNoConditions: the next attempt goes without a condition.
	errNoConditions = fmt.Errorf("%w: the server cannot create an object only if there is none", ErrUnavailable)
)

// bucketUpload is an object on its way. The store makes it visible when commit has
// told it that it is complete.
type bucketUpload struct {
	ctx      context.Context // of the upload: the caller's, watched, and cancelled by abort
	watch    *watch
	b        *bucket
	name     string
	ifAbsent bool
	parts    *parts
	done     bool
}

func (b *bucket) create(ctx context.Context, name string, ifAbsent bool) (upload, error) {
	ctx, watch := watched(ctx, b.patience.upload)
	u := &bucketUpload{ctx: ctx, watch: watch, b: b, name: name, ifAbsent: ifAbsent}
	if err := u.checkAbsent(); err != nil {
		watch.cancel(nil)
		return nil, err
	}
	u.parts = b.parts(ctx, b.prefix+name, objstore.WriteOptions{IfAbsent: ifAbsent && !b.unconditional.Load()})
	return u, nil
}

// checkAbsent stands in for a condition that the server does not know. Between it
// and the upload's end another may create the object: the layout leaves only writers
// of one cluster to race, and only the holder of its term writes.
func (u *bucketUpload) checkAbsent() error {
	if !u.ifAbsent || !u.b.unconditional.Load() {
		return nil
	}
	there, err := u.b.exists(u.ctx, u.name)
	if err == nil && there {
		err = fmt.Errorf("object %s: %w in %s", u.name, ErrExists, u.b.place)
	}
	return err
}

func (u *bucketUpload) Write(p []byte) (int, error) {
	u.watch.begin()
	n, err := u.parts.Write(p)
	u.watch.end()
	if err != nil {
		err = u.failure(err)
	}
	return n, err
}

func (u *bucketUpload) failure(err error) error {
	err = u.b.failure(u.ctx, u.name, err)
	switch {
	case u.ifAbsent && errors.Is(err, errNoConditions):
		u.b.unconditional.Store(true)
	case errors.Is(err, ErrNotFound): // only the bucket has to be there
		return u.b.noBucket()
	}
	return err
}

func (u *bucketUpload) commit() error {
	if err := u.checkAbsent(); err != nil {
		return err // and abort follows
	}
	u.done = true
	defer u.watch.cancel(nil)
	u.watch.begin()
	err := u.parts.finish()
	u.watch.end()
	if err != nil {
		err = u.failure(err)
		u.watch.cancel(errAborted)
		u.parts.cancel()
	}
	return err
}

func (u *bucketUpload) abort() {
	if u.done {
		return
	}
	u.done = true
	u.watch.cancel(errAborted)
	u.parts.cancel()
}
