// Package azure is the objstore driver for azblob URLs: Azure Blob Storage, through azblob and azidentity.
package azure

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/runtime"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/bloberror"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/ramhq/ram/pg/backup/objstore"
)

func init() { objstore.Register("azblob", open) }

// bucket implements objstore.Bucket for a container.
type bucket struct {
	http    *http.Client
	session *objstore.Session[container.Client]
}

func open(name string, query url.Values) (objstore.Bucket, error) {
	p := objstore.NewParameters(query)
	b := &bucket{http: objstore.NewHTTPClient(objstore.NewTransport())}
	a, err := findAccount(p)
	if err != nil {
		return nil, err
	}
	options := azcore.ClientOptions{Transport: b.http, Retry: retryOptions(objstore.Attempts)}
	connect := func(context.Context) (*container.Client, error) { return a.client(name, options) }
	if _, err := connect(context.Background()); err != nil { // validates the key
		return nil, err
	}
	b.session = objstore.NewSession(connect, classify)
	return b, nil
}

func retryOptions(attempts int32) policy.RetryOptions {
	return policy.RetryOptions{MaxRetries: attempts - 1, RetryDelay: 500 * time.Millisecond, MaxRetryDelay: 10 * time.Second}
}

func conditions(o objstore.WriteOptions) *blob.AccessConditions {
	if !o.IfAbsent {
		return nil
	}
	return &blob.AccessConditions{ModifiedAccessConditions: &blob.ModifiedAccessConditions{IfNoneMatch: new(azcore.ETagAny)}}
}

// tier returns the access tier of a new object, or nil for the account's default.
func tier(o objstore.WriteOptions) *blob.AccessTier {
	if o.StorageClass == "" {
		return nil
	}
	return new(blob.AccessTier(o.StorageClass))
}

func body(content []byte) io.ReadSeekCloser { return streaming.NopCloser(bytes.NewReader(content)) }

// value returns *p, or the zero value if p is nil.
func value[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// Put implements objstore.Bucket.
func (b *bucket) Put(ctx context.Context, key string, content []byte, o objstore.WriteOptions) error {
	return b.session.Do(ctx, func(c *container.Client) error {
		options := &blockblob.UploadOptions{AccessConditions: conditions(o), Tier: tier(o)}
		_, err := c.NewBlockBlobClient(key).Upload(ctx, body(content), options)
		return err
	})
}

// Get implements objstore.Bucket.
func (b *bucket) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, error) {
	return objstore.Download(ctx, r, func(r objstore.Range) (content objstore.Content, err error) {
		err = b.session.Do(ctx, func(c *container.Client) error {
			options := &blob.DownloadStreamOptions{Range: blob.HTTPRange{Offset: r.Offset, Count: r.Length}}
			out, err := c.NewBlobClient(key).DownloadStream(ctx, options)
			content = objstore.Content{Body: out.Body, ETag: string(value(out.ETag)), ContentRange: value(out.ContentRange)}
			return err
		})
		return content, err
	})
}

// List implements objstore.Bucket.
func (b *bucket) List(ctx context.Context, prefix, page string) ([]objstore.Object, string, error) {
	options := &container.ListBlobsFlatOptions{Prefix: &prefix}
	if page != "" {
		options.Marker = &page
	}
	var out container.ListBlobsFlatResponse
	err := b.session.Do(ctx, func(c *container.Client) (err error) {
		out, err = c.NewListBlobsFlatPager(options).NextPage(ctx)
		return err
	})
	if err != nil {
		return nil, "", err
	}
	if out.Segment == nil {
		// An empty response must not pass for an empty listing, which would end a recovery prematurely.
		return nil, "", errors.New("the server returned an incomplete listing")
	}
	var objects []objstore.Object
	for _, item := range out.Segment.BlobItems {
		// An account with a hierarchical namespace also lists directories.
		if p := value(item.Properties); value(p.ResourceType) != "directory" {
			objects = append(objects, objstore.Object{
				Key: value(item.Name), Size: value(p.ContentLength), At: value(p.LastModified),
			})
		}
	}
	return objects, value(out.NextMarker), nil
}

// Delete implements objstore.Bucket.
func (b *bucket) Delete(ctx context.Context, key string) error {
	return b.session.Do(ctx, func(c *container.Client) error {
		_, err := c.NewBlobClient(key).Delete(ctx, nil)
		return err
	})
}

// Close implements objstore.Bucket.
func (b *bucket) Close() { b.http.CloseIdleConnections() }

// kinds maps Azure error codes to objstore errors. See
// https://learn.microsoft.com/en-us/rest/api/storageservices/blob-service-error-codes.
var kinds = map[bloberror.Code]error{
	bloberror.ContainerNotFound:     objstore.ErrNoBucket,
	bloberror.ContainerBeingDeleted: objstore.ErrNoBucket,
	bloberror.BlobAlreadyExists:     objstore.ErrExists,
	bloberror.ConditionNotMet:       objstore.ErrExists,
	// Another writer has completed the object, which discards all other blocks.
	bloberror.InvalidBlockList: objstore.ErrConflict,
}

// classify converts an SDK error to an objstore.Error. It omits the SDK's error text, which quotes the whole response,
// including signatures.
func classify(err error) *objstore.Error {
	response, ok := errors.AsType[*azcore.ResponseError](err)
	if !ok {
		return objstore.RequestError(err)
	}
	var failure struct{ Message string }
	if payload, err := runtime.Payload(response.RawResponse); err == nil {
		_ = xml.Unmarshal(payload, &failure) // a response may have no body
	}
	e := objstore.ResponseError(response.StatusCode, response.ErrorCode, failure.Message)
	if kind := kinds[bloberror.Code(response.ErrorCode)]; kind != nil {
		e.Kind = kind
	} else if response.StatusCode == http.StatusNotFound {
		e.Kind = objstore.ErrNotFound
	}
	return e
}
