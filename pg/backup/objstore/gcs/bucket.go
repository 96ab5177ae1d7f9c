// Package gcs is the objstore driver for gs URLs: Google Cloud Storage, through Google's client for the JSON API.
//
// The package does not use cloud.google.com/go/storage, which is a layer over the same client. That layer adds gRPC
// transports and telemetry exporters, which ram does not need. They would more than double the code that ramd loads and
// initializes at every start.
package gcs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"cloud.google.com/go/auth"
	"cloud.google.com/go/auth/credentials"
	"cloud.google.com/go/auth/httptransport"
	"github.com/googleapis/gax-go/v2"
	"google.golang.org/api/googleapi"
	"google.golang.org/api/option"
	"google.golang.org/api/storage/v1"

	"github.com/ramhq/ram/pg/backup/objstore"
)

func init() { objstore.Register("gs", open) }

// tokenTimeout limits the request for an access token.
const tokenTimeout = 30 * time.Second

// bucket implements objstore.Bucket.
type bucket struct {
	name      string
	universe  string // empty means the universe domain of the credentials
	emulator  string // emulator URL, or empty
	anonymous bool
	backoff   gax.Backoff
	http      *http.Client // without authentication
	session   *objstore.Session[storage.Service]
}

func open(name string, query url.Values) (objstore.Bucket, error) {
	p := objstore.NewParameters(query)
	b := &bucket{
		name:     name,
		universe: cmp.Or(p.Text("universe_domain"), os.Getenv("GOOGLE_CLOUD_UNIVERSE_DOMAIN")),
		emulator: strings.TrimSuffix(os.Getenv("STORAGE_EMULATOR_HOST"), "/"), anonymous: p.Flag("anonymous"),
		backoff: gax.Backoff{Initial: time.Second, Max: 10 * time.Second},
		http:    objstore.NewHTTPClient(objstore.NewTransport()),
	}
	// access_id=- is another way to request anonymous access. An emulator needs no credentials.
	b.anonymous = p.Text("access_id") == "-" || b.anonymous || b.emulator != ""
	p.Text("private_key_path") // accepted but ignored; it is only for signed URLs, which ram does not use
	for _, key := range []string{"grpc", "zonal"} {
		p.Reject(key, "ram uses the JSON API of Google Cloud Storage")
	}
	if err := p.Err(); err != nil {
		return nil, err
	}
	if b.emulator != "" && !strings.Contains(b.emulator, "://") {
		b.emulator = "http://" + b.emulator
	}
	if u, err := url.Parse(b.endpoint(b.universe)); err != nil || u.Host == "" {
		return nil, errors.New("universe_domain and STORAGE_EMULATOR_HOST must be host names")
	}
	b.session = objstore.NewSession(b.connect, classify)
	return b, nil
}

func (b *bucket) endpoint(universe string) string {
	return cmp.Or(b.emulator, "https://storage."+cmp.Or(universe, "googleapis.com")) + "/storage/v1/"
}

// connect uses the application default credentials.
// See https://cloud.google.com/docs/authentication/application-default-credentials.
func (b *bucket) connect(ctx context.Context) (*storage.Service, error) {
	if b.anonymous {
		return storage.NewService(ctx, option.WithHTTPClient(b.http), option.WithEndpoint(b.endpoint(b.universe)))
	}
	found, err := credentials.DetectDefault(&credentials.DetectOptions{
		Scopes: []string{storage.DevstorageReadWriteScope}, UniverseDomain: b.universe,
		Client: &http.Client{Transport: b.http.Transport, Timeout: tokenTimeout},
	})
	if err != nil {
		return nil, objstore.CredentialsError(err, 0)
	}
	universe, err := found.UniverseDomain(ctx)
	if err != nil {
		return nil, objstore.CredentialsError(err, 0)
	}
	found.TokenProvider = tokenProvider{found.TokenProvider}
	client, err := httptransport.NewClient(&httptransport.Options{
		Credentials: found, UniverseDomain: universe, BaseRoundTripper: b.http.Transport, DisableTelemetry: true,
	})
	if err != nil {
		return nil, objstore.CredentialsError(err, 0)
	}
	// Like b.http, follow no redirects, because the token is meant for one host.
	client.CheckRedirect = b.http.CheckRedirect
	return storage.NewService(ctx, option.WithHTTPClient(client), option.WithEndpoint(b.endpoint(universe)))
}

// tokenProvider distinguishes the errors of the token service from those of the store.
type tokenProvider struct{ auth.TokenProvider }

// Token implements auth.TokenProvider.
func (p tokenProvider) Token(ctx context.Context) (*auth.Token, error) {
	token, err := p.TokenProvider.Token(ctx)
	if err == nil {
		return token, nil
	}
	status := 0
	if failure, ok := errors.AsType[*auth.Error](err); ok && failure.Response != nil {
		status = failure.Response.StatusCode
	}
	return nil, objstore.CredentialsError(err, status)
}

// do sends a request, and retries it after temporary errors.
func (b *bucket) do(ctx context.Context, request func(*storage.ObjectsService) error) error {
	return b.session.Do(ctx, func(s *storage.Service) error {
		backoff := b.backoff
		for attempt := 1; ; attempt++ {
			err := request(s.Objects)
			if err == nil || attempt == objstore.Attempts || !b.session.Classify(err).Temporary {
				return err
			}
			if gax.Sleep(ctx, backoff.Pause()) != nil {
				return err
			}
		}
	})
}

// insert returns a call that creates an object. checksum may be empty.
func (b *bucket) insert(s *storage.ObjectsService, key, checksum string, o objstore.WriteOptions) *storage.ObjectsInsertCall {
	object := &storage.Object{Name: key, ContentType: "application/octet-stream", StorageClass: o.StorageClass, Crc32c: checksum}
	call := s.Insert(b.name, object).Name(key).Fields("name")
	if o.IfAbsent {
		// Generation 0 matches only if the object does not exist.
		call.IfGenerationMatch(0)
	}
	return call
}

// Put implements objstore.Bucket.
func (b *bucket) Put(ctx context.Context, key string, content []byte, o objstore.WriteOptions) error {
	crc := crc32.Checksum(content, crc32.MakeTable(crc32.Castagnoli))
	checksum := base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc))
	return b.do(ctx, func(s *storage.ObjectsService) error {
		// Disabling chunking avoids allocating a buffer.
		_, err := b.insert(s, key, checksum, o).Context(ctx).Media(bytes.NewReader(content), googleapi.ChunkSize(0)).Do()
		return err
	})
}

// Get implements objstore.Bucket.
func (b *bucket) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, error) {
	return objstore.Download(ctx, r, func(r objstore.Range) (content objstore.Content, err error) {
		err = b.do(ctx, func(s *storage.ObjectsService) error {
			call := s.Get(b.name, key).Context(ctx)
			if r != (objstore.Range{}) {
				call.Header().Set("Range", r.Header())
			}
			out, err := call.Download()
			if err != nil {
				return err
			}
			content = objstore.Content{
				Body: out.Body, ETag: out.Header.Get("ETag"), ContentRange: out.Header.Get("Content-Range"),
			}
			return nil
		})
		return content, err
	})
}

// List implements objstore.Bucket.
func (b *bucket) List(ctx context.Context, prefix, page string) ([]objstore.Object, string, error) {
	var out *storage.Objects
	err := b.do(ctx, func(s *storage.ObjectsService) (err error) {
		call := s.List(b.name).Context(ctx).Prefix(prefix).Fields("nextPageToken", "items(name,size,updated)")
		if page != "" {
			call.PageToken(page)
		}
		out, err = call.Do()
		return err
	})
	if err != nil {
		return nil, "", err
	}
	objects := make([]objstore.Object, len(out.Items))
	for i, o := range out.Items {
		at, err := time.Parse(time.RFC3339, o.Updated)
		if err != nil {
			return nil, "", fmt.Errorf("the listing of object %s: %w", o.Name, err)
		}
		objects[i] = objstore.Object{Key: o.Name, Size: int64(o.Size), At: at}
	}
	return objects, out.NextPageToken, nil
}

// Delete implements objstore.Bucket.
func (b *bucket) Delete(ctx context.Context, key string) error {
	return b.do(ctx, func(s *storage.ObjectsService) error { return s.Delete(b.name, key).Context(ctx).Do() })
}

// Close implements objstore.Bucket.
func (b *bucket) Close() { b.http.CloseIdleConnections() }

// classify converts an SDK error to an objstore.Error. See
// https://cloud.google.com/storage/docs/json_api/v1/status-codes.
func classify(err error) *objstore.Error {
	failure, ok := errors.AsType[*googleapi.Error](err)
	if !ok {
		return objstore.RequestError(err)
	}
	reason := ""
	if len(failure.Errors) > 0 {
		reason = failure.Errors[0].Reason
	}
	e := objstore.ResponseError(failure.Code, reason, cmp.Or(failure.Message, failure.Body))
	switch failure.Code {
	case http.StatusNotFound:
		e.Kind = objstore.ErrNotFound
	case http.StatusGone:
		e.Kind = objstore.ErrNoUpload
	case http.StatusPreconditionFailed:
		e.Kind = objstore.ErrExists
	}
	return e
}
