package s3

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// upload is a multipart upload. The SDK's transfer manager is not used, because it cannot continue after an outage.
type upload struct {
	bucket  *bucket
	key     string
	id      *string
	options objstore.WriteOptions

	mu    sync.Mutex                  // guards parts
	parts map[int]types.CompletedPart // by number
}

// Begin implements objstore.Bucket.
func (b *bucket) Begin(ctx context.Context, key string, o objstore.WriteOptions) (objstore.Upload, error) {
	in := &s3.CreateMultipartUploadInput{
		Bucket: &b.options.bucket, Key: &key, ContentType: new(contentType), StorageClass: types.StorageClass(o.StorageClass),
		ServerSideEncryption: b.options.encryption, SSEKMSKeyId: optional(b.options.kmsKey),
	}
	in.ObjectLockMode, in.ObjectLockRetainUntilDate = lockHeaders(o.Lock)
	if b.crc {
		in.ChecksumAlgorithm = types.ChecksumAlgorithmCrc32
	}
	var out *s3.CreateMultipartUploadOutput
	err := b.session.Do(ctx, func(c *s3.Client) (err error) {
		out, err = c.CreateMultipartUpload(ctx, in)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &upload{bucket: b, key: key, id: out.UploadId, options: o, parts: map[int]types.CompletedPart{}}, nil
}

func withUploadAttempts(o *s3.Options) {
	o.RetryMaxAttempts = max(o.RetryMaxAttempts, objstore.UploadAttempts)
}

// Send implements objstore.Upload.
func (u *upload) Send(ctx context.Context, number int, content []byte) error {
	part := types.CompletedPart{PartNumber: new(int32(number)), ChecksumCRC32: u.bucket.checksum(content)}
	return u.bucket.session.Do(ctx, func(c *s3.Client) error {
		out, err := c.UploadPart(ctx, &s3.UploadPartInput{
			Bucket: &u.bucket.options.bucket, Key: &u.key, UploadId: u.id,
			PartNumber: part.PartNumber, ChecksumCRC32: part.ChecksumCRC32, Body: bytes.NewReader(content),
			ContentMD5: u.bucket.contentMD5(content, u.options),
		}, withUploadAttempts, u.bucket.signContent)
		if err != nil {
			return err
		}
		part.ETag = out.ETag
		u.mu.Lock()
		defer u.mu.Unlock()
		u.parts[number] = part
		return nil
	})
}

// Finish implements objstore.Upload.
func (u *upload) Finish(ctx context.Context, number int, last []byte) error {
	// A retry must not send the part again, because the upload may have been completed meanwhile.
	if _, sent := u.parts[number]; !sent {
		if err := u.Send(ctx, number, last); err != nil {
			return err
		}
	}
	parts := slices.SortedFunc(maps.Values(u.parts), func(a, b types.CompletedPart) int {
		return cmp.Compare(*a.PartNumber, *b.PartNumber)
	})
	return u.bucket.session.Do(ctx, func(c *s3.Client) error {
		_, err := c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
			Bucket: &u.bucket.options.bucket, Key: &u.key, UploadId: u.id,
			MultipartUpload: &types.CompletedMultipartUpload{Parts: parts}, IfNoneMatch: ifNoneMatch(u.options),
		}, withUploadAttempts)
		return err
	})
}

// Cancel implements objstore.Upload.
func (u *upload) Cancel(ctx context.Context) error {
	return u.bucket.session.Do(ctx, func(c *s3.Client) error {
		_, err := c.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{
			Bucket: &u.bucket.options.bucket, Key: &u.key, UploadId: u.id,
		})
		return err
	})
}
