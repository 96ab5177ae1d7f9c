package backup

import (
	"slices"
	"sync"
)

// HeaderCache holds the parts of encrypted packs that precede each read of a range: the header, and the last chunk,
// which authenticates the length. It saves two of three requests. The zero value is empty, and nil caches nothing. It
// is safe for concurrent use.
type HeaderCache struct {
	mu    sync.Mutex
	parts map[Stored]map[Frame][]byte // the inner maps are never modified
}

// maxCachedHeaders limits a HeaderCache to about 17 MB.
const maxCachedHeaders = 256

func (c *HeaderCache) get(object Stored) map[Frame][]byte {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.parts[object]
}

func (c *HeaderCache) put(object Stored, parts map[Frame][]byte) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.parts == nil || len(c.parts) >= maxCachedHeaders {
		c.parts = map[Stored]map[Frame][]byte{}
	}
	c.parts[object] = parts
}

// headerReader reads an encrypted object, and takes the ranges in cached from memory.
type headerReader struct {
	*rangeReader
	cached map[Frame][]byte
	// recorded, if not nil, receives the other ranges.
	recorded map[Frame][]byte
}

// ReadAt implements io.ReaderAt.
func (h *headerReader) ReadAt(p []byte, offset int64) (int, error) {
	part := Frame{Offset: offset, Size: int64(len(p))}
	if content, found := h.cached[part]; found {
		return copy(p, content), nil
	}
	n, err := h.rangeReader.ReadAt(p, offset)
	if err == nil && h.recorded != nil {
		h.recorded[part] = slices.Clone(p)
	}
	return n, err
}
