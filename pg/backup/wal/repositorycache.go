package wal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ramhq/ram/pg/backup"
)

// errNoOwner is returned if a repository has lost its ram.json. Its file system may be unmounted, so the absence of a
// WAL file is inconclusive.
var errNoOwner = errors.New("the repository has lost its ram.json; make sure that its file system is mounted and that the URL is correct")

// repositoryCache keeps a repository open. It opens the repository on first use and reopens it after an error; the
// previous instance is closed when its last user has finished. It is safe for concurrent use.
type repositoryCache struct {
	open func(context.Context) (*backup.Repository, error)
	// opening is a semaphore of capacity 1: one caller opens the repository while the others wait.
	opening chan struct{}

	mu      sync.Mutex
	current *cachedRepository // nil before the first use and after an error
}

// cachedRepository is an open repository. The mutex of the cache guards users and dropped.
type cachedRepository struct {
	*backup.Repository
	owner   backup.Owner
	users   int
	dropped bool // the last user must close it

	// ownerReads is the number of reads of ram.json that checkOwner has started.
	ownerReads atomic.Uint64
	// lastCheck has capacity 1. It holds the latest result of checkOwner, and is empty during a read.
	lastCheck chan ownerCheck
}

// ownerCheck is the result of one read of ram.json. read is its sequence number.
type ownerCheck struct {
	read uint64
	err  error
}

func newRepositoryCache(open func(context.Context) (*backup.Repository, error)) *repositoryCache {
	return &repositoryCache{open: open, opening: make(chan struct{}, 1)}
}

// fileError is an error specific to one file. It does not cause the repository to be reopened.
type fileError struct{ error }

func (e fileError) Unwrap() error { return e.error }

// use calls f with the repository. If f fails with an error that reopening might fix, the next call reopens the
// repository.
func (c *repositoryCache) use(ctx context.Context, f func(*cachedRepository) error) error {
	r, err := c.acquire(ctx)
	if err != nil {
		return err
	}
	err = f(r)
	c.release(r, needsReopening(ctx, err))
	return err
}

// needsReopening reports whether reopening the repository might fix err.
func needsReopening(ctx context.Context, err error) bool {
	if err == nil || ctx.Err() != nil {
		return false
	}
	// The repository has responded if the error concerns a single file.
	_, ofFile := errors.AsType[fileError](err)
	missing := errors.Is(err, backup.ErrNotFound) || errors.Is(err, ErrNotFound)
	return !ofFile && !missing && !errors.Is(err, backup.ErrUnauthenticated)
}

func (c *repositoryCache) acquire(ctx context.Context) (*cachedRepository, error) {
	if r := c.acquireOpen(); r != nil {
		return r, nil
	}
	select {
	case c.opening <- struct{}{}:
		defer func() { <-c.opening }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r := c.acquireOpen(); r != nil { // another caller opened it in the meantime
		return r, nil
	}
	r, err := c.open(ctx)
	if err != nil {
		return nil, err
	}
	owner, err := r.Owner(ctx)
	if err != nil {
		r.Close()
		if errors.Is(err, backup.ErrNotFound) {
			return nil, errNoOwner
		}
		return nil, err
	}
	cached := &cachedRepository{Repository: r, owner: owner, users: 1, lastCheck: make(chan ownerCheck, 1)}
	cached.lastCheck <- ownerCheck{}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = cached
	return cached, nil
}

// acquireOpen returns the repository if it is open, and nil otherwise.
func (c *repositoryCache) acquireOpen() *cachedRepository {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current != nil {
		c.current.users++
	}
	return c.current
}

func (c *repositoryCache) release(r *cachedRepository, reopen bool) {
	c.mu.Lock()
	r.users--
	if reopen {
		r.dropped = true
		if c.current == r {
			c.current = nil
		}
	}
	last := r.dropped && r.users == 0
	c.mu.Unlock()
	if last {
		r.Close()
	}
}

// close closes the repository once it is no longer in use.
func (c *repositoryCache) close() {
	if r := c.acquireOpen(); r != nil {
		c.release(r, true)
	}
}

// checkOwner returns an error unless the repository exists and still belongs to the same cluster. Only then does the
// presence or absence of a file show whether the file is archived.
//
// Concurrent callers share one request, but each caller gets the result of a request that began after its own call.
func (r *cachedRepository) checkOwner(ctx context.Context) error {
	begun := r.ownerReads.Load()
	var last ownerCheck
	select {
	case last = <-r.lastCheck:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { r.lastCheck <- last }()
	if last.read > begun {
		return last.err
	}
	read := r.ownerReads.Add(1)
	err := r.compareOwner(ctx)
	if ctx.Err() == nil { // a cancellation concerns only this caller
		last = ownerCheck{read, err}
	}
	return err
}

func (r *cachedRepository) compareOwner(ctx context.Context) error {
	owner, err := r.Owner(ctx)
	if errors.Is(err, backup.ErrNotFound) {
		return errNoOwner
	}
	if err != nil {
		return err
	}
	if owner.ClusterID != r.owner.ClusterID || owner.SystemID != r.owner.SystemID {
		return fmt.Errorf("the repository now belongs to cluster %s (%s); configure another repository for "+
			"this cluster", owner.Cluster, owner.ClusterID)
	}
	return nil
}
