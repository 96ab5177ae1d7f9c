package backup

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup/objstore"
)

const (
	// uploadPart is the part size in bytes. S3 allows 10,000 parts per object, which limits objects to about 80 GB. See
	// https://docs.aws.amazon.com/AmazonS3/latest/userguide/qfacts.html.
	uploadPart = 8 << 20
	// firstBuffer is the initial buffer size in bytes. Most objects are small.
	firstBuffer = 64 << 10
	// concurrentParts is the minimum number of concurrent requests per object, and of the parts that it holds in memory.
	concurrentParts = 2
	// cancelTimeout limits the cleanup of a failed upload.
	cancelTimeout = 10 * time.Second
)

// parts is an io.Writer that performs a multipart upload. Content that fits in one part is sent in a single request.
type parts struct {
	ctx     context.Context // the upload's context
	client  objstore.Bucket
	key     string
	options objstore.WriteOptions
	part    []byte // buffered data not yet sent
	buffers int    // number of buffers that exist
	number  int    // number of parts sent or in flight

	upload  objstore.Upload // nil until the first part is full
	sending *errgroup.Group // requests in flight
	sendCtx context.Context // canceled when a part fails
	free    chan []byte     // buffers available for reuse; its capacity limits their number
}

func (b *bucket) parts(ctx context.Context, key string, o objstore.WriteOptions, workers int) *parts {
	buffers := max(workers, concurrentParts)
	concurrency := buffers
	if b.sequential {
		concurrency = 1
	}
	p := &parts{ctx: ctx, client: b.client, key: key, options: o, buffers: 1, free: make(chan []byte, buffers)}
	p.sending, p.sendCtx = errgroup.WithContext(ctx)
	p.sending.SetLimit(concurrency)
	return p
}

// Write implements io.Writer. The last part stays in memory until finish is called.
func (p *parts) Write(content []byte) (int, error) {
	written := 0
	for written < len(content) {
		// A full part is sent only when more content follows, so that the last part is never empty.
		if len(p.part) == uploadPart {
			if err := p.send(); err != nil {
				return written, err
			}
		}
		n := min(len(content)-written, uploadPart-len(p.part))
		if need := len(p.part) + n; need > cap(p.part) {
			p.part = append(make([]byte, 0, min(max(need, 2*cap(p.part), firstBuffer), uploadPart)), p.part...)
		}
		p.part = append(p.part, content[written:written+n]...)
		written += n
	}
	return written, nil
}

// send starts uploading the current part, which is full. It blocks until a buffer is free for the next part.
func (p *parts) send() error {
	if p.upload == nil {
		upload, err := p.client.Begin(p.ctx, p.key, p.options)
		if err != nil {
			return err
		}
		p.upload = upload
	}
	p.number++
	number, part := p.number, p.part
	p.sending.Go(func() error {
		if err := p.sendCtx.Err(); err != nil {
			return err
		}
		if err := p.upload.Send(p.sendCtx, number, part); err != nil {
			return err
		}
		p.free <- part[:0]
		return nil
	})
	p.part = p.nextBuffer()
	// If a part has failed, report its error instead of the cancellation that it has caused.
	if err := p.sendCtx.Err(); err != nil {
		if first := p.sending.Wait(); first != nil {
			return first
		}
		return err
	}
	return nil
}

// nextBuffer returns an empty buffer, or nil once the upload has failed.
func (p *parts) nextBuffer() []byte {
	if p.buffers < cap(p.free) && len(p.free) == 0 {
		p.buffers++
		return make([]byte, 0, uploadPart)
	}
	select {
	case buffer := <-p.free:
		return buffer
	case <-p.sendCtx.Done():
		return nil
	}
}

// finish completes the upload and makes the object visible, unless the context is done.
func (p *parts) finish() error {
	if err := p.ctx.Err(); err != nil {
		return err
	}
	if p.upload == nil {
		return p.client.Put(p.ctx, p.key, p.part, p.options)
	}
	if err := p.sending.Wait(); err != nil {
		return err
	}
	return p.upload.Finish(p.ctx, p.number+1, p.part)
}

// cancel removes the uploaded parts on a best-effort basis. It is called after the upload's context is done or finish
// has failed.
func (p *parts) cancel() {
	if p.upload == nil {
		return
	}
	_ = p.sending.Wait() // the upload's error has already been returned
	ctx, stop := context.WithTimeout(context.WithoutCancel(p.ctx), cancelTimeout)
	defer stop()
	_ = p.upload.Cancel(ctx) // the bucket's lifecycle rule removes any remaining parts
}
