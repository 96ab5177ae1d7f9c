package backup

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// slowContext delays one call of Err by a minute whenever slow is set.
type slowContext struct {
	context.Context
	slow atomic.Bool
}

func (c *slowContext) Err() error {
	if c.slow.Swap(false) {
		time.Sleep(time.Minute)
	}
	return c.Context.Err()
}

// Canceling an upload must not deadlock if a part has been started and the writer has not yet reclaimed the previous
// part's buffer.
func TestCanceledUploadReturnsAllBuffers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		b := &bucket{client: retryingClient{Bucket: &fakeStore{}}, sequential: true}
		p := b.parts(ctx, "x", objstore.WriteOptions{}, 0)
		ended := &slowContext{Context: p.sendCtx}
		p.sendCtx = ended
		if err := p.send(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		ended.slow.Store(true)
		time.AfterFunc(time.Second, cancel)
		_ = p.send() // a deadlock fails the test
		time.Sleep(time.Second)
		p.cancel()
		wantError(t, "finish", p.finish(), context.Canceled)
	})
}
