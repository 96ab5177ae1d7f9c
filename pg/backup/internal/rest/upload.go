package rest

import (
	"context"
	"time"
)

// UploadAttempts is how often a part of an upload is sent at most. It is more than
// for other requests, because the failure of one part loses all the others.
const UploadAttempts = 6

// Upload is an object that is sent in parts. The object is not visible before Finish. After an error,
// Send and Finish can be called again with the same arguments.
type Upload interface {
	// Send sends a part that is not the last. Parts are numbered from 1.
	Send(ctx context.Context, number int, part []byte) error
	// Finish sends the last part and makes the object visible.
	Finish(ctx context.Context, number int, last []byte) error
	// Cancel removes the parts that were sent.
	Cancel(ctx context.Context) error
}

// Object is an entry of a list.
type Object struct {
	Key  string
	Size int64
	At   time.Time // when it was last written
}
