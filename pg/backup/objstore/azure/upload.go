package azure

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// blockNameSize is the length of a block ID in bytes. All block IDs of a blob must have the same length, including
// those left by an earlier version of ram.
const blockNameSize = 64

// upload is a block blob upload. The blocks are staged first, and committing the block list makes the blob visible.
type upload struct {
	bucket  *bucket
	key     string
	options objstore.WriteOptions
	id      [blockNameSize - 4]byte // distinguishes these blocks from those of other uploads
}

// Begin implements objstore.Bucket.
func (b *bucket) Begin(_ context.Context, key string, o objstore.WriteOptions) (objstore.Upload, error) {
	u := &upload{bucket: b, key: key, options: o}
	rand.Read(u.id[:])
	return u, nil
}

func (u *upload) block(number int) string {
	return base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(u.id[:], uint32(number)))
}

// Send implements objstore.Upload.
func (u *upload) Send(ctx context.Context, number int, part []byte) error {
	ctx = policy.WithRetryOptions(ctx, retryOptions(objstore.UploadAttempts))
	return u.bucket.session.Do(ctx, func(c *container.Client) error {
		_, err := c.NewBlockBlobClient(u.key).StageBlock(ctx, u.block(number), body(part), nil)
		return err
	})
}

// Finish implements objstore.Upload.
func (u *upload) Finish(ctx context.Context, number int, last []byte) error {
	if err := u.Send(ctx, number, last); err != nil {
		return err
	}
	blocks := make([]string, number)
	for i := range blocks {
		blocks[i] = u.block(i + 1)
	}
	ctx = policy.WithRetryOptions(ctx, retryOptions(objstore.UploadAttempts))
	return u.bucket.session.Do(ctx, func(c *container.Client) error {
		options := &blockblob.CommitBlockListOptions{AccessConditions: conditions(u.options), Tier: tier(u.options)}
		_, err := c.NewBlockBlobClient(u.key).CommitBlockList(ctx, blocks, options)
		return err
	})
}

// Cancel implements objstore.Upload. Azure has no request for it, and discards uncommitted blocks after a week.
func (u *upload) Cancel(context.Context) error { return nil }
