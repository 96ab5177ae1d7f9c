package s3

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// Versions implements objstore.Versioned. A page token is a URL query with S3's two markers, the key and the version
// ID.
func (b *bucket) Versions(ctx context.Context, prefix, page string) ([]objstore.Version, string, error) {
	marker, err := url.ParseQuery(page)
	if err != nil {
		return nil, "", err
	}
	var out *s3.ListObjectVersionsOutput
	err = b.session.Do(ctx, func(c *s3.Client) (err error) {
		out, err = c.ListObjectVersions(ctx, &s3.ListObjectVersionsInput{
			Bucket: &b.options.bucket, Prefix: &prefix,
			KeyMarker: optional(marker.Get("key")), VersionIdMarker: optional(marker.Get("version")),
		})
		return err
	})
	if err != nil {
		return nil, "", err
	}
	// The SDK treats an empty response as an empty listing.
	emptyResponse := out.IsTruncated == nil && out.Name == nil
	lacksNextPage := aws.ToBool(out.IsTruncated) && aws.ToString(out.NextKeyMarker) == ""
	if emptyResponse || lacksNextPage {
		return nil, "", errors.New("the server returned an incomplete listing")
	}
	var versions []objstore.Version
	for _, v := range out.Versions {
		object := objstore.Object{Key: aws.ToString(v.Key), Size: aws.ToInt64(v.Size), At: aws.ToTime(v.LastModified)}
		versions = append(versions, objstore.Version{Object: object, ID: aws.ToString(v.VersionId)})
	}
	for _, m := range out.DeleteMarkers {
		object := objstore.Object{Key: aws.ToString(m.Key), At: aws.ToTime(m.LastModified)}
		versions = append(versions, objstore.Version{Object: object, ID: aws.ToString(m.VersionId), Deleted: true})
	}
	response, ok := awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response)
	if ok && strings.HasPrefix(response.Header.Get("Server"), "SeaweedFS") {
		for i, v := range versions {
			versions[i].At = createdOnSeaweedFS(v)
		}
	}
	if !aws.ToBool(out.IsTruncated) {
		return versions, "", nil
	}
	return versions, url.Values{"key": {*out.NextKeyMarker}, "version": {aws.ToString(out.NextVersionIdMarker)}}.Encode(), nil
}

// createdOnSeaweedFS returns the creation time of a version. SeaweedFS 4.18 resets the modification time whenever a lock
// is extended, which would hide the version from objstore.AsOf. The first half of its version IDs is the largest int64
// minus the creation time in Unix nanoseconds, in hexadecimal. For any other ID, the result is the modification time.
func createdOnSeaweedFS(v objstore.Version) time.Time {
	if len(v.ID) != 32 {
		return v.At
	}
	inverted, err := strconv.ParseInt(v.ID[:16], 16, 64)
	created := time.Unix(0, math.MaxInt64-inverted).UTC()
	// Early releases used random IDs, most of which give an impossible time. Modification times are whole seconds.
	if err != nil || created.Year() < 2025 || created.Truncate(time.Second).After(v.At) {
		return v.At
	}
	return created
}

// lockHeaders returns the values of the headers that lock a new object. They are zero for no lock.
func lockHeaders(l objstore.Lock) (types.ObjectLockMode, *time.Time) {
	switch {
	case l.Until.IsZero():
		return "", nil
	case l.Compliance:
		return types.ObjectLockModeCompliance, &l.Until
	}
	return types.ObjectLockModeGovernance, &l.Until
}

// contentMD5 returns the value of the Content-MD5 header, or nil. The upload of a locked object must carry that header or
// another checksum header. See https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html.
func (b *bucket) contentMD5(content []byte, o objstore.WriteOptions) *string {
	if b.crc || o.Lock.Until.IsZero() {
		return nil
	}
	sum := md5.Sum(content)
	return new(base64.StdEncoding.EncodeToString(sum[:]))
}

// ExtendLock implements objstore.Versioned. Servers reject a request that shortens a lock or changes its mode, each
// with a different error, so the lock is read first. An active lock keeps its mode.
func (b *bucket) ExtendLock(ctx context.Context, key string, l objstore.Lock) error {
	return b.session.Do(ctx, func(c *s3.Client) error {
		head, err := c.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &b.options.bucket, Key: &key})
		if err != nil {
			return err
		}
		until := aws.ToTime(head.ObjectLockRetainUntilDate)
		if !until.Before(l.Until) {
			return nil
		}
		if until.After(time.Now()) {
			l.Compliance = head.ObjectLockMode == types.ObjectLockModeCompliance
		}
		mode, _ := lockHeaders(l)
		_, err = c.PutObjectRetention(ctx, &s3.PutObjectRetentionInput{
			Bucket: &b.options.bucket, Key: &key, VersionId: head.VersionId,
			Retention: &types.ObjectLockRetention{Mode: types.ObjectLockRetentionMode(mode), RetainUntilDate: &l.Until},
		}, withContentMD5)
		return err
	})
}

// withContentMD5 adds a Content-MD5 header to a request that the SDK serializes. Not every server accepts the checksum
// that the SDK sends instead.
func withContentMD5(o *s3.Options) {
	o.APIOptions = append(o.APIOptions, smithyhttp.AddContentChecksumMiddleware)
}
