package cluster

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// slots limits the number of tests that have clusters, among all processes that use the same directory. A slot is a
// file lock, so it is released even if its process crashes. It is safe for concurrent use.
type slots struct {
	dir     string
	limit   int
	holders sync.Map // the names of this process's tests that hold a slot
}

// acquire blocks until t has a slot, which is released when t ends. A test shares its slot with its subtests and uses
// it for all its clusters: if each holder could wait for a second slot, all of them could wait forever.
func (s *slots) acquire(t testing.TB) {
	t.Helper()
	for name := t.Name(); name != "." && name != "/"; name = path.Dir(name) {
		if _, held := s.holders.Load(name); held {
			return
		}
	}
	began := time.Now()
	slot, err := s.await()
	if err != nil {
		t.Fatal(err)
	}
	t.Attr("queued", time.Since(began).Round(time.Millisecond).String()) // runtests subtracts it from the test's time
	s.holders.Store(t.Name(), nil)
	t.Cleanup(func() {
		s.holders.Delete(t.Name())
		slot.Close()
	})
}

// await returns the locked file of the next free slot. A process cannot block on several locks at once, so the first
// waiter polls the slots. The others wait for the lock of the queue, and therefore cannot overtake it.
func (s *slots) await() (*os.File, error) {
	queue, err := lockFile(filepath.Join(s.dir, "queue"), unix.LOCK_EX)
	if err != nil {
		return nil, err
	}
	defer queue.Close()
	for ; ; time.Sleep(100 * time.Millisecond) {
		for i := range s.limit {
			if slot, err := s.try(i); !errors.Is(err, unix.EWOULDBLOCK) {
				return slot, err
			}
		}
	}
}

// try locks slot i, or returns unix.EWOULDBLOCK if it is in use.
func (s *slots) try(i int) (*os.File, error) {
	return lockFile(filepath.Join(s.dir, "slot"+strconv.Itoa(i)), unix.LOCK_EX|unix.LOCK_NB)
}
