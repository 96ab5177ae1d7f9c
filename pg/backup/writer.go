package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"

	"filippo.io/age"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// CreateOptions are the options of Create.
type CreateOptions struct {
	// IfAbsent makes Create or Commit return ErrExists if the object already exists in any encoding. Without it, the
	// new object replaces the existing one.
	IfAbsent bool
	// Workers is the number of chunks that are compressed concurrently. Zero means one. An object store receives
	// as many parts concurrently, and at least two.
	Workers int
	// BeforeCommit, if not nil, is called by Commit with the stored size in bytes, after all content has been encoded
	// and before the object becomes visible. If BeforeCommit returns an error, Commit aborts the upload and returns
	// that error.
	BeforeCommit func(size int64) error
	// FrameSize is the number of uncompressed bytes in a frame, the unit of ReadFrames. It must be a divisor of 1 MB.
	// Zero means 1 MB.
	FrameSize int
}

// Stored describes a stored object.
type Stored struct {
	Object string `json:"object"` // the full name
	Size   int64  `json:"size"`   // bytes as stored
	Plain  int64  `json:"plain"`  // bytes before compression and encryption
	SHA256 string `json:"sha256"` // of the stored bytes, in hexadecimal
}

// Writer compresses, encrypts and stores one object. The caller must call Commit or Abort. A Writer is not safe for
// concurrent use.
type Writer struct {
	r      *Repository
	object string
	others []Object // the same name in other encodings; Commit deletes them
	// beforeCommit is CreateOptions.BeforeCommit.
	beforeCommit func(size int64) error

	ctx       context.Context // the upload's context, from Create to Commit or Abort
	cancel    context.CancelCauseFunc
	upload    upload
	encrypted io.WriteCloser // writes to stored, encrypted if there is a key
	stored    *countingHash

	chunk []byte // plain bytes that are not compressed yet
	mark  endMark
	crc   hash.Hash32 // of the plain bytes

	workers chan struct{}    // semaphore: one value per chunk being compressed
	queue   chan chan result // frames in order; closed by complete or Abort
	written chan struct{}    // closed when writeFrames returns
	stream  hash.Hash32      // of the compressed bytes; writeFrames uses it until written is closed
	done    bool

	frameSize int
	frames    []uint32 // the sizes of the frames so far; writeFrames uses it until written is closed
}

// result holds the frames of a chunk, or an error.
type result struct {
	frame *bytes.Buffer
	sizes []uint32
	err   error
}

// countingHash counts and hashes the bytes that are written through it.
type countingHash struct {
	w    io.Writer
	hash hash.Hash
	size int64
}

func (c *countingHash) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.hash.Write(p[:n])
	c.size += int64(n)
	return n, err
}

type nopCloser struct{ io.Writer }

func (nopCloser) Close() error { return nil }

func newWriter(ctx context.Context, r *Repository, object string, others []Object, o CreateOptions) (*Writer, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	upload, err := r.store.create(ctx, object, o)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	workers := max(o.Workers, 1)
	w := &Writer{
		r: r, object: object, others: others, beforeCommit: o.BeforeCommit,
		frameSize: cmp.Or(o.FrameSize, r.codec.chunk),
		ctx:       ctx, cancel: cancel, upload: upload,
		stored: &countingHash{w: upload, hash: sha256.New()},
		crc:    newCRC(), stream: newCRC(),
		workers: make(chan struct{}, workers), queue: make(chan chan result, workers), written: make(chan struct{}),
	}
	w.encrypted, err = w.encrypt(ctx)
	if err != nil {
		upload.abort()
		cancel(nil)
		return nil, fmt.Errorf("object %s: %w", object, err)
	}
	go w.writeFrames()
	return w, nil
}

// encrypt returns a writer that encrypts and authenticates the object if there is a key.
func (w *Writer) encrypt(ctx context.Context) (io.WriteCloser, error) {
	if w.r.key.recipient == nil {
		return nopCloser{w.stored}, nil
	}
	origin, err := w.r.origin(ctx, w.object)
	if err != nil {
		return nil, err
	}
	return age.Encrypt(w.stored, authenticRecipient{w.r.key.recipient, w.r.key.macKeys[0], origin})
}

// Write implements io.Writer. It blocks while all workers are busy. After an error, only Abort may be called.
func (w *Writer) Write(p []byte) (int, error) {
	if w.done {
		return 0, fmt.Errorf("object %s: write after Commit or Abort", w.object)
	}
	var n int
	for n < len(p) {
		if w.chunk == nil {
			w.chunk = *w.r.codec.chunks.Get().(*[]byte)
		}
		// The buffer comes from a pool, and a reader may have enlarged it. Filling the buffer to its capacity would
		// then produce a short frame.
		take := min(w.r.codec.chunk-len(w.chunk), len(p)-n)
		w.chunk = append(w.chunk, p[n:n+take]...)
		w.crc.Write(p[n : n+take]) // while the bytes are in the processor's cache
		n += take
		if len(w.chunk) == w.r.codec.chunk {
			if err := w.flush(); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

// flush hands the chunk to a worker. The queue preserves the frame order. flush blocks while the workers are busy or
// the queue is full, and fails once the upload has been canceled.
func (w *Writer) flush() error {
	chunk := w.chunk
	w.chunk = nil
	w.mark.plain += int64(len(chunk))
	select {
	case w.workers <- struct{}{}:
	case <-w.ctx.Done():
		return w.failure()
	}
	frame := make(chan result, 1)
	go func() {
		frame <- w.compress(chunk)
		<-w.workers
	}()
	select {
	case w.queue <- frame:
		return nil
	case <-w.ctx.Done():
		<-frame
		return w.failure()
	}
}

func (w *Writer) compress(chunk []byte) result {
	codec := w.r.codec
	r := result{frame: codec.frames.Get().(*bytes.Buffer)}
	r.frame.Reset()
	for content := range slices.Chunk(chunk, w.frameSize) {
		start := r.frame.Len()
		r.err = codec.compress(codec, r.frame, content)
		if r.err != nil {
			break
		}
		r.sizes = append(r.sizes, uint32(r.frame.Len()-start))
	}
	chunk = chunk[:0]
	codec.chunks.Put(&chunk)
	return r
}

// writeFrames writes the frames in order until the queue is closed. After an error it only drains the queue, so that
// flush does not block.
func (w *Writer) writeFrames() {
	defer close(w.written)
	var failed bool
	for next := range w.queue {
		r := <-next
		if !failed && r.err == nil {
			r.err = w.writeFrame(r.frame.Bytes())
			w.frames = append(w.frames, r.sizes...)
		}
		if r.err != nil {
			failed = true
			w.cancel(r.err)
		}
		w.r.codec.frames.Put(r.frame)
	}
}

func (w *Writer) writeFrame(compressed []byte) error {
	w.stream.Write(compressed)
	_, err := w.encrypted.Write(compressed)
	return err
}

// failure returns the error that stopped the upload.
func (w *Writer) failure() error {
	return fmt.Errorf("object %s: %w", w.object, context.Cause(w.ctx))
}

// Commit makes the object durable and visible. It returns ErrExists if CreateOptions.IfAbsent is set and the object
// already exists. If the upload fails, the object is not visible, unless the store's final response was lost and the
// store has been unavailable since.
func (w *Writer) Commit() (Stored, error) {
	if w.done {
		return Stored{}, fmt.Errorf("object %s: Commit after Commit or Abort", w.object)
	}
	if err := w.prepareCommit(); err != nil {
		w.Abort()
		return Stored{}, err
	}
	w.done = true
	defer w.cancel(nil)
	if err := w.upload.commit(); err != nil {
		w.upload.abort()
		// The commit may have taken effect despite the error.
		if err := w.resolveCommit(err); err != nil {
			return Stored{}, err
		}
	}
	for _, other := range w.others {
		// Keep the new object itself, and an object without an extension, which is not an encoding of it.
		if other.Stored == w.object || other.Name == other.Stored {
			continue
		}
		if err := w.r.store.remove(w.ctx, other.Stored); err != nil {
			return Stored{}, err
		}
	}
	return Stored{Object: w.object, Size: w.stored.size, Plain: w.mark.plain, SHA256: hex.EncodeToString(w.stored.hash.Sum(nil))}, nil
}

func (w *Writer) prepareCommit() error {
	if err := w.complete(); err != nil {
		return err
	}
	if w.beforeCommit == nil {
		return nil
	}
	return w.beforeCommit(w.stored.size)
}

// FrameSizes returns the compressed size of each frame in bytes. It may be called after Commit.
func (w *Writer) FrameSizes() []uint32 { return w.frames }

// resolveCommit returns nil if a commit took effect despite commitErr, and otherwise an error that wraps commitErr.
//
// If the response to the final request of an upload is lost, the request is retried. The store then reports that the
// object exists (for a conditional request) or that there is no such upload. Only the stored bytes show whether the
// first request succeeded.
func (w *Writer) resolveCommit(commitErr error) error {
	if !errors.Is(commitErr, ErrExists) && !errors.Is(commitErr, objstore.ErrNoUpload) {
		return commitErr
	}
	sum, err := w.hashOfStored()
	switch {
	case errors.Is(err, ErrNotFound):
		return commitErr
	case err != nil:
		return fmt.Errorf("%w; cannot determine whether this upload created it: %w", commitErr, err)
	case !bytes.Equal(sum, w.stored.hash.Sum(nil)):
		return commitErr
	}
	return nil
}

// hashOfStored returns the SHA-256 of the object that the repository has under the writer's name.
func (w *Writer) hashOfStored() ([]byte, error) {
	stored, err := w.r.store.open(w.ctx, w.object, objstore.Range{})
	if err != nil {
		return nil, err
	}
	defer stored.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, io.LimitReader(stored, w.stored.size+1)); err != nil {
		return nil, err
	}
	return hash.Sum(nil), nil
}

// complete writes the rest of the object and its end mark.
func (w *Writer) complete() error {
	if len(w.chunk) > 0 {
		if err := w.flush(); err != nil {
			return err
		}
	}
	close(w.queue)
	<-w.written
	w.queue = nil
	if w.ctx.Err() != nil {
		return w.failure()
	}
	w.mark.plainCRC, w.mark.streamCRC = w.crc.Sum32(), w.stream.Sum32()
	if _, err := w.encrypted.Write(w.mark.encode()); err != nil {
		return fmt.Errorf("object %s: %w", w.object, err)
	}
	if err := w.encrypted.Close(); err != nil {
		return fmt.Errorf("object %s: %w", w.object, err)
	}
	return nil
}

var errAborted = errors.New("aborted")

// Abort cancels the upload, and the object does not become visible. After Commit it does nothing.
func (w *Writer) Abort() {
	if w.done {
		return
	}
	w.done = true
	w.cancel(errAborted)
	if w.queue != nil {
		close(w.queue)
		<-w.written
	}
	w.upload.abort()
}
