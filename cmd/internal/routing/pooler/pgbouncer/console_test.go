package pgbouncer

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRejectedLoginsAreDistinguishedFromAFullPool(t *testing.T) {
	const (
		first   = "WARNING server login failed: FATAL "
		later   = "ERROR S: login failed: FATAL: "
		missing = `database "old" does not exist`
		hba     = `pg_hba.conf rejects connection for host "10.0.0.1", user "%s", database "old", no encryption`
	)
	for name, test := range map[string]struct {
		logged   string
		ago      time.Duration
		active   string // the connections of the pool that are in use
		rejected bool
	}{
		"the first login of a pool": {first + missing, 0, "0", true},
		"a later login":             {later + missing, 0, "0", true},
		"a revoked privilege":       {later + `permission denied for database "old"`, 0, "0", true},
		"a disabled role":           {later + `role "app" is not permitted to log in`, 0, "0", true},
		"a line of pg_hba.conf":     {later + fmt.Sprintf(hba, "app"), 0, "0", true},
		"earlier in the same wait":  {later + missing, 50 * time.Second, "0", true},
		"before the wait":           {later + missing, 70 * time.Second, "0", false},
		"another user":              {later + fmt.Sprintf(hba, "other"), 0, "0", false},
		"another database":          {later + `database "older" does not exist`, 0, "0", false},
		"a full server":             {later + "sorry, too many clients already", 0, "0", false},
		"a pool that is also full":  {later + missing, 0, "2", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &bouncer{logs: io.Discard}
			fmt.Fprintf(b, "2026-01-01 00:00:00.000 UTC [7] %s\n", test.logged)
			time.Sleep(test.ago)
			got := sum([]map[string]string{
				{"database": "shop", "user": "web", "cl_waiting": "3", "maxwait": "4", "sv_active": "2"},
				{"database": "old", "user": "app", "cl_waiting": "1", "maxwait": "60", "sv_active": test.active},
			}, &b.rejections)
			wantWait, wantRejection := time.Minute, ""
			if test.rejected {
				wantWait = 4 * time.Second
				wantRejection = strings.TrimPrefix(strings.TrimPrefix(test.logged, first), later)
			}
			if got.Waiting != 4 || got.LongestWait != wantWait || got.Rejection != wantRejection {
				t.Errorf("%s: got %+v, want 4 waiting clients, %s and the rejection %q", name, got, wantWait, wantRejection)
			}
		})
	}
}
