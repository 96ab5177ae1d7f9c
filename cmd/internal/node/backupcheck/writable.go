package backupcheck

import (
	"cmp"
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// writeCheck is the result of a standby's test write to a repository.
type writeCheck struct {
	err   error
	since time.Time // time of err
	next  time.Time // time of the next test
}

// errorLifetime is how long an error stands for later ones. Each may name another request, and would be logged again.
const errorLifetime = 5 * time.Minute

// checkWrites warns if this node is a standby that could not take a backup, or archive after a failover. It returns
// the results by URL, given the previous ones.
func (b *Checker) checkWrites(ctx context.Context, before map[string]writeCheck) map[string]writeCheck {
	c := b.env.Record().Spec
	if c == nil {
		return nil
	}
	results := map[string]writeCheck{}
	var failure error
	for _, r := range c.Repositories {
		if c.WritesTo(r.Name) && b.latest.Assignment().Role() == state.RoleStandby {
			results[r.URL] = b.writeIfDue(ctx, r, before[r.URL])
			failure = cmp.Or(failure, results[r.URL].err)
		}
	}
	if ctx.Err() == nil {
		b.env.Warnings.Update(b.env.Log, failure, "this standby cannot write to a repository",
			"check its mount, space and credentials; restart ramd if the warning outlasts the repair")
	}
	return results
}

func (b *Checker) writeIfDue(ctx context.Context, r spec.Repository, before writeCheck) writeCheck {
	if time.Now().Before(before.next) {
		return before
	}
	ctx, cancel := context.WithTimeout(ctx, backupCheckTimeout)
	defer cancel()
	interval := repositories.ListInterval(r)
	if err := b.env.Repositories.TestWrite(ctx, r.Name, b.env.Node); err != nil {
		retry := writeCheck{err: err, since: time.Now(), next: time.Now().Add(interval / 10)}
		if time.Since(before.since) < errorLifetime {
			retry.err, retry.since = before.err, before.since
		}
		return retry
	}
	return writeCheck{next: time.Now().Add(interval)}
}
