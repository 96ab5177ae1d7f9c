package lockout

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// world is the input of Check for nodes a and b, of which a is the primary.
type world struct {
	before, after *spec.Cluster
	// client is seen on node a.
	client state.ClientKind
	// rights is LoginChange.After.
	rights state.LoginRights
	obs    state.Observed
	// poolers is the rule of the poolers before the change.
	poolers state.PoolerAdmission
}

func testRights() state.LoginRights {
	return state.LoginRights{
		Roles: map[string]state.RoleRights{
			"app":   {Login: true, Replication: true, MemberOf: []string{"sales"}, Inherits: []string{"sales"}},
			"sales": {MemberOf: []string{"staff"}, Inherits: []string{"staff"}},
			"staff": {},
		},
		Databases: map[string]state.DatabaseRights{"orders": {Owner: "postgres", Connect: []string{"staff"}}},
	}
}

func testSpec() *spec.Cluster {
	c := spec.NewCluster("test")
	c.Postgres.Version = 17
	c.Postgres.HBA = []string{"host all all 10.0.3.0/24 scram-sha-256"}
	c.Pooler = new(spec.NewPooler())
	for i, name := range []string{"a", "b"} {
		c.Nodes = append(c.Nodes, spec.Node{Name: name, ID: i + 1, Host: fmt.Sprint("10.0.0.", i+1), Ports: spec.Ports{Postgres: 5432}})
	}
	return c
}

func newWorld() *world {
	w := &world{before: testSpec(), after: testSpec(), rights: testRights(), poolers: state.AdmitByHBA}
	w.client.Client = hba.Client{Role: "app", Database: "orders", Address: "10.0.3.7", Encryption: pg.EncryptionTLS}
	w.obs = state.Observed{Now: start, Nodes: map[string]state.NodeView{}, HostChecks: map[string]state.HostCheck{
		"a": {
			Clients: &state.SeenClients{Period: time.Hour, PoolerAddress: "10.0.0.1"},
			Logins:  &state.LoginChange{Before: testRights(), After: &w.rights},
		},
		"b": {Clients: &state.SeenClients{Period: time.Minute}},
	}}
	return w
}

func (w *world) see(node string, seen state.SeenClient) {
	clients := w.obs.HostChecks[node].Clients
	clients.Clients = append(clients.Clients, seen)
	clients.Peaks = clients.Peaks.Max(Sample{seen.Kind: seen.Sessions}.counts())
}

func (w *world) check() Result {
	w.see("a", state.SeenClient{Kind: w.client, Sessions: 1})
	return Check(w.record(), w.after, w.obs)
}

func (w *world) record() *state.Record {
	return &state.Record{Format: state.RecordFormat, Spec: w.before, Primary: "a", PoolerAdmission: w.poolers}
}

type edit func(*world)

// hba sets the lines of both specs, which are separated by semicolons.
func withHBA(before, after string) edit {
	return func(w *world) {
		w.before.Postgres.HBA = strings.Split(before, ";")
		w.after.Postgres.HBA = strings.Split(after, ";")
	}
}

func parameter(name, before, after string) edit {
	return func(w *world) {
		w.before.Postgres.Parameters = map[string]string{name: before}
		w.after.Postgres.Parameters = map[string]string{name: after}
	}
}

func role(name string, change func(*state.RoleRights)) edit {
	return func(w *world) {
		r := w.rights.Roles[name]
		change(&r)
		w.rights.Roles[name] = r
	}
}

func plain(w *world)     { w.client.Client.Encryption = "" }
func pooled(w *world)    { w.client.Route = state.ViaPooler }
func tlsOff(w *world)    { w.after.Postgres.TLS = spec.TLSOff }
func tlsWasOff(w *world) { w.before.Postgres.TLS = spec.TLSOff }

// upgraded is a cluster whose poolers do not enforce hba yet.
func upgraded(w *world) { w.poolers = state.AdmitAny }

// peak sets the most sessions that node b has had.
func peak(sessions int) edit {
	return func(w *world) {
		w.obs.HostChecks["b"].Clients.Peaks = state.SessionCounts{
			Server: sessions, Pooler: sessions, Roles: map[string]int{"app": sessions}, Databases: map[string]int{"orders": sessions},
		}
	}
}

func roleLimit(limit int) edit {
	return func(w *world) { w.after.Roles = []spec.Role{{Name: "app", ConnectionLimit: &limit}} }
}

func expiresIn(d time.Duration) edit {
	return role("app", func(r *state.RoleRights) { r.ValidUntil = start.Add(d) })
}

func physical(w *world) {
	w.client.Client.Replication = true
	w.client.Client.Database = ""
}

func keptLine(w *world) {
	w.before.Drift = &spec.Drift{Report: []string{spec.HBAPath}}
	drift := state.Drift{Where: pg.HBAFile, Have: "host all app 10.0.3.7/32 scram-sha-256"}
	w.obs.Nodes["a"] = state.NodeView{Report: state.Report{
		ConfigFacts: state.ConfigFacts{KeptDrift: []state.Drift{drift}},
	}}
}

func TestVerdicts(t *testing.T) {
	const (
		open, other   = "host all all 10.0.3.0/24 scram-sha-256", "host all all 10.0.30.0/24 scram-sha-256"
		onlyTLS       = "hostssl all all 10.0.3.0/24 scram-sha-256"
		named, group  = "host all all .example.org scram-sha-256", "host all +staff 10.0.3.0/24 scram-sha-256"
		byCertificate = "hostssl all all all cert map=m"
		replication   = "host replication all all scram-sha-256"
	)
	noLogin := role("app", func(r *state.RoleRights) { r.Login = false })
	newPassword := role("app", func(r *state.RoleRights) { r.NewPassword = true })
	noInherit := role("sales", func(r *state.RoleRights) { r.Inherits = nil })
	noReplication := role("app", func(r *state.RoleRights) { r.Replication = false })
	superuser := role("app", func(r *state.RoleRights) { r.Superuser = true })
	// want is empty for an unaffected client. Otherwise it is "locks" or "may", and a part of the reason.
	for name, c := range map[string]struct {
		edits []edit
		want  string
	}{
		"no change":                  {nil, ""},
		"a mistyped network":         {[]edit{withHBA(open, other)}, "locks: no line"},
		"a further network":          {[]edit{withHBA(open, other+";"+open)}, ""},
		"an earlier reject":          {[]edit{withHBA(open, "host orders app all reject;"+open)}, "locks: no line"},
		"already locked out":         {[]edit{withHBA(other, ""), noLogin}, ""},
		"another method":             {[]edit{withHBA(open, "host all all all pam")}, "may: method"},
		"md5 accepts SCRAM":          {[]edit{withHBA(open, "host all all all md5")}, ""},
		"SCRAM does not accept MD5":  {[]edit{withHBA("host all all all md5", open)}, "may: method"},
		"trust":                      {[]edit{withHBA(open, "host all all all trust")}, ""},
		"trust with a certificate":   {[]edit{withHBA(open, "hostssl all all all trust clientcert=verify-ca")}, "may: options"},
		"a host name instead":        {[]edit{withHBA(open, named)}, "may: host name"},
		"a host name stays":          {[]edit{withHBA(named, other+";"+named)}, ""},
		"another host name is added": {[]edit{withHBA(named, "host all all samenet scram-sha-256;"+named)}, ""},
		"the only host name goes":    {[]edit{withHBA(named, other)}, "locks: no line"},
		"a host name is rejected":    {[]edit{withHBA(open, "host all all samenet reject;"+open)}, "may: host name"},
		"a manual line is reverted":  {[]edit{withHBA(other, other), keptLine}, "locks: no line"},
		"a manual line stays":        {[]edit{withHBA(open, other), keptLine, func(w *world) { w.after.Drift = w.before.Drift }}, ""},
		"a map loses a line": {
			[]edit{withHBA(byCertificate, byCertificate), func(w *world) { w.before.Postgres.Ident = []string{"m x app"} }},
			"may: pg_ident.conf",
		},

		"TLS off with only hostssl":     {[]edit{withHBA(onlyTLS, onlyTLS), tlsOff}, "locks: TLS is turned off"},
		"TLS off":                       {[]edit{tlsOff}, "may: TLS is turned off"},
		"TLS off for a plain client":    {[]edit{tlsOff, plain}, ""},
		"hostssl for a TLS client":      {[]edit{withHBA(open, onlyTLS)}, ""},
		"hostssl for a plain client":    {[]edit{withHBA(open, onlyTLS), plain}, "locks: requires TLS"},
		"hostssl when TLS is turned on": {[]edit{withHBA(open, onlyTLS), plain, tlsWasOff}, "may: requires TLS"},
		"hostnossl":                     {[]edit{withHBA(open, "hostnossl all all all scram-sha-256")}, "may: only without TLS"},
		"another protocol":              {[]edit{parameter("ssl_min_protocol_version", "TLSv1.2", "TLSv1.3")}, "may: TLS settings"},

		"login = false":        {[]edit{noLogin}, "locks: LOGIN"},
		"no role":              {[]edit{func(w *world) { delete(w.rights.Roles, "app") }}, "locks: role is dropped"},
		"no database":          {[]edit{func(w *world) { delete(w.rights.Databases, "orders") }}, "locks: database is dropped"},
		"CONNECT is inherited": {[]edit{noInherit}, "locks: CONNECT"},
		"a superuser connects": {[]edit{noInherit, superuser}, ""},
		"a group is left": {
			[]edit{withHBA(group, group), superuser, role("sales", func(r *state.RoleRights) { r.MemberOf = nil })}, "locks: no line",
		},
		"a limit of 0":            {[]edit{role("app", func(r *state.RoleRights) { r.NoConnections = true })}, "locks: limit"},
		"an expired password":     {[]edit{role("app", func(r *state.RoleRights) { r.ValidUntil = start.Add(-1) })}, "locks: valid_until"},
		"an expiry next week":     {[]edit{expiresIn(7 * 24 * time.Hour)}, "may: expires at 2026-01-08"},
		"an expiry in years":      {[]edit{expiresIn(9 * 365 * 24 * time.Hour)}, ""},
		"a new password":          {[]edit{newPassword}, "may: password"},
		"an unused password":      {[]edit{newPassword, withHBA(byCertificate, byCertificate)}, ""},
		"REPLICATION is not used": {[]edit{noReplication}, ""},
		"REPLICATION is used":     {[]edit{noReplication, physical, withHBA(replication, replication)}, "locks: REPLICATION"},
		"all is not replication":  {[]edit{physical, withHBA(replication, open)}, "locks: no line"},

		"another port":       {[]edit{func(w *world) { w.after.Nodes[0].Ports.Postgres++ }}, "locks: port"},
		"a standby's port":   {[]edit{func(w *world) { w.after.Nodes[1].Ports.Postgres++ }}, "may: on node b, the port"},
		"fewer addresses":    {[]edit{parameter("listen_addresses", "*", "")}, "may: stops listening"},
		"more addresses":     {[]edit{parameter("listen_addresses", "10.1.0.1", "*")}, ""},
		"no local addresses": {[]edit{parameter("listen_addresses", "localhost", "")}, ""},
		"no endpoint": {
			[]edit{pooled, func(w *world) { w.before.Endpoint = &spec.Endpoint{Address: "10.0.0.9"} }}, "may: endpoint",
		},

		"a limit with room":      {[]edit{roleLimit(80)}, ""},
		"a limit without room":   {[]edit{roleLimit(1)}, "may: limit of the role"},
		"a limit below a peak":   {[]edit{roleLimit(80), peak(90)}, "may: peak of 90 sessions"},
		"a limit is raised":      {[]edit{parameter("max_connections", "50", "60"), peak(90)}, ""},
		"fewer connections":      {[]edit{parameter("max_connections", "100", "95"), peak(3)}, ""},
		"too few connections":    {[]edit{parameter("max_connections", "100", "95"), peak(80)}, "may: max_connections"},
		"too many are reserved":  {[]edit{parameter("reserved_connections", "0", "80"), peak(10)}, "may: max_connections"},
		"too few pooled clients": {[]edit{pooled, peak(90), func(w *world) { w.after.Pooler.MaxClientConn = 50 }}, "may: max_client_conn"},
		"too few in a database": {
			[]edit{peak(9), func(w *world) { w.after.Databases = []spec.Database{{Name: "orders", ConnectionLimit: new(5)}} }},
			"may: limit of the database",
		},

		"a pooler checks the client's address": {[]edit{pooled, withHBA(open, other)}, "locks: at the pooler"},
		"a pooler begins to enforce hba":       {[]edit{pooled, upgraded, withHBA(other, other)}, "locks: at the pooler"},
		"that admits the client":               {[]edit{pooled, upgraded}, ""},
		"a pooler supports no host name":       {[]edit{pooled, withHBA(open, named)}, "locks: at the pooler"},
		"the pooler's address is rejected":     {[]edit{pooled, withHBA(open, "host all app 10.0.0.1/32 reject;"+open)}, "locks: pooler's connection"},
		"the pooler requires TLS":              {[]edit{pooled, plain, withHBA(open, onlyTLS)}, "locks: requires TLS, which it does not use, at the pooler"},
		"the pooler loses TLS":                 {[]edit{pooled, tlsOff}, "may: TLS is turned off"},
		"the pooler connects without TLS":      {[]edit{pooled, plain, tlsOff}, ""},
		"no pooler":                            {[]edit{pooled, func(w *world) { w.after.Pooler = nil }}, "locks: removed"},
		"no pooler already":                    {[]edit{pooled, func(w *world) { w.before.Pooler = nil }, noLogin}, ""},
		"another port of the pooler":           {[]edit{pooled, func(w *world) { w.after.Pooler.Port++ }}, "locks: port"},
		"a pooled superuser":                   {[]edit{pooled, role("staff", func(r *state.RoleRights) { r.Superuser = true })}, "locks: superuser"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld()
			for _, edit := range c.edits {
				edit(w)
			}
			got := w.check().Findings
			verb, reason, _ := strings.Cut(c.want, ": ")
			if c.want == "" && len(got) == 0 {
				return
			}
			if c.want == "" || len(got) != 1 || got[0].Certain != (verb == "locks") || !strings.Contains(got[0].Reason, reason) {
				t.Errorf("got %+v, want %q", got, c.want)
			}
		})
	}
}

func TestTheEndOfALockoutIsReported(t *testing.T) {
	const open, other = "host all all 10.0.3.0/24 scram-sha-256", "host all all 10.0.30.0/24 scram-sha-256"
	for name, c := range map[string]struct {
		edits []edit
		want  []bool // Finding.Certain
	}{
		"it was admitted":      {[]edit{parameter("listen_addresses", "10.1.0.1", "*")}, nil},
		"a line admits it":     {[]edit{withHBA(other, open)}, []bool{true}},
		"the pooler admits it": {[]edit{withHBA(other, open), pooled}, []bool{true}},
		"a line may admit it":  {[]edit{withHBA(other, "host all all samenet md5")}, []bool{false}},
		"it still lacks LOGIN": {[]edit{withHBA(other, open), role("app", func(r *state.RoleRights) { r.Login = false })}, nil},
	} {
		w := newWorld()
		for _, edit := range c.edits {
			edit(w)
		}
		var got []bool
		for _, f := range w.check().Admitted {
			got = append(got, f.Certain)
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestTheClientsOfAllNodesAreCombined(t *testing.T) {
	w := newWorld()
	role("app", func(r *state.RoleRights) { r.Login = false })(w)
	w.see("b", state.SeenClient{Kind: w.client, Sessions: 13})
	// The previous primary has seen a client that has not reconnected since.
	job := state.ClientKind{Client: hba.Client{Role: "app", Database: "orders"}}
	w.see("b", state.SeenClient{Kind: job, Ago: time.Minute})
	// The server has the pooler's connection instead of the pooled client.
	behind, relay := w.client, w.client
	behind.Route = state.ViaPooler
	relay.Client.Address = "10.0.0.1"
	w.see("a", state.SeenClient{Kind: behind, Sessions: 100})
	w.see("b", state.SeenClient{Kind: relay, Sessions: 20})

	finding := func(client string, sessions int, ago time.Duration) Finding {
		return Finding{Client: client, Certain: true, Object: "role app", Reason: "the role loses LOGIN", Sessions: sessions, Ago: ago}
	}
	want := Result{Period: time.Minute, Findings: []Finding{
		finding("app from 10.0.3.7 on orders", 14, 0),
		finding("app from 10.0.3.7 on orders through the pooler", 100, 0),
		finding("app from the Unix socket on orders", 0, time.Minute),
	}}
	if diff := cmp.Diff(want, w.check()); diff != "" {
		t.Error(diff)
	}
}

func TestACheckThatDidNotFinishHasNotPassed(t *testing.T) {
	for want, edit := range map[string]edit{
		"node b: its ramd does not respond":     func(w *world) { delete(w.obs.HostChecks, "b") },
		"node b: no token":                      func(w *world) { w.obs.HostChecks["b"] = state.HostCheck{Unchecked: "no token"} },
		"node b: it hangs":                      func(w *world) { w.obs.HostChecks["b"].Clients.Problem = "it hangs" },
		"nodes a, b: its ramd does not respond": func(w *world) { w.obs.HostChecks = nil },
		"the clients of external poolers are unknown": func(w *world) {
			w.before.Pooler.Hook = &spec.PoolerHook{}
			w.after.Pooler = nil
		},
		"the roles and databases of the primary were not read": func(w *world) {
			w.after.Roles = []spec.Role{{Name: "app"}}
			w.obs.HostChecks["a"] = state.HostCheck{Clients: &state.SeenClients{}}
		},
	} {
		w := newWorld()
		edit(w)
		if diff := cmp.Diff([]string{want}, Check(w.record(), w.after, w.obs).Unchecked); diff != "" {
			t.Error(diff)
		}
	}
}

func TestUnusualNamesAreQuoted(t *testing.T) {
	got := describe(state.ClientKind{Client: hba.Client{Role: "a\nb", Database: "x y", Address: "fd00::1", Replication: true}})
	if want := `"a\nb" from fd00::1 on "x y" for replication`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
