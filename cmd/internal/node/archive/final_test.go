package archive

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/objstore"
)

func TestTheLastUploadsAreRetried(t *testing.T) {
	for _, test := range []struct {
		rule      string
		failures  int
		err, want error
	}{
		{"any error is retried briefly", 4, backup.ErrUnavailable, nil},
		{"an error that may be permanent does not use up the limit", 20, backup.ErrUnavailable, backup.ErrUnavailable},
		{"an outage is retried for longer", 20, objstore.ErrTemporary, nil},
		{"the limit does not hide the cause", 100, objstore.ErrTemporary, objstore.ErrTemporary},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), FinalTimeout)
			defer cancel()
			attempts := 0
			err := retryFinal(ctx, func() error {
				attempts++
				if attempts > test.failures || ctx.Err() != nil {
					return ctx.Err()
				}
				return test.err
			})
			if !errors.Is(err, test.want) {
				t.Errorf("%s: got %v, want %v", test.rule, err, test.want)
			}
		})
	}
}
