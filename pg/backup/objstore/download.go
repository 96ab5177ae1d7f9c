package objstore

import (
	"context"
	"fmt"
	"io"
	"strings"
)

const (
	// maxResumes limits how often an interrupted download is resumed. The count is reset whenever the download has
	// advanced by resumeAdvance bytes.
	maxResumes    = 3
	resumeAdvance = 1 << 20
)

// Content is the response to a request for an object.
type Content struct {
	Body         io.ReadCloser
	ETag         string // empty if the server sent none
	ContentRange string // the HTTP header; empty for a whole object
}

// Range is a range of bytes of an object. The zero value is the whole object.
type Range struct {
	Offset int64
	Length int64 // zero means up to the end
}

// Header returns the value of the HTTP Range header.
func (r Range) Header() string {
	if r.Length == 0 {
		return fmt.Sprintf("bytes=%d-", r.Offset)
	}
	return fmt.Sprintf("bytes=%d-%d", r.Offset, r.Offset+r.Length-1)
}

// beginsAt reports whether the content begins at the given offset of the object. A server may ignore the Range header.
func (c Content) beginsAt(offset int64) bool {
	return offset == 0 || strings.HasPrefix(c.ContentRange, fmt.Sprintf("bytes %d-", offset))
}

// Download returns a reader for a range of an object. It calls fetch to request the range, and returns the error of
// that first call. If the connection breaks, the reader fetches the rest, provided that the ETag shows that the object
// is unchanged.
func Download(ctx context.Context, r Range, fetch func(Range) (Content, error)) (io.ReadCloser, error) {
	content, err := fetch(r)
	if err != nil {
		return nil, err
	}
	if !content.beginsAt(r.Offset) {
		content.Body.Close()
		return nil, &Error{text: "the server does not support range requests"}
	}
	return &download{ctx: ctx, fetch: fetch, wanted: r, body: content.Body, etag: content.ETag}, nil
}

type download struct {
	ctx     context.Context
	fetch   func(Range) (Content, error)
	wanted  Range
	body    io.ReadCloser
	etag    string
	at      int64 // bytes read
	resumes int
	since   int64 // the value of at when resumes was last reset
}

// Read implements io.Reader. It never returns more than the wanted range, even if the server sends more.
func (d *download) Read(p []byte) (int, error) {
	if d.wanted.Length > 0 {
		if d.at == d.wanted.Length {
			return 0, io.EOF
		}
		p = p[:min(int64(len(p)), d.wanted.Length-d.at)]
	}
	for {
		n, err := d.body.Read(p)
		d.at += int64(n)
		if err == nil || err == io.EOF {
			return n, err
		}
		if n > 0 {
			return n, nil // the next Read returns the error again
		}
		if err := d.resume(err); err != nil {
			return 0, err
		}
	}
}

// resume replaces the broken body with a new one for the rest of the object.
func (d *download) resume(broken error) error {
	failure := &Error{text: "the download was interrupted: " + broken.Error(), cause: broken, Temporary: true}
	if d.at-d.since >= resumeAdvance {
		d.resumes, d.since = 0, d.at
	}
	// Without an ETag, a replacement of the object could not be detected.
	if d.ctx.Err() != nil || d.etag == "" || d.resumes == maxResumes {
		return failure
	}
	d.resumes++
	remaining := Range{Offset: d.wanted.Offset + d.at, Length: max(d.wanted.Length-d.at, 0)}
	rest, err := d.fetch(remaining)
	if err != nil {
		return err
	}
	if rest.ETag != d.etag || !rest.beginsAt(remaining.Offset) {
		rest.Body.Close()
		return failure
	}
	d.body.Close()
	d.body = rest.Body
	return nil
}

// Close implements io.Closer.
func (d *download) Close() error { return d.body.Close() }
