package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// ObjectLock configures the locks on the objects of an S3 repository. The zero value sets none.
type ObjectLock struct {
	// Compliance selects compliance mode instead of governance mode.
	Compliance bool
	// Days is the minimum number of days for which an object stays locked, counted from its creation or from the last
	// call of ExtendLocks.
	Days int
}

const day = 24 * time.Hour

// at returns the lock for objects that are in use at the given time. The lock's expiry is rounded up to a multiple of
// an interval, so that locks need to be extended only once per interval. The interval is a quarter of Days, but at
// least a day and at most a week.
func (l ObjectLock) at(now time.Time) objstore.Lock {
	if l.Days == 0 {
		return objstore.Lock{}
	}
	interval := time.Duration(min(max(l.Days/4, 1), 7)) * day
	return objstore.Lock{Compliance: l.Compliance, Until: now.UTC().Add(time.Duration(l.Days) * day).Truncate(interval).Add(interval)}
}

const (
	// lockObject records the last run of ExtendLocks.
	lockObject = "lock.json"
	// checkPrefix is the name prefix of the objects that CheckWritable writes. They are locked only for checkLock.
	checkPrefix = "check-"
	// recheckPrefix is the name prefix of the objects that RecheckWritable writes.
	recheckPrefix = checkPrefix + "node-"
	checkLock     = time.Hour
	// concurrentLocks is the number of locks that are extended concurrently.
	concurrentLocks = 16
)

// lockRecord is the content of lockObject.
type lockRecord struct {
	Format int `json:"format"`
	// Until is the time until which all objects of the repository are locked.
	Until time.Time `json:"until"`
}

// writeOptions returns the settings of a new object. A storage class applies only to bulk data, because the small
// objects are read often, and cold classes charge for a minimum size.
func (b *bucket) writeOptions(name string, ifAbsent bool) objstore.WriteOptions {
	o := objstore.WriteOptions{IfAbsent: ifAbsent, Lock: b.config.Lock.at(time.Now())}
	switch plain := "/" + plainName(name); {
	case strings.HasPrefix(name, checkPrefix):
		// The test object of CheckWritable shows whether the store accepts the storage class and the lock. It is
		// deleted immediately, so its lock is short.
		if !strings.HasPrefix(name, recheckPrefix) {
			o.StorageClass = b.config.StorageClass
		}
		if b.config.Lock.Days > 0 {
			o.Lock.Until = time.Now().UTC().Add(checkLock).Truncate(time.Second)
		}
	case strings.HasSuffix(plain, ".pack"):
		o.StorageClass = b.config.StorageClass
	case strings.Contains(plain, "/"+walPrefix) && !strings.Contains(plain, "/"+historyPrefix):
		o.StorageClass = b.config.WALStorageClass
	}
	return o
}

// extendLock extends the lock of an object until at least l.Until.
func (b *bucket) extendLock(ctx context.Context, name string, l objstore.Lock) error {
	err := b.client.call(ctx, requestTimeout, func(ctx context.Context) error {
		return b.versioned.ExtendLock(ctx, b.prefix+name, l)
	})
	if err != nil {
		return b.failure(ctx, name, err)
	}
	return nil
}

// checkLock returns an error unless the lock of a new test object can be extended. That also detects a server that
// ignores the lock requested with an upload.
func (b *bucket) checkLock(ctx context.Context, name string) error {
	l := b.writeOptions(name, false).Lock
	if l.Until.IsZero() {
		return nil
	}
	l.Until = l.Until.Add(time.Minute)
	return b.extendLock(ctx, name, l)
}

// ExtendLocks locks every object of the repository, in all systems, for at least Config.Lock.Days from now. An object
// is locked when it is written, but backups, shared packs, WAL and ram.json must outlive that initial lock.
//
// ExtendLocks returns the number of objects. The result is zero if no lock is configured, or if an earlier call has
// locked the objects for long enough. It returns an error if the objects cannot be listed or a lock cannot be extended.
// It calls progress with the number of requests started so far and the total number of objects.
func (r *Repository) ExtendLocks(ctx context.Context, now time.Time, progress func(done, total int)) (int, error) {
	// top is the whole repository, including the systems that major upgrades have added.
	top := r.view(0, 0)
	b, isBucket := top.store.(*bucket)
	if !isBucket || b.config.Lock.Days == 0 {
		return 0, nil
	}
	l := b.config.Lock.at(now)
	// A record that cannot be read or authenticated only causes the work to be repeated.
	var last lockRecord
	lastErr := top.readRecord(ctx, lockObject, &last)
	// l.Until changes only once per interval; see at.
	if lastErr == nil && last.Until.Equal(l.Until) {
		return 0, nil
	}
	objects, err := top.List(ctx, "")
	if err != nil {
		return 0, err
	}
	objects = slices.DeleteFunc(objects, func(o Object) bool { return strings.HasPrefix(o.Stored, checkPrefix) })
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentLocks)
	for i, o := range objects {
		if groupCtx.Err() != nil {
			break
		}
		progress(i, len(objects))
		group.Go(func() error {
			// An object that was deleted since the listing needs no lock.
			if err := b.extendLock(groupCtx, o.Stored, l); err != nil && !errors.Is(err, ErrNotFound) {
				return fmt.Errorf("extend the lock of %w", err)
			}
			return nil
		})
	}
	if err := errors.Join(group.Wait(), ctx.Err()); err != nil {
		return 0, err
	}
	if errors.Is(lastErr, ErrFormat) {
		return len(objects), nil // a newer version's record is never replaced
	}
	return len(objects), top.writeRecord(ctx, lockObject, false, lockRecord{Format: formatVersion, Until: l.Until})
}

// ReadOnly reports whether the repository was opened with Config.AsOf.
func (r *Repository) ReadOnly() bool {
	b, isBucket := r.view(0, 0).store.(*bucket)
	return isBucket && !b.config.AsOf.IsZero()
}
