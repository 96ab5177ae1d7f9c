package delta

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// Sender is the sending side of a transfer. It is safe for concurrent use.
type Sender struct {
	link    *link
	key     []byte
	encoder *zstd.Encoder
	differs chan *differ // limits the number of batches that are compared and compressed concurrently

	offering sync.Mutex // ensures that offers are sent in the order in which they enter the offered channel
	// A batch passes through these channels in turn. Each channel has room for all window batches, so a send never
	// blocks.
	free, offered, replied chan *outgoing

	background sync.WaitGroup
}

// outgoing is a batch on the sending side.
type outgoing struct {
	batch
	patch chan *patch // receives one patch after the digests have arrived
}

// Send serves one transfer to Receive, and closes the stream. produce must call Sender.Begin, and then write the files.
// The context passed to produce is done when the transfer fails. Send returns the error of the stream or of produce; an
// error of produce is also sent to the receiver. workers limits the number of processors that the transfer uses.
func Send(ctx context.Context, stream io.ReadWriteCloser, workers int, produce func(context.Context, *Sender) error) error {
	l := newLink(ctx, stream)
	defer l.close()
	s, err := newSender(l, min(max(workers, 1), window))
	if err != nil {
		return err
	}
	s.background.Go(func() { l.cancel(s.receiveDigests()) })
	s.background.Go(func() { l.cancel(s.sendPatches()) })
	defer s.background.Wait()

	if err = produce(l.ctx, s); err == nil {
		err = s.drain()
	}
	if l.ctx.Err() != nil {
		return context.Cause(l.ctx)
	}
	last := message{End: true}
	if err != nil {
		last = message{Error: err.Error()}
	}
	if sendErr := l.send(last); err == nil {
		err = sendErr
	}
	// The receiver closes the stream. Closing it here could reset the connection before the last message is read.
	<-l.ctx.Done()
	return err
}

func newSender(l *link, workers int) (*Sender, error) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(workers),
		zstd.WithEncoderCRC(false), zstd.WithWindowSize(batchSize), zstd.WithAllLitEntropyCompression(true))
	if err != nil {
		return nil, err
	}
	s := &Sender{
		link: l, key: make([]byte, keySize), encoder: encoder, differs: make(chan *differ, workers),
		free: make(chan *outgoing, window), offered: make(chan *outgoing, window),
		replied: make(chan *outgoing, window),
	}
	_, _ = rand.Read(s.key) // never fails
	for range workers {
		d, err := newDiffer(s.key)
		if err != nil {
			return nil, err
		}
		s.differs <- d
	}
	for range window {
		s.free <- &outgoing{patch: make(chan *patch, 1)}
	}
	return s, nil
}

// Begin sends the header. It returns an error if the transfer has failed.
func (s *Sender) Begin(h Header) error { return s.link.send(message{Header: &h, Key: s.key}) }

// await returns the next value of a channel, or the reason why ctx is done.
func await[T any](ctx context.Context, from <-chan T) (value T, err error) {
	select {
	case value = <-from:
		return value, nil
	case <-ctx.Done():
		return value, context.Cause(ctx)
	}
}

// receiveDigests starts computing a patch for each reply to an offer, until the link fails.
func (s *Sender) receiveDigests() error {
	for {
		m, err := s.link.receive()
		if err != nil {
			return err
		}
		if m.Digests == nil {
			// The message is a heartbeat.
			continue
		}
		if len(s.offered) == 0 {
			return errors.New("the other node sent digests without an offer")
		}
		b := <-s.offered
		if len(m.Digests) != len(b.extents) {
			return fmt.Errorf("the other node sent digests for %d of %d extents", len(m.Digests), len(b.extents))
		}
		s.background.Go(func() {
			d := <-s.differs
			b.patch <- d.diff(&b.batch, m.Digests, s.encoder)
			s.differs <- d
		})
		s.replied <- b
	}
}

// sendPatches sends the patches in the order of their offers, until the link fails.
func (s *Sender) sendPatches() error {
	for {
		b, err := await(s.link.ctx, s.replied)
		if err != nil {
			return err
		}
		if err := s.link.send(message{Patch: <-b.patch}); err != nil {
			return err
		}
		s.free <- b
	}
}

// drain waits until all patches have been sent. That is the case when every batch has returned to the channel free.
func (s *Sender) drain() error {
	for range window {
		if _, err := await(s.link.ctx, s.free); err != nil {
			return err
		}
	}
	return nil
}

// Write calls add with a Writer, and sends the files that add adds. It returns the error of add or of the transfer. A
// few calls may run concurrently, for different files; the order of the files is then undefined.
func (s *Sender) Write(add func(*Writer) error) error {
	w := &Writer{sender: s}
	if err := add(w); err != nil {
		return err
	}
	return w.flush()
}

// Writer adds directories and files to a transfer. Paths are clean and relative to the data directory, and a directory
// must be added before its content. A Writer is not safe for concurrent use.
type Writer struct {
	sender  *Sender
	current *outgoing // nil, or a batch with at least one extent
}

// Dir adds a directory. It returns an error if the transfer has failed.
func (w *Writer) Dir(path string, mode fs.FileMode) error {
	return w.File(path, mode|fs.ModeDir, 0, nil)
}

// File adds a file, and reads its size bytes from content. It returns an error if content is too short or the transfer
// has failed.
func (w *Writer) File(path string, mode fs.FileMode, size int64, content io.Reader) error {
	for offset := int64(0); ; {
		room, err := w.reserve()
		if err != nil {
			return err
		}
		b, length := w.current, min(room, size-offset)
		b.extents = append(b.extents, extent{Path: path, Mode: mode, Size: size, Offset: offset, Length: length})
		filled := len(b.content)
		b.content = b.content[:filled+int(length)]
		if _, err := io.ReadFull(content, b.content[filled:]); err != nil {
			return fmt.Errorf("read %s: %w", path, err)
		}
		if offset += length; offset == size {
			return nil
		}
	}
}

// reserve ensures that the current batch has room for another extent, and returns the maximum length of that extent.
func (w *Writer) reserve() (room int64, err error) {
	if b := w.current; b != nil && (len(b.extents) == batchExtents || batchSize-len(b.content) < blockSize) {
		if err := w.flush(); err != nil {
			return 0, err
		}
	}
	if w.current == nil {
		b, err := await(w.sender.link.ctx, w.sender.free)
		if err != nil {
			return 0, err
		}
		if b.content == nil {
			b.content = make([]byte, batchSize)
		}
		b.extents = nil
		b.content = b.content[:0]
		w.current = b
	}
	// Round down, so that the file's next extent begins at a block boundary.
	return int64(batchSize-len(w.current.content)) / blockSize * blockSize, nil
}

// flush offers the current batch, if there is one.
func (w *Writer) flush() error {
	b, s := w.current, w.sender
	if b == nil {
		return nil
	}
	w.current = nil
	s.offering.Lock()
	defer s.offering.Unlock()
	offer := message{Offer: b.extents}
	s.offered <- b
	return s.link.send(offer)
}
