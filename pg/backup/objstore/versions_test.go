package objstore

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// history implements Versioned. The content of each version is its ID.
type history struct {
	Versioned
	versions []Version
	pageSize int
}

func (h history) Versions(_ context.Context, prefix, page string) ([]Version, string, error) {
	all := slices.DeleteFunc(slices.Clone(h.versions), func(v Version) bool { return !strings.HasPrefix(v.Key, prefix) })
	from, _ := strconv.Atoi(page)
	if to := from + h.pageSize; to < len(all) {
		return all[from:to], strconv.Itoa(to), nil
	}
	return all[from:], "", nil
}

func (h history) GetVersion(_ context.Context, _, version string, _ Range) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader(version)), nil
}

func TestAsOf(t *testing.T) {
	var versions []Version
	// Each word has the form key:time, followed by "-" for a delete marker.
	for word := range strings.FieldsSeq("a:9- a:8 a:5 a:2 a:1 aa:3 b:7 b:4- b:1 c:6 d:9 d:3 d:2- d:1") {
		key, rest, _ := strings.Cut(word, ":")
		at := time.Unix(int64(rest[0]-'0'), 0)
		versions = append(versions, Version{Object: Object{Key: key, At: at}, ID: word, Deleted: len(rest) > 1})
	}
	want := map[string]string{"a": "a:5", "aa": "aa:3", "d": "d:3"}
	for pageSize := 1; pageSize <= len(versions); pageSize++ {
		b := AsOf(history{versions: versions, pageSize: pageSize}, time.Unix(5, 0))
		got := map[string]string{}
		for _, key := range []string{"a", "aa", "b", "c", "d"} {
			if r, err := b.Get(t.Context(), key, Range{}); err == nil {
				content, _ := io.ReadAll(r)
				got[key] = string(content)
			} else if !errors.Is(err, ErrNotFound) {
				t.Fatal(err)
			}
		}
		var keys []string
		for page, more := "", true; more; more = page != "" {
			objects, next, err := b.List(t.Context(), "", page)
			if err != nil {
				t.Fatal(err)
			}
			for _, o := range objects {
				keys = append(keys, o.Key)
			}
			page = next
		}
		slices.Sort(keys)
		if diff := cmp.Diff(want, got) + cmp.Diff([]string{"a", "aa", "d"}, keys); diff != "" {
			t.Errorf("with %d versions per page: %s", pageSize, diff)
		}
	}
}
