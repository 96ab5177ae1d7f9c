package instance_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestASubscriptionThatDeliversNothingIsReported(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	if pgtest.Major(t) < 15 {
		t.Skip("optional: this version does not count the errors of subscriptions")
	}
	publisher := pgtest.StartPrimary(t, "wal_level = logical")
	publisher.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	publisher.SQL(t, "CREATE PUBLICATION p FOR ALL TABLES")
	n := pgtest.StartPrimary(t, "wal_retrieve_retry_interval = '100ms'")
	await := func(want string) {
		t.Helper()
		pgtest.WaitFor(t, fmt.Sprintf("the failing subscriptions %q", want), func() bool {
			d, err := n.Monitor.Diagnose(t.Context(), instance.RoleSettingFilter{})
			if err != nil {
				t.Fatal(err)
			}
			return strings.Join(d.FailingSubscriptions, "; ") == want
		})
	}
	n.SQL(t, "CREATE TABLE public.t (n int CONSTRAINT rejects CHECK (n <> 1) CHECK (n <> 2))")
	source := pg.NodeConninfo("127.0.0.1", publisher.Config.Port, pg.Superuser)
	source["password"] = pgtest.Password
	n.SQL(t, "CREATE SUBSCRIPTION s CONNECTION $$"+source.String()+"$$ PUBLICATION p")
	await("s in database postgres has repeatedly failed to copy a table")
	n.SQL(t, "ALTER TABLE public.t DROP CONSTRAINT rejects")
	await("")

	n.SQL(t, "ALTER SUBSCRIPTION s SET (disable_on_error = true)")
	publisher.SQL(t, "INSERT INTO public.t VALUES (2)")
	await("s in database postgres is disabled, and has disable_on_error")
	n.SQL(t, "ALTER SUBSCRIPTION s SET (disable_on_error = false)")
	await("")
}
