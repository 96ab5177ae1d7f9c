package gcs

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/api/googleapi"
	"google.golang.org/api/storage/v1"

	"github.com/ramhq/ram/pg/backup/objstore"
)

const (
	// chunkSize is the size of one request, and of the client's buffer.
	chunkSize = 8 << 20
	// chunkTimeout limits one attempt to send a chunk.
	chunkTimeout = 5 * time.Minute
	// sessionLifetime is how long Google keeps an unfinished upload.
	sessionLifetime = 7 * 24 * time.Hour
)

// upload is a resumable upload; see https://cloud.google.com/storage/docs/resumable-uploads.
//
// Google's client reads the whole object from an io.Reader in one call, and cannot resume once that call has returned.
// The call therefore runs in a goroutine and retries until it is canceled. After every objstore.UploadAttempts
// failures, the goroutine pauses until Send or Finish has received the error. Their caller then decides whether to
// retry.
type upload struct {
	buffers  chan []byte   // Read sends the buffer that Send is to fill
	filled   chan int      // Send replies with the number of bytes that it has copied
	eof      chan struct{} // closed when the last part has been read
	failures chan error    // temporary errors
	ctx      context.Context
	cancel   context.CancelFunc
	done     chan struct{} // closed when the goroutine exits
	err      error         // the goroutine's result

	copied   int // bytes of the current part that the client has read
	complete bool
}

// Begin implements objstore.Bucket.
func (b *bucket) Begin(ctx context.Context, key string, o objstore.WriteOptions) (objstore.Upload, error) {
	var call *storage.ObjectsInsertCall
	// This only obtains the client and prepares the call; run sends it.
	err := b.session.Do(ctx, func(s *storage.Service) error {
		call = b.insert(s.Objects, key, "", o)
		return nil
	})
	if err != nil {
		return nil, err
	}
	u := &upload{
		buffers: make(chan []byte), filled: make(chan int), eof: make(chan struct{}),
		failures: make(chan error), done: make(chan struct{}),
	}
	// ctx applies only to Begin. The upload lasts until Finish or Cancel.
	u.ctx, u.cancel = context.WithCancel(context.WithoutCancel(ctx))
	go u.run(b, call)
	return u, nil
}

// run performs the whole upload, and stores its result in u.err.
func (u *upload) run(b *bucket, call *storage.ObjectsInsertCall) {
	defer close(u.done)
	defer u.cancel()
	attempts := 0
	shouldRetry := func(err error) bool {
		if err == nil || !b.session.Classify(err).Temporary {
			attempts = 0
			return false
		}
		if attempts++; attempts%objstore.UploadAttempts == 0 {
			select {
			case u.failures <- b.session.Classify(err):
			case <-u.ctx.Done():
			}
		}
		return u.ctx.Err() == nil
	}
	_, err := call.Context(u.ctx).WithRetry(&b.backoff, shouldRetry).Media(u,
		googleapi.ChunkSize(chunkSize), googleapi.EnableAutoChecksum(),
		googleapi.ChunkTransferTimeout(chunkTimeout), googleapi.ChunkRetryDeadline(sessionLifetime)).Do()
	if err == nil {
		return
	}
	failure := b.session.Classify(err)
	failure.Temporary = false // the upload cannot continue
	if errors.Is(failure, objstore.ErrNotFound) {
		// The object is being created, so the status cannot refer to it.
		failure.Kind = objstore.ErrNoUpload
	}
	u.err = failure
}

// Read implements io.Reader for the client. It returns io.EOF, which completes the object, only after Finish.
func (u *upload) Read(p []byte) (int, error) {
	select {
	case u.buffers <- p:
		return <-u.filled, nil
	case <-u.eof:
		return 0, io.EOF
	case <-u.ctx.Done():
		return 0, u.ctx.Err()
	}
}

// Send implements objstore.Upload. It returns when the client has copied the part. After an error, u.copied lets a
// retry with the same part continue where this call stopped.
func (u *upload) Send(ctx context.Context, _ int, part []byte) error {
	for u.copied < len(part) {
		select {
		case buffer := <-u.buffers:
			n := copy(buffer, part[u.copied:])
			u.copied += n
			u.filled <- n
		case err := <-u.failures:
			return err
		case <-u.done:
			if u.err == nil {
				return errors.New("the server completed an upload before its last part")
			}
			return u.err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	u.copied = 0
	return nil
}

// Finish implements objstore.Upload.
func (u *upload) Finish(ctx context.Context, number int, last []byte) error {
	// A retry must not send the last part again.
	if !u.complete {
		if err := u.Send(ctx, number, last); err != nil {
			return err
		}
		u.complete = true
		close(u.eof)
	}
	select {
	case err := <-u.failures:
		return err
	case <-u.done:
		return u.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Cancel implements objstore.Upload. Google discards the parts after sessionLifetime, and does not charge for them.
func (u *upload) Cancel(context.Context) error {
	u.cancel()
	<-u.done
	return nil
}
