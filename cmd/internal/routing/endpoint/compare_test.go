package endpoint

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/routing/endpoint"
)

func TestCompare(t *testing.T) {
	// pooler returns the result of a check that begins at the given time after the start of the comparison.
	type pooler func(ctx context.Context, at time.Duration) error
	takes := func(d time.Duration) pooler {
		return func(ctx context.Context, _ time.Duration) error {
			if !clock.Sleep(ctx, d) {
				return errors.New("timeout")
			}
			return nil
		}
	}
	rejects := func(message string, until time.Duration) pooler {
		return func(_ context.Context, at time.Duration) error {
			if at >= until {
				return nil
			}
			return &pgconn.PgError{Severity: "FATAL", Code: "08P01", Message: message}
		}
	}
	unused := func(context.Context, time.Duration) error {
		t.Error("a candidate is checked although the holder passes at once")
		return nil
	}
	const full, failing = "no more connections allowed (max_client_conn)", "server login has been failing"
	for _, c := range []struct {
		rule              string
		holder, candidate pooler
		want              endpoint.Finding
	}{
		{"the holder works", takes(0), unused, endpoint.Finding{}},
		{"it is slow", takes(4 * time.Second), takes(0), endpoint.Finding{}},
		{"it hangs", takes(time.Hour), takes(0), endpoint.Finding{HolderError: "timeout", Passed: []string{"a"}}},
		{"both are slow", takes(5100 * time.Millisecond), takes(2 * time.Second), endpoint.Finding{HolderError: "timeout"}},
		{"it has too many clients", rejects(full, time.Hour), unused, endpoint.Finding{}},
		{"it rejects clients briefly", rejects(failing, 2*time.Second), takes(0), endpoint.Finding{}},
		{"it keeps rejecting them", rejects(failing, time.Hour), takes(0), endpoint.Finding{
			HolderError: "FATAL: " + failing + " (SQLSTATE 08P01)", Passed: []string{"a"},
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			poolers := map[string]pooler{"b": c.holder, "a": c.candidate}
			request := endpoint.Comparison{Holder: "b", Candidates: []string{"a"}, Timeout: 5 * time.Second}
			got := compare(t.Context(), request, func(ctx context.Context, node string) error {
				return poolers[node](ctx, time.Since(began))
			})
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Errorf("%s (-want +got):\n%s", c.rule, diff)
			}
		})
	}
}
