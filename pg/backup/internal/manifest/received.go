package manifest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxNamed limits the number of files listed in an error message.
const maxNamed = 5

// Received collects the files of a backup being taken, for comparison with the manifest that the server sends
// afterwards. It uses about 100 bytes of memory per file. The zero value is ready to use. It is not safe for concurrent
// use.
type Received struct {
	files    []File // in arrival order
	segments segments

	next     int            // index of the file that the manifest should list next
	unlisted map[string]int // index of files[next:] by path; nil while the manifest is in arrival order
	errors   []string
}

// Add records a received file. WAL segments are kept apart for CheckWAL, because the manifest does not list them.
func (r *Received) Add(f File) {
	if name, ok := segmentName(f.Path); ok {
		if r.segments == nil {
			r.segments = segments{}
		}
		r.segments[name] = f.Size
		return
	}
	r.files = append(r.files, f)
}

// Len returns the number of received files, excluding WAL segments.
func (r *Received) Len() int { return len(r.files) }

// Compare compares a manifest entry with the received file. Differences are reported by Err.
func (r *Received) Compare(want File) {
	got, ok := r.find(want.Path)
	switch {
	case !ok:
		r.addError("%q did not arrive", want.Path)
	case got.Size != want.Size:
		r.addError("%q arrived with %d bytes instead of %d", want.Path, got.Size, want.Size)
	case got.CRC32C != want.CRC32C:
		r.addError("%q arrived with CRC32C %08x instead of %08x", want.Path, got.CRC32C, want.CRC32C)
	}
}

// find returns the received file with the given path; each file is returned only once. The server lists files in the
// order in which it sent them, so an index is built only if the manifest has a different order.
func (r *Received) find(path string) (File, bool) {
	if r.unlisted == nil {
		if r.next < len(r.files) && r.files[r.next].Path == path {
			r.next++
			return r.files[r.next-1], true
		}
		r.unlisted = map[string]int{}
		for i, f := range r.files[r.next:] {
			if _, twice := r.unlisted[f.Path]; twice {
				r.addError("%q arrived twice", f.Path)
			}
			r.unlisted[f.Path] = r.next + i
		}
	}
	i, ok := r.unlisted[path]
	if !ok {
		return File{}, false
	}
	delete(r.unlisted, path)
	return r.files[i], true
}

func (r *Received) addError(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

// Err returns an error if any file differs from the manifest, is missing, or is not in the manifest. It must be called
// once, after Compare has been called for every manifest entry.
func (r *Received) Err() error {
	if r.unlisted == nil {
		for _, f := range r.files[r.next:] {
			r.addError("%q is not in the manifest", f.Path)
		}
	}
	for _, path := range slices.Sorted(maps.Keys(r.unlisted)) {
		r.addError("%q is not in the manifest", path)
	}
	if len(r.errors) == 0 {
		return nil
	}
	text := strings.Join(r.errors[:min(len(r.errors), maxNamed)], ", ")
	if more := len(r.errors) - maxNamed; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Errorf("the backup differs from the server's manifest: %s", text)
}

// CheckWAL returns an error unless every WAL segment in the range was received in full. The segment size is in bytes.
func (r *Received) CheckWAL(needed WALRange, segmentSize int64) error {
	if name, size := r.segments.firstIncomplete(needed, segmentSize); name != "" {
		return fmt.Errorf("WAL segment %s, which the backup needs, arrived with %d bytes instead of %d", name, size, segmentSize)
	}
	return nil
}
