package manifest

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
)

// Expected holds the files listed in a manifest, for comparison with the files of a backup being restored. It uses
// about 150 bytes of memory per file. It is safe for concurrent use.
type Expected struct {
	segmentSize int64

	mu       sync.Mutex
	files    map[string]*expectedFile // by path
	received int                      // number of files received
	segments segments
}

type expectedFile struct {
	size     int64
	crc32c   uint32
	received bool
}

// NewExpected returns an empty Expected for a backup with the given WAL segment size in bytes.
func NewExpected(segmentSize int64) *Expected {
	return &Expected{segmentSize: segmentSize, files: make(map[string]*expectedFile), segments: segments{}}
}

// Add adds a manifest entry. It returns an error if the path is a duplicate.
func (e *Expected) Add(f File) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.files[f.Path] != nil {
		return fmt.Errorf("it lists %q twice", f.Path)
	}
	e.files[f.Path] = &expectedFile{size: f.Size, crc32c: f.CRC32C}
	return nil
}

// Receive marks a file as received and returns its expected checksum. It returns an error if the file is not in the
// manifest, has a different size or was already received. The hasSum result is false for WAL segments: the manifest
// does not list them, and PostgreSQL verifies their record checksums during replay.
func (e *Expected) Receive(path string, size int64) (crc32c uint32, hasSum bool, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f := e.files[path]
	if f == nil {
		if name, ok := segmentName(path); ok {
			return 0, false, e.receiveSegment(name, size)
		}
		return 0, false, fmt.Errorf("file %q is not in the manifest", path)
	}
	switch {
	case f.received:
		return 0, false, fmt.Errorf("the backup has file %q twice", path)
	case f.size != size:
		return 0, false, fmt.Errorf("file %q has %d bytes, the manifest lists %d", path, size, f.size)
	}
	f.received = true
	e.received++
	return f.crc32c, true, nil
}

func (e *Expected) receiveSegment(name string, size int64) error {
	if _, twice := e.segments[name]; twice {
		return fmt.Errorf("the backup has WAL segment %s twice", name)
	}
	if e.segmentSize <= 0 || e.segmentSize > 1<<32 || size != e.segmentSize {
		return fmt.Errorf("WAL segment %s has %d bytes instead of %d", name, size, e.segmentSize)
	}
	e.segments[name] = size
	return nil
}

// Complete returns an error unless every file of the manifest and every WAL segment of the
// range was received. An empty range needs no segments.
func (e *Expected) Complete(needed WALRange) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if missing := len(e.files) - e.received; missing > 0 {
		return fmt.Errorf("%d files of the manifest are missing from its parts, among them %s", missing,
			strings.Join(e.someMissing(), ", "))
	}
	if e.segmentSize <= 0 || needed.End <= needed.Start {
		return nil
	}
	if name, _ := e.segments.firstIncomplete(needed, e.segmentSize); name != "" {
		return fmt.Errorf("WAL segment %s, which the backup needs, is missing from its parts", name)
	}
	return nil
}

// someMissing returns the quoted paths of at most maxNamed files that were not received.
func (e *Expected) someMissing() []string {
	var paths []string
	for path, f := range e.files {
		if f.received {
			continue
		}
		if paths = append(paths, strconv.Quote(path)); len(paths) == maxNamed {
			break
		}
	}
	return paths
}
