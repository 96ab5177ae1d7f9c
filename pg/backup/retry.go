package backup

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"time"

	"github.com/ramhq/ram/pg/backup/objstore"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
)

// Retry configures retries during an object store outage. It applies to transient errors: connection failures,
// timeouts, throttling and server errors. Permanent errors, such as missing permissions or a missing bucket, are
// returned immediately. Retry has no effect on a directory repository. The zero value disables these retries.
type Retry struct {
	// For is how long each request is retried, counted from its first attempt.
	For time.Duration
	// Notify, if not nil, is called with the error of each attempt that will be retried. It must be safe for concurrent
	// use.
	Notify func(error) `json:"-"`
}

type withoutRetryKey struct{}

// WithoutRetry returns a context that disables the repository's Retry for its requests. Use it for work that is not
// worth waiting for, such as a cleanup that will run again later.
func WithoutRetry(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutRetryKey{}, true)
}

// The delay between attempts doubles from minRetryDelay up to maxRetryDelay.
const (
	minRetryDelay = time.Second
	maxRetryDelay = 15 * time.Second
)

// The time limits of one attempt.
const (
	requestTimeout = 2 * time.Minute // for a small request, or one Read of a download
	uploadTimeout  = 5 * time.Minute // for a few megabytes, including the driver's own retries
)

// errTimeout is the error of an attempt that has exceeded its time limit.
var errTimeout = errors.New("the request timed out")

// retryingClient limits the duration of each call of an objstore.Bucket, and retries the call according to a Retry.
// The bucket must wrap transient errors in objstore.ErrTemporary, and all of its calls must be safe to retry.
type retryingClient struct {
	objstore.Bucket
	retry Retry
}

// isTemporary reports whether a retry may succeed. A retried conditional request gets a conflict while the server is
// still processing the previous attempt.
func isTemporary(err error) bool {
	return errors.Is(err, objstore.ErrTemporary) || errors.Is(err, objstore.ErrConflict) || errors.Is(err, errTimeout)
}

// withRetries calls attempt until it succeeds, it fails permanently, or the retry period expires.
func (c retryingClient) withRetries(ctx context.Context, attempt func() error) error {
	deadline := time.Now().Add(c.retry.For)
	for retry := 0; ; retry++ {
		delay := backoff.Delay(minRetryDelay, maxRetryDelay, retry)
		err := attempt()
		if !isTemporary(err) || ctx.Err() != nil {
			return err
		}
		retriesDisabled := ctx.Value(withoutRetryKey{}) != nil
		if retriesDisabled || !time.Now().Before(deadline) {
			return err
		}
		if c.retry.Notify != nil {
			c.retry.Notify(err)
		}
		// The jitter spreads the retries of concurrent requests. Sleep returns false once ctx is done.
		if !clock.Sleep(ctx, delay/2+rand.N(delay/2)) {
			return err
		}
	}
}

// call is like withRetries, with a timeout for each attempt.
func (c retryingClient) call(ctx context.Context, timeout time.Duration, attempt func(context.Context) error) error {
	return c.withRetries(ctx, func() error {
		ctx, cancel := context.WithTimeoutCause(ctx, timeout, errTimeout)
		defer cancel()
		return orTimeout(ctx, attempt(ctx))
	})
}

// orTimeout returns errTimeout if the attempt failed because it timed out, and err otherwise.
func orTimeout(ctx context.Context, err error) error {
	if err != nil && errors.Is(context.Cause(ctx), errTimeout) {
		return errTimeout
	}
	return err
}

// Put implements objstore.Bucket.
func (c retryingClient) Put(ctx context.Context, key string, content []byte, o objstore.WriteOptions) error {
	return c.call(ctx, uploadTimeout, func(ctx context.Context) error {
		return c.Bucket.Put(ctx, key, content, o)
	})
}

// List implements objstore.Bucket.
func (c retryingClient) List(ctx context.Context, prefix, page string) (found []objstore.Object, next string, err error) {
	err = c.call(ctx, requestTimeout, func(ctx context.Context) (err error) {
		found, next, err = c.Bucket.List(ctx, prefix, page)
		return err
	})
	return found, next, err
}

// Delete implements objstore.Bucket.
func (c retryingClient) Delete(ctx context.Context, key string) error {
	return c.call(ctx, requestTimeout, func(ctx context.Context) error { return c.Bucket.Delete(ctx, key) })
}

// Begin implements objstore.Bucket.
func (c retryingClient) Begin(ctx context.Context, key string, o objstore.WriteOptions) (objstore.Upload, error) {
	u := retryingUpload{client: c}
	err := c.call(ctx, requestTimeout, func(ctx context.Context) (err error) {
		u.Upload, err = c.Bucket.Begin(ctx, key, o)
		return err
	})
	if err != nil {
		return nil, err
	}
	return u, nil
}

// retryingUpload retries Send and Finish. Cancel is not worth retrying.
type retryingUpload struct {
	objstore.Upload
	client retryingClient
}

// Send implements objstore.Upload.
func (u retryingUpload) Send(ctx context.Context, number int, part []byte) error {
	return u.client.call(ctx, uploadTimeout, func(ctx context.Context) error {
		return u.Upload.Send(ctx, number, part)
	})
}

// Finish implements objstore.Upload.
func (u retryingUpload) Finish(ctx context.Context, number int, last []byte) error {
	return u.client.call(ctx, uploadTimeout, func(ctx context.Context) error {
		return u.Upload.Finish(ctx, number, last)
	})
}

// Get implements objstore.Bucket.
func (c retryingClient) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, error) {
	d := &retryingDownload{ctx: ctx, client: c, key: key, wanted: r}
	if err := c.withRetries(ctx, d.open); err != nil {
		return nil, err
	}
	return d, nil
}

// errReplaced is returned if an object's content changed while its download was interrupted.
var errReplaced = errors.New("the object was replaced while it was read")

// retryingDownload restarts an interrupted download from the beginning and skips the bytes that it has already
// returned.
type retryingDownload struct {
	ctx    context.Context // passed to Get
	client retryingClient
	key    string
	wanted objstore.Range
	body   *watchedBody // nil after an error

	offset int64  // number of bytes returned
	crc    uint32 // CRC-32 of the bytes returned
}

// open starts a download and advances it to the offset.
func (d *retryingDownload) open() error {
	ctx, cancel := context.WithCancelCause(d.ctx)
	timer := time.AfterFunc(requestTimeout, func() { cancel(errTimeout) })
	r, err := d.client.Bucket.Get(ctx, d.key, d.wanted)
	timer.Stop()
	if err != nil {
		defer cancel(nil)
		return orTimeout(ctx, err)
	}
	body := &watchedBody{ctx: ctx, cancel: cancel, timer: timer, r: r}
	skipped := crc32.NewIEEE()
	_, err = io.CopyN(skipped, body, d.offset)
	// The part that was already returned must be the same, or the caller would receive a mixture of two objects.
	isShorter := err == io.EOF
	differs := err == nil && skipped.Sum32() != d.crc
	if isShorter || differs {
		err = errReplaced
	}
	if err != nil {
		body.Close()
		return err
	}
	d.body = body
	return nil
}

// Read implements io.Reader. After an error, it discards the body and the bytes of that call, so that the next attempt
// opens a new download.
func (d *retryingDownload) Read(p []byte) (n int, err error) {
	err = d.client.withRetries(d.ctx, func() (err error) {
		if d.body == nil {
			if err := d.open(); err != nil {
				return err
			}
		}
		n, err = d.body.Read(p)
		if err != nil && err != io.EOF {
			d.Close()
			n = 0
		}
		return err
	})
	d.offset, d.crc = d.offset+int64(n), crc32.Update(d.crc, crc32.IEEETable, p[:n])
	return n, err
}

// Close implements io.Closer.
func (d *retryingDownload) Close() error {
	body := d.body
	if body == nil {
		return nil
	}
	d.body = nil
	return body.Close()
}

// watchedBody is the response to one request, with a time limit on each Read.
type watchedBody struct {
	ctx    context.Context // the request's context
	cancel context.CancelCauseFunc
	timer  *time.Timer // cancels ctx with errTimeout
	r      io.ReadCloser
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.timer.Reset(requestTimeout)
	n, err := b.r.Read(p)
	b.timer.Stop()
	if err != io.EOF {
		err = orTimeout(b.ctx, err)
	}
	return n, err
}

func (b *watchedBody) Close() error {
	b.cancel(nil)
	return b.r.Close()
}
