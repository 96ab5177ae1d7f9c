package backup

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup/objstore"
)

const (
	// uploadPart is how much one request carries. S3 takes 10,000 of them for one
	// object, so that 80 GB fit.
	uploadPart = 8 << 20
	// firstBuffer is the size of an object's buffer in the beginning: most are small.
	firstBuffer = 64 << 10
	// partsAtOnce is how many requests one object has under way. Each holds a part
	// in memory, beside the one that is being written.
	partsAtOnce = 2
	// cancelTimeout limits the attempt to remove the parts of an upload that failed.
	cancelTimeout = 10 * time.Second
)

// parts sends what is written to it. What fits in one part goes with one request.
type parts struct {
	ctx     context.Context // of the upload
	client  objstore.Bucket
	key     string
	options objstore.WriteOptions
	part    []byte // what has not been sent
	number  int    // of the parts that were sent, or are being sent

	upload  objstore.Upload // nil before the first part is full
	sending *errgroup.Group // of the parts
	ended   context.Context // ends when a part has failed
	free    chan []byte     // buffers of parts that were sent
}

func (b *bucket) parts(ctx context.Context, key string, o objstore.WriteOptions) *parts {
	// free has room for all buffers, so that returning one never blocks: those in flight, and the one being written.
	p := &parts{ctx: ctx, client: b.client, key: key, options: o, free: make(chan []byte, b.atOnce+1)}
	p.sending, p.ended = errgroup.WithContext(ctx)
	p.sending.SetLimit(b.atOnce)
	return p
}

// Write is io.Writer's. The last part stays in memory until finish.
func (p *parts) Write(content []byte) (int, error) {
	written := 0
	for written < len(content) {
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

// send begins to send the part that is full. It waits while too many are on their way.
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
		if err := p.ended.Err(); err != nil {
			return err
		}
		err := p.upload.Send(p.ended, number, part)
		p.free <- part[:0]
		return err
	})
	if err := p.ended.Err(); err != nil {
		if first := p.sending.Wait(); first != nil {
			return first
		}
		return err
	}
	select {
	case p.part = <-p.free:
	default:
		p.part = make([]byte, 0, uploadPart)
	}
	return nil
}

// finish makes the object visible, if the context has not ended.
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

// cancel removes what was sent, as far as the server lets it. The context of the upload
// has ended, or finish has failed.
func (p *parts) cancel() {
	if p.upload == nil {
		return
	}
	_ = p.sending.Wait() // why the upload failed has been returned
	ctx, stop := context.WithTimeout(context.WithoutCancel(p.ctx), cancelTimeout)
	defer stop()
	_ = p.upload.Cancel(ctx) // the bucket's own rule removes parts that are left
}
