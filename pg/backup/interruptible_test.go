package backup

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// hangingStore blocks in each Read, and in walk before its only object, until thawed is closed.
type hangingStore struct {
	store
	thawed        chan struct{}
	calls, closed atomic.Int32
}

func (s *hangingStore) open(context.Context, string, objstore.Range) (io.ReadCloser, error) {
	return s, nil
}

func (s *hangingStore) Read(p []byte) (int, error) {
	s.calls.Add(1)
	<-s.thawed
	return copy(p, "late"), nil
}

func (s *hangingStore) Close() error {
	s.closed.Add(1)
	return nil
}

func (s *hangingStore) walk(_ context.Context, _ string, visit func(objstore.Object)) error {
	s.calls.Add(1)
	<-s.thawed
	visit(objstore.Object{})
	return nil
}

func TestAbandonedCallsAreLimitedAndDoNotReachTheirCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hanging := &hangingStore{thawed: make(chan struct{})}
		s := newInterruptible(hanging, t.TempDir())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		object, err := s.open(ctx, "object", objstore.Range{})
		if err != nil {
			t.Fatal(err)
		}
		buffer := []byte("mine")
		if _, err := object.Read(buffer); !errors.Is(err, ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Read: %v", err)
		}
		object.Close()
		for range 2 * maxAbandoned {
			err := s.walk(ctx, "", func(objstore.Object) { t.Error("an abandoned walk has visited an object") })
			if !errors.Is(err, ErrUnavailable) {
				t.Errorf("walk: %v", err)
			}
		}
		if n := hanging.calls.Load(); n != maxAbandoned {
			t.Errorf("%d calls are blocked, want %d", n, maxAbandoned)
		}

		close(hanging.thawed)
		synctest.Wait()
		if string(buffer) != "mine" || hanging.closed.Load() != 1 {
			t.Errorf("the buffer has %q, and the file was closed %d times", buffer, hanging.closed.Load())
		}
		if objects, err := listStored(t.Context(), s, ""); len(objects) != 1 || err != nil {
			t.Errorf("after the thaw: %v, %v", objects, err)
		}
	})
}
