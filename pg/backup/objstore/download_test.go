package objstore

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestDownloadResumesOnlyTheSameObject(t *testing.T) {
	const object = "0123456789"
	for _, test := range []struct {
		rule         string
		etags        []string // of successive responses; the last is repeated
		step         int64    // bytes after which each connection breaks
		ignoresRange bool
		part         Range
		want         string
	}{
		{rule: "an unchanged object is resumed", etags: []string{"a"}, step: 4, want: object},
		{rule: "a replaced object is not resumed", etags: []string{"a", "b"}, step: 4, want: "0123"},
		{rule: "an object without an ETag is not resumed", etags: []string{""}, step: 4, want: "0123"},
		{rule: "a download from a server that ignores ranges is not resumed", etags: []string{"a"}, step: 4, ignoresRange: true, want: "0123"},
		{rule: "a range is resumed", etags: []string{"a"}, step: 2, part: Range{Offset: 3, Length: 5}, want: "34567"},
		{rule: "the number of attempts is limited", etags: []string{"a"}, step: 1, want: object[:1+maxResumes]},
	} {
		t.Run(test.rule, func(t *testing.T) {
			requests := 0
			r, err := Download(t.Context(), test.part, func(r Range) (Content, error) {
				offset := r.Offset
				c := Content{ETag: test.etags[min(requests, len(test.etags)-1)], ContentRange: fmt.Sprintf("bytes %d-9/10", offset)}
				if requests++; test.ignoresRange {
					offset, c.ContentRange = 0, ""
				}
				var body io.Reader = strings.NewReader(object[offset:])
				if offset+test.step < int64(len(object)) {
					body = io.MultiReader(io.LimitReader(body, test.step), iotest.ErrReader(io.ErrUnexpectedEOF))
				}
				c.Body = io.NopCloser(body)
				return c, nil
			})
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			got, err := io.ReadAll(r)
			if string(got) != test.want || errors.Is(err, ErrTemporary) != (test.want != object && test.part == Range{}) {
				t.Errorf("read %q, %v; want %q", got, err, test.want)
			}
		})
	}
}
