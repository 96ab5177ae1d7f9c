package objstore

import (
	"context"
	"fmt"
	"io"
	"strings"
)

const (
	// maxResumes limits the number of times an interrupted download is resumed without advancing by resumeAdvance
	// bytes.
	maxResumes    = 3
	resumeAdvance = 1 << 20
)

// Content is the response to a request for an object.
type Content struct {
	Body         io.ReadCloser
	ETag         string // empty if the server sent none
	ContentRange string // the HTTP header; empty for a whole object
}

// Download returns a reader for an object. It calls fetch to request the object from an offset, starting at zero, and
// returns the error of that first call. If the connection breaks, the reader fetches the rest, provided that the ETag
// shows that the object is unchanged.
func Download(ctx context.Context, fetch func(offset int64) (Content, error)) (io.ReadCloser, error) {
	content, err := fetch(0)
	if err != nil {
		return nil, err
	}
	return &download{ctx: ctx, fetch: fetch, body: content.Body, etag: content.ETag}, nil
}

// RangeFrom returns the HTTP Range header for the bytes from an offset on.
func RangeFrom(offset int64) string { return fmt.Sprintf("bytes=%d-", offset) }

type download struct {
	ctx     context.Context
	fetch   func(offset int64) (Content, error)
	body    io.ReadCloser
	etag    string
	at      int64 // bytes read
	resumes int
	since   int64 // value of at when resumes was zero
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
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
	if d.ctx.Err() != nil || d.etag == "" || d.resumes == maxResumes {
		return failure
	}
	d.resumes++
	rest, err := d.fetch(d.at)
	if err != nil {
		return err
	}
	if rest.ETag != d.etag || d.at > 0 && !strings.HasPrefix(rest.ContentRange, fmt.Sprintf("bytes %d-", d.at)) {
		rest.Body.Close()
		return failure
	}
	d.body.Close()
	d.body = rest.Body
	return nil
}

// Close implements io.Closer.
func (d *download) Close() error { return d.body.Close() }
