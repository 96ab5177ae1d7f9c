package checklist

import (
	"os"
	"regexp"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// ready returns a spec that meets every item.
func ready() *spec.Cluster {
	c := spec.NewCluster("orders")
	c.Postgres.Version = 17
	c.Postgres.Resources = spec.Resources{Memory: 16 * pg.GB, CPUs: 4}
	c.Postgres.HBA = []string{"hostssl all all 10.0.0.0/8 scram-sha-256"}
	c.Postgres.Parameters = map[string]string{
		"max_slot_wal_keep_size": "64GB", "temp_file_limit": "10GB", "log_min_duration_statement": "1s",
	}
	for i, name := range []string{"a", "b", "c"} {
		n := spec.NewNode(name, i+1)
		n.Host = name + ".example.org"
		n.Zone = name
		c.Nodes = append(c.Nodes, n)
	}
	c.Repositories = []spec.Repository{{Name: "main", Encryption: &spec.Encryption{}}}
	c.Archive = &spec.Archive{Repository: "main"}
	c.Backups = []spec.Backup{{Name: "nightly", Repository: "main", Verify: &spec.Verify{}}}
	return c
}

func TestCheck(t *testing.T) {
	hba := func(line string) func(*spec.Cluster) {
		return func(c *spec.Cluster) { c.Postgres.HBA = append(c.Postgres.HBA, line) }
	}
	missed := map[string]bool{}
	for _, test := range []struct {
		name   string
		change func(*spec.Cluster)
		want   []string
	}{
		{"a complete spec", func(*spec.Cluster) {}, nil},
		{"two nodes", func(c *spec.Cluster) { c.Nodes = c.Nodes[:2] }, []string{"voters", "zones"}},
		{"two nodes on one host", func(c *spec.Cluster) { c.Nodes[2].Host = "A.example.org" }, []string{"voters"}},
		{"a passive site does not vote", func(c *spec.Cluster) {
			for i, site := range []string{"east", "east", "west"} {
				c.Nodes[i].Site = site
			}
		}, []string{"voters", "zones"}},
		{"two zones", func(c *spec.Cluster) { c.Nodes[2].Zone = "a" }, []string{"zones"}},
		{"ignored zones", func(c *spec.Cluster) { c.Replication.Survive = spec.SurviveNode }, []string{"zones"}},
		{"async mode", func(c *spec.Cluster) { c.Replication.Mode = spec.ModeAsync }, []string{"quorum"}},
		{"no memory", func(c *spec.Cluster) { c.Postgres.Resources.Memory = 0 }, []string{"resources"}},
		{"the processors of only one node", func(c *spec.Cluster) {
			c.Postgres.Resources.CPUs = 0
			c.Nodes[0].Resources.CPUs = 4
		}, []string{"resources"}},
		{
			"no parameters", func(c *spec.Cluster) { c.Postgres.Parameters = nil },
			[]string{"slot-limit", "temp-limit", "slow-log"},
		},
		{"one node turns a limit off", func(c *spec.Cluster) {
			c.Nodes[1].Parameters = map[string]string{"temp_file_limit": "-1kB"}
		}, []string{"temp-limit"}},
		{"a witness needs no parameters", func(c *spec.Cluster) {
			c.Nodes[0].Parameters = c.Postgres.Parameters
			c.Nodes[1].Parameters = c.Postgres.Parameters
			c.Nodes[2].Witness = true
			c.Postgres.Parameters = nil
		}, nil},
		{"no TLS", func(c *spec.Cluster) { c.Postgres.TLS = spec.TLSOff }, []string{"tls"}},
		{"optional TLS", hba("host all all 10.0.0.0/8 scram-sha-256"), []string{"tls"}},
		{"forbidden TLS", hba("hostnossl all all all scram-sha-256"), []string{"tls"}},
		{"a rejection", hba("host all all all reject"), nil},
		{"GSSAPI encryption", hba("hostgssenc all all all gss"), nil},
		{"the loopback interface", hba("host all all 127.0.0.1/32 scram-sha-256"), nil},
		{"the Unix socket", hba("local all all peer"), nil},
		{"no backup", func(c *spec.Cluster) { c.Backups = nil }, []string{"backups", "verify"}},
		{"no archive", func(c *spec.Cluster) { c.Archive = nil }, []string{"backups"}},
		{"no verification", func(c *spec.Cluster) { c.Backups[0].Verify = nil }, []string{"verify"}},
		{"no encryption", func(c *spec.Cluster) { c.Repositories[0].Encryption = nil }, []string{"encryption"}},
		{"an unencrypted copy of the WAL", func(c *spec.Cluster) {
			c.Repositories = append(c.Repositories, spec.Repository{Name: "copy"})
			c.Archive.CopyTo = []string{"copy"}
		}, []string{"encryption"}},
		{"an unencrypted repository that is only read", func(c *spec.Cluster) {
			c.Repositories = append(c.Repositories, spec.Repository{Name: "old"})
		}, nil},
	} {
		c := ready()
		test.change(c)
		var got []string
		for _, miss := range Check(c) {
			got = append(got, miss.Item)
			missed[miss.Item] = true
		}
		if diff := cmp.Diff(test.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", test.name, diff)
		}
	}
	for _, item := range Items() {
		if !missed[item] {
			t.Errorf("no case misses the item %s", item)
		}
	}
}

func TestTheGuideNamesTheSameItems(t *testing.T) {
	guide, err := os.ReadFile("../../../examples/guides/handbook.md")
	if err != nil {
		t.Fatal(err)
	}
	var named []string
	for _, found := range regexp.MustCompile(`(?m)^- \*\*([a-z-]+):\*\* `).FindAllSubmatch(guide, -1) {
		named = append(named, string(found[1]))
	}
	if diff := cmp.Diff(named, Items()); diff != "" {
		t.Errorf("the items differ (-handbook.md +rules):\n%s", diff)
	}
}
