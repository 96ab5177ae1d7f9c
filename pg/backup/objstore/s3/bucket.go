// Package s3 is the objstore driver for s3 URLs: Amazon S3 and compatible servers, through aws-sdk-go-v2.
package s3

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net/http"
	"net/url"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/middleware"

	"github.com/ramhq/ram/pg/backup/objstore"
)

func init() { objstore.Register("s3", open) }

const contentType = "application/octet-stream"

// bucket implements objstore.Versioned.
type bucket struct {
	options options
	// crc is set if requests carry a CRC-32 of their content. Amazon checks it; other servers may reject it.
	crc     bool
	http    *http.Client
	session *objstore.Session[s3.Client]
}

func open(name string, query url.Values) (objstore.Bucket, error) {
	o, err := parseOptions(name, query)
	if err != nil {
		return nil, err
	}
	cfg, err := o.load(context.Background())
	if err != nil {
		return nil, err
	}
	endpoint := o.endpointIn(cfg)
	if endpoint != "" {
		u, err := url.Parse(endpoint)
		isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
		if !isHTTP || u.Host == "" {
			return nil, errors.New("the endpoint is not a URL; write it as https://minio.example:9000")
		}
	}
	transport := objstore.NewTransport()
	transport.TLSClientConfig = tlsConfig(cfg)
	b := &bucket{options: o, http: objstore.NewHTTPClient(transport)}
	defaultOnAWS := o.checksums == "" && endpoint == ""
	b.crc = o.checksums == "when_supported" || defaultOnAWS
	b.session = objstore.NewSession(b.connect, classify)
	return b, nil
}

func (b *bucket) connect(ctx context.Context) (*s3.Client, error) {
	cfg, err := b.options.load(ctx)
	if err != nil {
		return nil, err
	}
	var credentials aws.CredentialsProvider = aws.AnonymousCredentials{}
	if !b.options.anonymous {
		credentials = b.options.credentials(cfg)
		// Fail now if there are no credentials, so that the next request rereads the files.
		if _, err := credentials.Retrieve(ctx); err != nil {
			return nil, err
		}
	}
	return s3.NewFromConfig(cfg, b.options.apply, func(o *s3.Options) { o.HTTPClient, o.Credentials = b.http, credentials }), nil
}

// checksum returns the value of the CRC-32 header for content, or nil if requests have none.
func (b *bucket) checksum(content []byte) *string {
	if !b.crc {
		return nil
	}
	return new(base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(content))))
}

// signContent adds a signed SHA-256 of the content to a request that has no CRC-32. Every server supports the SHA-256.
// Over TLS, the SDK would otherwise send no checksum at all.
func (b *bucket) signContent(o *s3.Options) {
	if b.crc {
		return
	}
	o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error {
		hash := &v4.ComputePayloadSHA256{}
		_, err := stack.Finalize.Swap(hash.ID(), hash)
		return err
	})
}

func ifNoneMatch(o objstore.WriteOptions) *string {
	if o.IfAbsent {
		return new("*")
	}
	return nil
}

// optional returns nil for an empty string.
func optional(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// Put implements objstore.Bucket.
func (b *bucket) Put(ctx context.Context, key string, content []byte, o objstore.WriteOptions) error {
	mode, until := lockHeaders(o.Lock)
	return b.session.Do(ctx, func(c *s3.Client) error {
		_, err := c.PutObject(ctx, &s3.PutObjectInput{
			Bucket: &b.options.bucket, Key: &key, Body: bytes.NewReader(content), ContentType: new(contentType),
			ChecksumCRC32: b.checksum(content), IfNoneMatch: ifNoneMatch(o), StorageClass: types.StorageClass(o.StorageClass),
			ContentMD5: b.contentMD5(content, o), ObjectLockMode: mode, ObjectLockRetainUntilDate: until,
			ServerSideEncryption: b.options.encryption, SSEKMSKeyId: optional(b.options.kmsKey),
		}, b.signContent)
		return err
	})
}

// Get implements objstore.Bucket.
func (b *bucket) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, error) {
	return b.GetVersion(ctx, key, "", r)
}

// GetVersion implements objstore.Versioned. An empty version is the current one.
func (b *bucket) GetVersion(ctx context.Context, key, version string, r objstore.Range) (io.ReadCloser, error) {
	return objstore.Download(ctx, r, func(r objstore.Range) (content objstore.Content, err error) {
		in := &s3.GetObjectInput{Bucket: &b.options.bucket, Key: &key, VersionId: optional(version)}
		if r != (objstore.Range{}) {
			in.Range = new(r.Header())
		}
		err = b.session.Do(ctx, func(c *s3.Client) error {
			out, err := c.GetObject(ctx, in)
			if err != nil {
				return err
			}
			content = objstore.Content{
				Body: out.Body, ETag: aws.ToString(out.ETag), ContentRange: aws.ToString(out.ContentRange),
			}
			return nil
		})
		return content, err
	})
}

// List implements objstore.Bucket.
func (b *bucket) List(ctx context.Context, prefix, page string) ([]objstore.Object, string, error) {
	var out *s3.ListObjectsV2Output
	err := b.session.Do(ctx, func(c *s3.Client) (err error) {
		out, err = c.ListObjectsV2(ctx, &s3.ListObjectsV2Input{
			Bucket: &b.options.bucket, Prefix: &prefix, ContinuationToken: optional(page),
		})
		return err
	})
	if err != nil {
		return nil, "", err
	}
	// The SDK treats an empty response as an empty listing, which would stop a recovery prematurely.
	next := aws.ToString(out.NextContinuationToken)
	emptyResponse := out.IsTruncated == nil && out.Name == nil
	lacksNextPage := aws.ToBool(out.IsTruncated) && next == ""
	if emptyResponse || lacksNextPage {
		return nil, "", errors.New("the server returned an incomplete listing")
	}
	objects := make([]objstore.Object, len(out.Contents))
	for i, o := range out.Contents {
		objects[i] = objstore.Object{Key: aws.ToString(o.Key), Size: aws.ToInt64(o.Size), At: aws.ToTime(o.LastModified)}
	}
	return objects, next, nil
}

// Delete implements objstore.Bucket.
func (b *bucket) Delete(ctx context.Context, key string) error {
	return b.session.Do(ctx, func(c *s3.Client) error {
		_, err := c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &b.options.bucket, Key: &key})
		return err
	})
}

// Close implements objstore.Bucket.
func (b *bucket) Close() { b.http.CloseIdleConnections() }
