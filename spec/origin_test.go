package spec_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec"
)

func TestValidationOfAnOrigin(t *testing.T) {
	// want has the paths of the errors, relative to the origin block.
	for name, tt := range map[string]struct {
		change func(*spec.Cluster, *spec.Database)
		want   []string
	}{
		"valid":            {func(*spec.Cluster, *spec.Database) {}, nil},
		"an IPv6 address":  {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Host = "2001:db8::1" }, nil},
		"no host":          {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Host = "" }, []string{".host"}},
		"several hosts":    {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Host = "a,b" }, []string{".host"}},
		"a socket":         {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Host = "/run/postgresql" }, []string{".host"}},
		"a large port":     {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Port = 65536 }, []string{".port"}},
		"no user":          {func(_ *spec.Cluster, d *spec.Database) { d.Origin.User = "" }, []string{".user"}},
		"no password":      {func(_ *spec.Cluster, d *spec.Database) { d.Origin.PasswordFile = "" }, []string{""}},
		"a relative CA":    {func(_ *spec.Cluster, d *spec.Database) { d.Origin.CAFile = "ca.pem" }, []string{".ca_file"}},
		"an unknown side":  {func(_ *spec.Cluster, d *spec.Database) { d.Origin.ServeFrom = "both" }, []string{".serve_from"}},
		"a negative limit": {func(_ *spec.Cluster, d *spec.Database) { d.Origin.MaxRetainedWAL = -1 }, []string{".max_retained_wal"}},
		"a negative time":  {func(_ *spec.Cluster, d *spec.Database) { d.Origin.CutoverTimeout = -1 }, []string{".cutover_timeout"}},
		"absent":           {func(_ *spec.Cluster, d *spec.Database) { d.Ensure = spec.Absent }, []string{""}},
		"renamed":          {func(_ *spec.Cluster, d *spec.Database) { d.RenamedFrom = "old" }, []string{""}},
		"postgres":         {func(_ *spec.Cluster, d *spec.Database) { d.Name = "postgres" }, []string{""}},
		"released":         {func(c *spec.Cluster, _ *spec.Database) { c.ReleaseTo = spec.ReleaseToService }, []string{""}},
		"a way back to 15": {func(c *spec.Cluster, _ *spec.Database) { c.Postgres.Version = 15 }, []string{""}},
		"15 without one": {func(c *spec.Cluster, d *spec.Database) {
			c.Postgres.Version = 15
			d.Origin.Reverse = new(false)
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			c := build("a", "b", "c")
			c.Postgres.Version = spec.ReverseVersion
			origin := spec.Origin{Host: "db.example.com", User: "migrator", PasswordFile: "/etc/migrator", CAFile: "/etc/ca.pem"}
			c.Databases = []spec.Database{{Name: "orders", Origin: &origin}}
			tt.change(c, &c.Databases[0])
			var got []string
			for _, p := range c.Validate() {
				if _, rest, found := strings.Cut(p.Path, ".origin"); found {
					got = append(got, rest)
				}
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("the problems (-want +got):\n%s", diff)
			}
		})
	}
}
