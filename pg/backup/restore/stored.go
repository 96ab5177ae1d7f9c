package restore

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// CheckStored verifies the size and SHA-256 of a backup's stored objects against the catalog. It is faster than a
// restore and needs no key. The progress function, if not nil, receives stored byte counts and is never called
// concurrently. If an object is missing or modified, the error wraps backup.ErrDamaged and includes the object name.
func CheckStored(ctx context.Context, r *backup.Repository, e backup.Entry, progress func(done, total pg.Bytes)) error {
	if err := e.CheckUsable(); err != nil {
		return err
	}
	if err := checkEntry(e); err != nil {
		return fmt.Errorf("backup %s: %w", e.ID, err)
	}
	objects := []backup.Stored{e.Manifest}
	total := e.Manifest.Size
	for _, p := range e.Parts {
		objects = append(objects, p.Stored)
		total += p.Size
	}
	var done atomic.Int64
	stop := reportProgress(progress, &done, total)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxDefaultWorkers)
	for _, object := range objects {
		group.Go(func() error { return checkObject(ctx, r, object, &done) })
	}
	if err := group.Wait(); err != nil {
		return fmt.Errorf("backup %s: %w", e.ID, err)
	}
	return nil
}

func checkObject(ctx context.Context, r *backup.Repository, expected backup.Stored, done *atomic.Int64) error {
	object, err := r.ReadStored(ctx, expected.Object)
	if errors.Is(err, backup.ErrNotFound) {
		return fmt.Errorf("%w: %w", backup.ErrDamaged, err)
	}
	if err != nil {
		return err
	}
	defer object.Close()
	hash := sha256.New()
	size, err := io.CopyBuffer(hash, &countingReader{from: object, done: done}, make([]byte, bufferSize))
	if err != nil {
		return fmt.Errorf("object %s: %w", expected.Object, err)
	}
	switch sum := hex.EncodeToString(hash.Sum(nil)); {
	case size != expected.Size:
		return fmt.Errorf("object %s: %w: it has %d bytes, the catalog lists %d", expected.Object, backup.ErrDamaged, size, expected.Size)
	case sum != expected.SHA256:
		return fmt.Errorf("object %s: %w: its SHA-256 is %s, the catalog lists %s", expected.Object,
			backup.ErrDamaged, sum, expected.SHA256)
	}
	return nil
}
