package backup

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"time"

	"github.com/ramhq/ram/pg/backoff"
	"github.com/ramhq/ram/pg/backup/objstore"
	"github.com/ramhq/ram/pg/clock"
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

// retryingClient retries the calls of an objstore.Bucket according to a Retry. The bucket must wrap transient errors in
// objstore.ErrTemporary, and all of its calls must be safe to retry.
type retryingClient struct {
	objstore.Bucket
	retry    Retry
	timeouts timeouts // per attempt
}

// retryOutages enables retries for the bucket. It must be called before first use.
func (b *bucket) retryOutages(retry Retry) {
	if retry.For <= 0 {
		return
	}
	b.client = retryingClient{Bucket: b.client, retry: retry, timeouts: b.timeouts}
	b.timeouts.request += retry.For
	b.timeouts.upload += retry.For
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
		if !isTemporary(err) || ctx.Err() != nil || ctx.Value(withoutRetryKey{}) != nil || time.Now().After(deadline) {
			return err
		}
		if c.retry.Notify != nil {
			c.retry.Notify(err)
		}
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
	return c.call(ctx, c.timeouts.upload, func(ctx context.Context) error {
		return c.Bucket.Put(ctx, key, content, o)
	})
}

// List implements objstore.Bucket.
func (c retryingClient) List(ctx context.Context, prefix, page string) (found []objstore.Object, next string, err error) {
	err = c.call(ctx, c.timeouts.request, func(ctx context.Context) (err error) {
		found, next, err = c.Bucket.List(ctx, prefix, page)
		return err
	})
	return found, next, err
}

// Delete implements objstore.Bucket.
func (c retryingClient) Delete(ctx context.Context, key string) error {
	return c.call(ctx, c.timeouts.request, func(ctx context.Context) error { return c.Bucket.Delete(ctx, key) })
}

// Begin implements objstore.Bucket.
func (c retryingClient) Begin(ctx context.Context, key string, o objstore.WriteOptions) (objstore.Upload, error) {
	u := retryingUpload{client: c}
	err := c.call(ctx, c.timeouts.request, func(ctx context.Context) (err error) {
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
	return u.client.call(ctx, u.client.timeouts.upload, func(ctx context.Context) error {
		return u.Upload.Send(ctx, number, part)
	})
}

// Finish implements objstore.Upload.
func (u retryingUpload) Finish(ctx context.Context, number int, last []byte) error {
	return u.client.call(ctx, u.client.timeouts.upload, func(ctx context.Context) error {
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
	ctx, watch := withWatchdog(d.ctx, d.client.timeouts.request)
	watch.begin()
	r, err := d.client.Bucket.Get(ctx, d.key, d.wanted)
	watch.end()
	if err != nil {
		defer watch.cancel(nil)
		return orTimeout(ctx, err)
	}
	body := &watchedBody{ctx: ctx, watch: watch, r: r}
	skipped := crc32.NewIEEE()
	_, err = io.CopyN(skipped, body, d.offset)
	if err == io.EOF || err == nil && skipped.Sum32() != d.crc {
		err = errReplaced
	}
	if err != nil {
		body.Close()
		return err
	}
	d.body = body
	return nil
}

// Read implements io.Reader.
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
