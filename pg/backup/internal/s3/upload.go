package s3

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"

	"github.com/ramhq/ram/pg/backup/internal/rest"
)

// upload is a multipart upload.
type upload struct {
	store    *Store
	key, id  string
	ifAbsent bool

	mu    sync.Mutex   // guards parts
	parts map[int]part // by number
}

// part is an element of the request that completes an upload.
type part struct {
	PartNumber    int
	ETag          string
	ChecksumCRC32 string `xml:",omitempty"`
}

// Begin begins an object that is sent in parts. With ifAbsent it replaces none.
func (s *Store) Begin(ctx context.Context, key string, ifAbsent bool) (rest.Upload, error) {
	r := s.request(http.MethodPost, key, url.Values{"uploads": {""}})
	s.setCreation(r.Header)
	if s.options.checksums {
		r.Header.Set("X-Amz-Checksum-Algorithm", "CRC32")
	}
	answer, err := s.client.Fetch(ctx, r)
	if err != nil {
		return nil, err
	}
	var begun struct {
		ID string `xml:"UploadId"`
	}
	if err := xml.Unmarshal(answer.Body, &begun); err != nil || begun.ID == "" {
		return nil, errors.New("the server begins an upload without a name")
	}
	return &upload{store: s, key: key, id: begun.ID, ifAbsent: ifAbsent, parts: map[int]part{}}, nil
}

// Send is rest.Upload's. Parts may be sent at the same time.
func (u *upload) Send(ctx context.Context, number int, content []byte) error {
	r := u.store.request(http.MethodPut, u.key, url.Values{"uploadId": {u.id}, "partNumber": {strconv.Itoa(number)}})
	r.Body, r.Attempts = content, rest.UploadAttempts
	sent := part{PartNumber: number}
	if u.store.options.checksums {
		sent.ChecksumCRC32 = checksum(content)
		r.Header.Set(checksumHeader, sent.ChecksumCRC32)
	}
	answer, err := u.store.client.Fetch(ctx, r)
	if err != nil {
		return err
	}
	sent.ETag = answer.Header.Get("ETag")
	u.mu.Lock()
	defer u.mu.Unlock()
	u.parts[number] = sent
	return nil
}

// Finish is rest.Upload's.
func (u *upload) Finish(ctx context.Context, number int, last []byte) error {
	if _, sent := u.parts[number]; !sent {
		if err := u.Send(ctx, number, last); err != nil {
			return err
		}
	}
	parts := slices.SortedFunc(maps.Values(u.parts), func(a, b part) int { return a.PartNumber - b.PartNumber })
	body, err := xml.Marshal(struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ CompleteMultipartUpload"`
		Part    []part
	}{Part: parts})
	if err != nil {
		return err
	}
	r := u.store.request(http.MethodPost, u.key, url.Values{"uploadId": {u.id}})
	r.Body, r.Attempts, r.Check = body, rest.UploadAttempts, completed
	r.Header.Set("Content-Type", "application/xml")
	if u.ifAbsent {
		r.Header.Set("If-None-Match", "*")
	}
	_, err = u.store.client.Fetch(ctx, r)
	return err
}

// completed finds the failures that the server reports after it has answered 200: it
// does so early when it needs long to put the parts together.
func completed(answer *rest.Answer) error {
	if !bytes.Contains(answer.Body, []byte("<Error>")) {
		return nil
	}
	e := &rest.Error{Status: answer.Status}
	explain(answer, e)
	return e
}

// Cancel is rest.Upload's.
func (u *upload) Cancel(ctx context.Context) error {
	_, err := u.store.client.Fetch(ctx, u.store.request(http.MethodDelete, u.key, url.Values{"uploadId": {u.id}}))
	return err
}
