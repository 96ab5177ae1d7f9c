package gcs

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg/backup/internal/rest"
)

// statusIncomplete is how the server answers to all parts but the last.
const statusIncomplete = http.StatusPermanentRedirect

// upload is a resumable upload. Its parts are sent one after the other, and all but the
// last have a multiple of 256 kB.
// https://cloud.google.com/storage/docs/performing-resumable-uploads
type upload struct {
	store   *Store
	session *url.URL // a secret: whoever has this URL can write the object
	stored  int64    // bytes that the server has confirmed
	offset  int64    // of the part that is being sent; at most stored
}

// Begin begins an object that is sent in parts. With ifAbsent an existing object is not replaced.
func (s *Store) Begin(ctx context.Context, key string, ifAbsent bool) (rest.Upload, error) {
	r := s.request(http.MethodPost, "/upload", "", creation("resumable", key, ifAbsent))
	r.Header = http.Header{"X-Upload-Content-Type": {"application/octet-stream"}}
	answer, err := s.client.Fetch(ctx, r)
	if err != nil {
		return nil, err
	}
	session, err := url.Parse(answer.Header.Get("Location"))
	if err != nil || session.Host == "" {
		return nil, errors.New("the server begins an upload without an address")
	}
	return &upload{store: s, session: session}, nil
}

// Send is rest.Upload's.
func (u *upload) Send(ctx context.Context, _ int, part []byte) error {
	return u.send(ctx, part, "*")
}

// Finish is rest.Upload's.
func (u *upload) Finish(ctx context.Context, _ int, last []byte) error {
	return u.send(ctx, last, strconv.FormatInt(u.offset+int64(len(last)), 10))
}

// send sends a part, and again the rest that the server has not stored. total is the size of
// the object, or a star while it is not known.
func (u *upload) send(ctx context.Context, part []byte, total string) error {
	begin := u.offset
	for {
		content := part[u.stored-begin:]
		answer, err := u.store.sessions.Fetch(ctx, rest.Request{
			Method: http.MethodPut, URL: u.session, Body: content, Attempts: rest.UploadAttempts, Accepted: statusIncomplete,
			Header: http.Header{"Content-Range": {fmt.Sprintf("bytes %d-%d/%s", u.stored, u.stored+int64(len(content))-1, total)}},
		})
		if err != nil || answer.Status != statusIncomplete {
			return err
		}
		stored := confirmed(answer.Header.Get("Range"))
		if stored <= u.stored || stored > begin+int64(len(part)) {
			return fmt.Errorf("the server has %d bytes of an upload that had %d before the last request", stored, u.stored)
		}
		u.stored = stored
		if total == "*" && stored == begin+int64(len(part)) {
			u.offset = stored
			return nil
		}
	}
}

// confirmed returns how many bytes the server has. Without a range it has none.
func confirmed(header string) int64 {
	last, err := strconv.ParseInt(strings.TrimPrefix(header, "bytes=0-"), 10, 64)
	if err != nil {
		return 0
	}
	return last + 1
}

// Cancel is rest.Upload's.
func (u *upload) Cancel(ctx context.Context) error {
	const cancelled = 499
	_, err := u.store.sessions.Fetch(ctx, rest.Request{Method: http.MethodDelete, URL: u.session, Accepted: cancelled})
	return err
}

// explainSession differs from explain in that it is the upload that is not found.
func explainSession(answer *rest.Answer, e *rest.Error) {
	explain(answer, e)
	if errors.Is(e.Kind, rest.ErrNotFound) {
		e.Kind = rest.ErrNoUpload
	}
}
