package hclspec_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// generator creates random valid clusters. Together they use all attributes.
type generator struct{ *rand.Rand }

func (d generator) chance() bool { return d.IntN(2) == 0 }

func pick[T any](d generator, choices ...T) T { return choices[d.IntN(len(choices))] }

func (d generator) text() string {
	return pick(d, "", "north", "with space", `"quoted" \ back`, "${not} %{a template}", "$${x}", "å→日本", "a=b", "#no comment", "'x'")
}

func (d generator) cluster() *spec.Cluster {
	c := spec.NewCluster(pick(d, "demo", "a", "orders-2"))
	c.Postgres.Version = 13 + d.IntN(6)
	c.Postgres.BinDir = pick(d, "", "/usr/lib/postgresql/15/bin")
	c.Postgres.Locale = pick(d, "", "sv_SE.UTF-8")
	c.Postgres.WALDir = pick(d, "", "/mnt/wal")
	c.Postgres.TLS = pick(d, "", "on", "off")
	c.Postgres.User = pick(d, "postgres", "pg")
	c.Postgres.Parameters = d.parameters()
	if d.chance() && c.Postgres.TLS != "off" {
		c.Postgres.TLSCAFile = "/etc/ssl/ca.crt"
		c.Postgres.Parameters = map[string]string{"ssl_cert_file": "/etc/ssl/a.crt", "ssl_key_file": "/etc/ssl/a.key"}
	}
	if d.chance() {
		c.Postgres.HBA = []string{"host all all 10.0.0.0/8 scram-sha-256", `host "my db" all samenet scram-sha-256`}
		c.Postgres.HBAFirst = d.chance()
		c.Postgres.Ident = pick(d, nil, []string{`admins /^(.*)@example\\.com$ \\1`})
	}
	for i := range 1 + d.IntN(7) {
		c.Nodes = append(c.Nodes, d.node(i))
	}
	c.Replication.Mode = pick(d, spec.ModeQuorum, spec.ModeAsync)
	c.SetDefaultSyncStandbys()
	if possible := c.MaxSyncStandbys(); c.Replication.Mode == spec.ModeQuorum && possible > 0 {
		c.Replication.SyncStandbys = 1 + d.IntN(possible)
	}
	c.Replication.OnStandbyLoss = pick(d, spec.OnStandbyLossWait, spec.OnStandbyLossDegrade)
	c.Replication.Survive = pick(d, "", spec.SurviveNode)
	c.Replication.MaxLag = pick(d, 0, 1, 16*pg.MB, 3*pg.GB)
	c.Replication.DropUndeclaredSlots = d.chance()
	c.Replication.CloneFrom = pick(d, "", spec.CloneFromServer)
	c.Replication.CloneMaxRate = pick(d, 0, 50*pg.MB)
	if d.chance() {
		c.Slots = []spec.Slot{{Name: "barman"}, {Name: "debezium_1", Plugin: "pgoutput", Database: "app"}}
	}
	if d.chance() {
		d.objects(c)
	}
	c.Failover.Automatic = d.chance()
	c.Failover.Prewarm = pick(d, nil, new(true), new(false))
	c.Failover.Detect = spec.Duration(time.Duration(100+d.IntN(2000)) * time.Millisecond)
	c.Failover.Lease = c.Failover.Detect + spec.Duration(time.Second)
	c.Postgres.Resources = spec.Resources{Memory: pick(d, 0, 16*pg.GB), CPUs: pick(d, 0, 4)}
	c.Postgres.RollbackWindow = pick(d, 0, spec.Duration(time.Minute))
	c.Failover.RestartTimeout = pick(d, 0, spec.Duration(time.Minute))
	if d.chance() {
		c.API = &spec.API{
			Allow: pick(d, nil, []string{"10.0.0.0/8", "fd00::/8"}), Block: pick(d, nil, []string{"10.1.2.3"}),
			RateLimit: pick(d, 200, 50), MaxConnections: pick(d, 500, 100),
		}
		if d.chance() {
			c.API.TLSCertFile, c.API.TLSKeyFile = "/etc/ssl/api.pem", "/etc/ssl/api.key"
		}
	}
	if d.chance() {
		c.Pooler = &spec.Pooler{
			Port: pick(d, 6432, 6433), Mode: pick(d, spec.PoolTransactions, spec.PoolSessions), MaxClientConn: pick(d, 1000, 5000),
			ReadPort: pick(d, 0, 6434), MaxLag: pick(d, 0, 64*pg.MB), PoolSize: pick(d, 20, 50), HoldTimeout: pick(d, spec.NewPooler().HoldTimeout, spec.Duration(30*time.Second)),
		}
		if c.Pooler.Mode == spec.PoolTransactions {
			c.Pooler.HoldTimeoutAction = pick(d, "", spec.HoldFail)
		}
		if d.chance() {
			c.Pooler.Hook = &spec.PoolerHook{Hold: []string{"/usr/local/bin/hold", d.text()}, Resume: []string{"/usr/local/bin/resume"}}
		}
	}
	if d.chance() {
		oncall, page := spec.NewNotify("oncall"), spec.NewNotify("page")
		oncall.URL, oncall.Format, oncall.Events = "https://alerts.example.org/x", pick(d, "json", "slack"), pick(d, oncall.Events, []string{"all"})
		page.Command = []string{"/usr/local/bin/page", d.text()}
		if d.chance() {
			oncall.URL, oncall.URLFile = "", "/etc/ram/slack.url"
		}
		oncall.TokenFile = pick(d, "", "/etc/ram/oncall.token")
		c.Notify = []spec.Notify{oncall, page}
	}
	if d.chance() {
		c.MaintenanceWindows = []spec.MaintenanceWindow{{
			Name: "nightly", Schedule: "0 2 * * *", Duration: spec.Duration(time.Hour), Timezone: pick(d, "UTC", "Asia/Tokyo"),
		}}
	}
	if d.chance() {
		c.Drift = &spec.Drift{Report: pick(d, nil, []string{"postgres.*"}), Ignore: pick(d, nil, []string{"postgres.hba"})}
		c.Drift.Interval = pick(d, 0, spec.Duration(time.Minute))
	}
	if d.chance() {
		c.Source = d.source()
	}
	c.Protect = pick(d, []string{}, []string{"data"}, []string{"data", "backups"})
	c.ReleaseTo = pick(d, "", spec.ReleaseToService)
	d.backups(c)
	if len(c.Slots) == 0 && d.chance() {
		late := spec.NewNode("late", 1000)
		late.Host, late.Site, late.Upstream = "late.example.org", c.Nodes[0].Site, c.Nodes[0].Name
		late.Priority, late.Delay = 0, spec.Duration(time.Hour)
		c.Nodes = append(c.Nodes, late)
	}
	if len(c.Slots) == 0 && c.Replication.SyncStandbys > 0 {
		w := spec.NewNode("store", 1001)
		w.Host, w.Witness, w.WAL, w.WALLimit = "store.example.org", true, true, pick(d, 0, pg.GB)
		c.Nodes = append(c.Nodes, w)
	}
	site := pick(d, "", "east")
	for i := range c.Nodes {
		c.Nodes[i].Site = site
	}
	if len(c.Nodes) == 1 || c.EndpointIsPooled() { // all nodes have the same port
		c.Endpoint = &spec.Endpoint{
			Names: pick(d, nil, []string{"db.example.org"}), Address: "192.0.2.10", Command: pick(d, nil, []string{"/bin/move"}),
		}
		if site != "" {
			c.Endpoint.SiteAddresses = map[string]string{site: "2001:db8:1::10"}
		}
	}
	return c
}

func (d generator) source() *spec.Source {
	s := spec.NewSource()
	if d.chance() {
		s.URL, s.Branch = "git@example.org:ops/db.git", pick(d, "", "main")
		s.SSHKeyFile, s.KnownHostsFile = "/etc/ram/deploy.key", pick(d, "", "/etc/ram/known_hosts")
	} else {
		s.URL, s.Tag = "https://example.org/ops/db.git", pick(d, "", "v1.*")
		s.TokenFile, s.CAFile = "/etc/ram/git.token", pick(d, "", "/etc/ram/ca.pem")
	}
	s.Path, s.VarFiles = pick(d, ".", "clusters/orders"), pick(d, nil, []string{"env/prod.vars"})
	s.Interval, s.Timeout = pick(d, s.Interval, spec.Duration(time.Hour)), pick(d, s.Timeout, spec.Duration(time.Second))
	s.WebhookSecretFile, s.AllowedSigners = pick(d, "", "/etc/ram/webhook.secret"), pick(d, "", "allowed_signers")
	s.RequireApprovalFor = pick(d, spec.ApproveDestructive, spec.ApproveAll)
	return &s
}

func (d generator) parameters() map[string]string {
	if d.chance() {
		return nil
	}
	return map[string]string{
		"work_mem":         pick(d, "64MB", "4096"),
		"log_line_prefix":  d.text(),
		"log_connections":  "on",
		"random_page_cost": pick(d, "1.1", "4"),
		"my.extension":     d.text(),
	}
}

func (d generator) node(i int) spec.Node {
	n := spec.NewNode(fmt.Sprintf("n%d", i), i+1)
	n.Host = fmt.Sprintf("10.0.0.%d", i+1)
	n.Zone = d.text()
	if d.chance() {
		n.ID = 100 + i
	}
	if d.chance() {
		n.Ports = spec.Ports{Postgres: 5433, API: pick(d, 8080, 8081), Raft: 7401, Metrics: pick(d, 9090, 9091), Health: pick(d, 0, 8008)}
	}
	if d.chance() {
		n.Tags = map[string]string{"rack": d.text(), "with space": d.text(), "1": "2"}
	}
	if i > 0 && d.IntN(4) == 0 {
		n.Witness = true
		return n
	}
	n.Priority = 1 + d.IntN(200)
	n.DataDir = pick(d, "", "/srv/pg")
	n.WALDir = pick(d, "", "/mnt/fast")
	n.MinFreeSpace = pick(d, 0, 50*pg.GB)
	n.Workers = pick(d, 0, 16)
	n.Resources = spec.Resources{Memory: pick(d, 0, 64*pg.GB), CPUs: pick(d, 0, 16)}
	n.Parameters = d.parameters()
	return n
}

func (d generator) backups(c *spec.Cluster) {
	if d.chance() {
		return
	}
	r := spec.NewRepository("main")
	r.URL = pick(d, "file:///srv/backups", "s3://bucket/prefix?region=x")
	r.Compression = pick(d, spec.CompressionZstd, spec.CompressionNone)
	if d.chance() {
		r.Encryption = &spec.Encryption{KeyFile: "/etc/ram/backup.key", AllowUnauthenticated: d.chance()}
	}
	c.Repositories = []spec.Repository{r}
	if d.chance() {
		locked, earlier := spec.NewRepository("locked"), spec.NewRepository("earlier")
		locked.URL, locked.StorageClass, locked.WALStorageClass = "s3://locked", "GLACIER_IR", "STANDARD_IA"
		locked.ObjectLock = &spec.ObjectLock{Mode: spec.LockCompliance, Days: 1 + d.IntN(30)}
		earlier.URL, earlier.AsOf = locked.URL, "2026-11-20 12:00:00+00"
		c.Repositories = append(c.Repositories, locked, earlier)
	}
	if d.chance() {
		c.Archive = &spec.Archive{Repository: "main"}
		if last := len(c.Repositories) - 1; c.Repositories[last].Name == "earlier" {
			c.Archive.CopyTo = []string{"locked"}
		}
	}
	b := spec.NewBackup("nightly")
	b.Repository, b.Schedule = "main", "*/5 2-4 * * mon"
	b.Timezone = pick(d, "UTC", "Europe/Stockholm")
	b.From = pick(d, spec.FromStandby, spec.FromPrimary, "n0")
	b.MaxRate = pick(d, 0, 32*pg.KB, 50*pg.MB)
	b.Keep = spec.Keep{Last: 1 + d.IntN(9), Days: d.IntN(3), Daily: d.IntN(3), Weekly: d.IntN(3), Monthly: d.IntN(3), Yearly: d.IntN(3)}
	if d.chance() {
		b.Verify = &spec.Verify{Schedule: "0 5 * * 0"}
	}
	c.Backups = []spec.Backup{b}
	if d.chance() {
		restore := spec.NewRestore()
		restore.Repository = "main"
		restore.Backup = pick(d, "latest", "20261120T020000Z-nightly")
		restore.TargetTime = pick(d, "", "2026-11-20T12:00:00Z")
		restore.AcceptGap = pick(d, "", "000000010000000000000005")
		restore.IfExists = restore.Backup == "latest" && d.chance()
		c.Bootstrap = &spec.Bootstrap{Restore: &restore}
	} else if d.chance() {
		c.Bootstrap = &spec.Bootstrap{Existing: &spec.Existing{SystemIdentifier: "7301122334455667788", Superuser: pick(d, "postgres", "admin")}}
		if last := c.Nodes[len(c.Nodes)-1]; len(c.Nodes) > 1 && !last.Witness {
			c.Bootstrap.Existing.SwitchoverTo = pick(d, "", last.Name)
		}
	}
}

func TestParseReadsWhatEncodeWrites(t *testing.T) {
	for seed := range uint64(100) {
		want := generator{rand.New(rand.NewPCG(seed, 1))}.cluster()
		text := hclspec.Encode(want)
		got, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "encoded.hcl", Text: text}}, hclspec.Options{})
		if diagnostics.HasErrors() {
			t.Fatalf("seed %d: %s\n%s", seed, diagnostics.Error(), text)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("seed %d (-want +got):\n%s\n%s", seed, diff, text)
		}
		if want.Digest() != got.Digest() {
			t.Fatalf("seed %d: digests differ", seed)
		}
	}
}

func TestEncodeIsCanonical(t *testing.T) {
	for seed := range uint64(25) {
		c := generator{rand.New(rand.NewPCG(seed, 2))}.cluster()
		text := hclspec.Encode(c)
		if diff := cmp.Diff(string(text), string(hclspec.Encode(c))); diff != "" {
			t.Fatalf("seed %d: the same cluster is encoded differently:\n%s", seed, diff)
		}
		formatted, err := hclspec.Format("encoded.hcl", text)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if diff := cmp.Diff(string(text), string(formatted)); diff != "" {
			t.Fatalf("seed %d: not in canonical layout (-encoded +formatted):\n%s", seed, diff)
		}
	}
}

func TestEncodeOmitsDefaults(t *testing.T) {
	c := spec.NewCluster("demo")
	c.Postgres.Version = 15
	for i, name := range []string{"a", "b"} {
		n := spec.NewNode(name, i+1)
		n.Host = "10.0.0." + name
		c.Nodes = append(c.Nodes, n)
	}
	c.SetDefaultSyncStandbys()
	want := `cluster "demo" {
  postgres {
    version = 15
  }

  node "a" {
    host = "10.0.0.a"
  }

  node "b" {
    host = "10.0.0.b"
  }
}
`
	if diff := cmp.Diff(want, string(hclspec.Encode(c))); diff != "" {
		t.Error(diff)
	}
}

// A spec that arrives as JSON may lack the key protect.
func TestEncodeKeepsTheDefaultProtection(t *testing.T) {
	c := mustParse(t, "cluster \"demo\" {\n postgres { version = 15 }\n"+threeNodes+"}", hclspec.Options{})
	c.Protect = nil
	got := mustParse(t, string(hclspec.Encode(c)), hclspec.Options{})
	if !got.Protects(spec.ProtectData) || !got.Protects(spec.ProtectBackups) {
		t.Errorf("protect is %q after a round trip", got.Protect)
	}
}

// objects adds roles and databases, with the attributes that the cluster's version has.
func (d generator) objects(c *spec.Cluster) {
	parameters := map[string]string{"search_path": `"$user", sales`}
	app := spec.Role{
		Name: `the "app"`, RenamedFrom: "former", Login: true, Superuser: d.chance(), CreateDB: d.chance(), CreateRole: d.chance(),
		Replication: d.chance(), BypassRLS: d.chance(), Inherit: pick(d, nil, new(false)), ConnectionLimit: pick(d, nil, new(0)),
		ValidUntil: "2030-01-01T00:00:00Z", PasswordFile: "/etc/ram/app.password", MemberOf: []string{"pg_monitor"},
		Memberships: []spec.Membership{{Name: "readers", Admin: true}}, Parameters: parameters,
	}
	db := spec.Database{
		Name: "app", Ensure: spec.Present, RenamedFrom: "former", Owner: app.Name, Encoding: "UTF8", Locale: "C", LCCollate: "C",
		LCCtype: "C", Tablespace: "fast", ConnectionLimit: new(10), Parameters: parameters,
		Schemas:    []spec.Schema{{Name: "sales", Ensure: spec.Present, RenamedFrom: "former", Owner: "readers"}},
		Extensions: []spec.Extension{{Name: "x", Ensure: spec.Present, Version: "1.0", Schema: "sales", Preload: "x"}},
		Grants: []spec.Grant{
			{Role: spec.Public, On: spec.OnFunctions, Schema: "sales", NoDefaults: true},
			{Role: spec.Public, On: spec.OnTables, Schema: "sales", Objects: []string{"orders"}},
			{Role: "readers", On: spec.OnTables, Schema: "sales", Privileges: []string{"all"}, GrantOption: true, Creators: []string{app.Name}},
		},
		RoleSettings: []spec.RoleSettings{{Name: "readers", Parameters: map[string]string{"work_mem": "8MB"}}},
		Publications: []spec.Publication{
			{Name: "all", Ensure: spec.Present, AllTables: true, Publish: []string{"insert"}, ViaPartitionRoot: true},
			{Name: "some", Tables: []string{"sales.orders"}},
		},
	}
	db.Publications[0].GeneratedColumns = c.Postgres.Version >= spec.GeneratedColumnsVersion
	if c.Postgres.Version >= 17 {
		app.Memberships[0].Inherit, app.Memberships[0].Set, db.BuiltinLocale = new(d.chance()), new(d.chance()), "C"
	} else if c.Postgres.Version >= 15 {
		db.ICULocale, db.Publications[1].Schemas = "sv-SE", []string{"public"}
	}
	c.Roles = []spec.Role{
		app, {Name: "readers", Password: "age:YWdlLWVuY3J5cHRpb24ub3JnL3Yx"}, {Name: "gone", Ensure: spec.Absent, ReassignTo: "readers"},
	}
	c.Databases = []spec.Database{db}
}
