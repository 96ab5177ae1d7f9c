package delta

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
)

// Each side sends heartbeats, so that a lost or suspended host is detected even during a long checkpoint. If the
// receiver is lost, the sender releases its replication slot.
const (
	heartbeatInterval = 2 * time.Second
	idleTimeout       = 30 * time.Second
)

var errIdle = fmt.Errorf("the other node has sent nothing for %s", idleTimeout)

// link exchanges messages over a stream. Any goroutine may send, and one may receive.
type link struct {
	ctx    context.Context // done when the stream is closed
	cancel context.CancelCauseFunc
	stream io.ReadWriteCloser
	in     *gob.Decoder
	bytes  atomic.Int64 // in both directions

	sending sync.Mutex // guards out
	out     *gob.Encoder

	background sync.WaitGroup
}

// newLink takes ownership of a stream, and closes it when ctx is done. The caller must call close.
func newLink(ctx context.Context, stream io.ReadWriteCloser) *link {
	l := &link{stream: stream}
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	l.in, l.out = gob.NewDecoder(bufio.NewReader(l)), gob.NewEncoder(l)
	l.background.Go(func() {
		<-l.ctx.Done()
		stream.Close()
	})
	l.background.Go(func() {
		for clock.Sleep(l.ctx, heartbeatInterval) {
			_ = l.send(message{}) // if this fails, so does the next receive
		}
	})
	return l
}

func (l *link) close() {
	l.cancel(nil)
	l.background.Wait()
}

// Read implements io.Reader for the decoder.
func (l *link) Read(p []byte) (int, error) {
	defer time.AfterFunc(idleTimeout, func() { l.cancel(errIdle) }).Stop()
	n, err := l.stream.Read(p)
	l.bytes.Add(int64(n))
	return n, err
}

// Write implements io.Writer for the encoder.
func (l *link) Write(p []byte) (int, error) {
	n, err := l.stream.Write(p)
	l.bytes.Add(int64(n))
	return n, err
}

func (l *link) send(m message) error {
	l.sending.Lock()
	defer l.sending.Unlock()
	m.Format = format
	return l.explain(l.out.Encode(m))
}

// receive returns the next message, which may be a heartbeat. If the message reports an error, receive returns that
// error.
func (l *link) receive() (m message, err error) {
	if err := l.in.Decode(&m); err != nil {
		return m, l.explain(err)
	}
	// encoding/gob drops unknown fields, so a message of a later format could be misread.
	if m.Format > format {
		return message{}, fmt.Errorf("the other node sends clones in format %d, but this version of ramd reads formats "+
			"up to %d: upgrade ramd on all hosts", m.Format, format)
	}
	if m.Error != "" {
		return m, errors.New(m.Error)
	}
	return m, nil
}

// explain returns the reason for an error of the stream.
func (l *link) explain(err error) error {
	if err == nil {
		return nil
	}
	if cause := context.Cause(l.ctx); cause != nil {
		return cause
	}
	return fmt.Errorf("lost the connection to the other node: %w", err)
}
