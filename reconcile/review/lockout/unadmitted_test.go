package lockout

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec"
)

func TestUnadmittedRoles(t *testing.T) {
	c := testSpec()
	c.Roles = []spec.Role{
		{Name: "app", Login: true},
		{Name: "ann", Login: true, MemberOf: []string{"sales"}},
		{Name: "sales", MemberOf: []string{"staff"}},
		{Name: "staff"},
	}
	for line, want := range map[string][]string{
		"":                                   {"app", "ann"},
		"host all all 10.0.0.0/8 reject":     {"app", "ann"},
		"host all staff 10.0.0.0/8 md5":      {"app", "ann"},
		"hostssl orders app 10.0.0.0/8 md5":  {"ann"},
		"host replication app samenet md5":   {"ann"},
		"local all app peer":                 {"ann"},
		"host all +staff 10.0.0.0/8 md5":     {"app"},
		"host all app,+sales 10.0.0.0/8 md5": nil,
		"host all all 10.0.0.0/8 md5":        nil,
		"host all /^a 10.0.0.0/8 md5":        nil,
	} {
		c.Postgres.HBA = []string{line}
		if diff := cmp.Diff(want, UnadmittedRoles(c)); diff != "" {
			t.Errorf("%q (-want +got):\n%s", line, diff)
		}
	}
}
