package pgconf_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// A reverse DNS lookup of a standby's address may not return its host name.
func TestStandbysWithHostNamesMayConnectFromAnyAddressOfTheNetwork(t *testing.T) {
	for _, c := range []struct {
		rule  string
		hosts []string
		want  []string
	}{
		{"IP addresses", []string{"10.0.0.11", "10.0.0.12"}, []string{"10.0.0.11/32", "10.0.0.12/32"}},
		{"loopback addresses", []string{"127.0.0.11", "127.0.0.12"}, []string{"127.0.0.0/8"}},
		{"host names", []string{"a", "b"}, []string{"samenet", "a", "b"}},
		{"one of each", []string{"10.0.0.11", "b"}, []string{"10.0.0.11/32", "samenet", "b"}},
	} {
		t.Run(c.rule, func(t *testing.T) {
			cluster := spec.NewCluster("demo")
			cluster.Postgres.Version = 15
			for i, host := range c.hosts {
				n := spec.NewNode(string(rune('a'+i)), i+1)
				n.Host = host
				cluster.Nodes = append(cluster.Nodes, n)
			}
			var want []string
			for _, address := range c.want {
				want = append(want, "host replication ram_replication "+address+" scram-sha-256")
			}
			if open := "host all postgres samenet scram-sha-256"; slices.Contains(pgconf.HBAFor(cluster, state.TLSOff, state.AdmitByHBA), open) {
				t.Errorf("ordinary roles may connect from the whole network: %s", open)
			}
			got := slices.DeleteFunc(pgconf.HBAFor(cluster, state.TLSOff, state.AdmitByHBA), func(line string) bool { return len(line) < 16 || line[:16] != "host replication" })
			if diff := cmp.Diff(want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// The first matching line applies, so clients of an adopted server keep their previous rules.
func TestLinesOfTheSpecCanComeBeforeTheGeneralOnes(t *testing.T) {
	cluster := spec.NewCluster("demo")
	cluster.Postgres.Version = 15
	cluster.Postgres.HBA = []string{"local all all peer", "host all all 10.0.0.0/8 md5"}
	n := spec.NewNode("a", 1)
	n.Host = "10.0.0.11"
	cluster.Nodes = append(cluster.Nodes, n)
	pooler := spec.NewPooler()
	cluster.Pooler = &pooler
	written := func() []string {
		a := state.Assignment{Config: state.Config{HBA: pgconf.HBAFor(cluster, state.TLSOff, state.AdmitByHBA)}}
		text := pgconf.FilesFor(a, pgconf.HostValues{PeerAuthUsers: []string{"root"}}).HBA
		return strings.Split(strings.TrimSpace(text), "\n")[1:]
	}
	before := []string{
		"local all postgres peer map=ramd",
		"local all ram_superuser peer map=ramd",
		"local all all scram-sha-256",
		"host replication ram_replication 10.0.0.11/32 scram-sha-256",
		"host all postgres 10.0.0.11/32 scram-sha-256",
		"host all ram_superuser 10.0.0.11/32 scram-sha-256",
		"host all ram_pooler 10.0.0.11/32 scram-sha-256",
		"local all,replication ram_superuser,ram_replication,ram_pooler scram-sha-256",
		"host all,replication ram_superuser,ram_replication,ram_pooler all scram-sha-256",
		"local all all peer",
		"host all all 10.0.0.0/8 md5",
		"host all all 10.0.0.11/32 scram-sha-256",
	}
	if diff := cmp.Diff(before, written()); diff != "" {
		t.Errorf("a spec without hba_first (-want +got):\n%s", diff)
	}
	cluster.Postgres.HBAFirst = true
	want := []string{
		"local all ram_superuser peer map=ramd",
		"host replication ram_replication 10.0.0.11/32 scram-sha-256",
		"host all ram_superuser 10.0.0.11/32 scram-sha-256",
		"host all ram_pooler 10.0.0.11/32 scram-sha-256",
		"local all,replication ram_superuser,ram_replication,ram_pooler scram-sha-256",
		"host all,replication ram_superuser,ram_replication,ram_pooler all scram-sha-256",
		"local all all peer",
		"host all all 10.0.0.0/8 md5",
		"local all postgres peer map=ramd",
		"local all all scram-sha-256",
		"host all postgres 10.0.0.11/32 scram-sha-256",
		"host all all 10.0.0.11/32 scram-sha-256",
	}
	if diff := cmp.Diff(want, written()); diff != "" {
		t.Errorf("with hba_first (-want +got):\n%s", diff)
	}
}

// A client that the spec admits without a password must not be able to log in as ramd.
func TestLinesOfTheSpecDoNotApplyToRamsOwnRoles(t *testing.T) {
	cluster := spec.NewCluster("demo")
	cluster.Postgres.Version = 15
	cluster.Postgres.HBA = []string{"local all,replication all trust", "host all,replication all all trust"}
	cluster.Nodes = append(cluster.Nodes, spec.NewNode("a", 1))
	for _, phase := range []state.TLSPhase{state.TLSOff, state.TLSOffered, state.TLSVerified, state.TLSRequired} {
		for _, first := range []bool{false, true} {
			cluster.Postgres.HBAFirst = first
			lines := pgconf.HBAFor(cluster, phase, state.AdmitByHBA)
			for _, role := range []string{"ram_superuser", "ram_replication", "ram_pooler"} {
				for _, database := range []string{"all", "replication"} {
					for _, connection := range []string{"local", "hostssl", "hostnossl"} {
						line := firstMatch(lines, connection, database, role)
						if method := line[strings.LastIndex(line, " ")+1:]; method != "scram-sha-256" && (method != "reject" || connection != "hostnossl") {
							t.Errorf("TLS phase %v, hba_first %t: %s connects to %s by %s with %q", phase, first, role, database, connection, line)
						}
					}
				}
			}
		}
	}
}

// firstMatch returns the first line that matches a login from an address that is not a node's.
func firstMatch(lines []string, connection, database, role string) string {
	for _, line := range lines {
		fields := strings.Fields(line)
		matches := fields[0] == connection || fields[0] == "host" && connection != "local"
		has := func(list, item string) bool { return slices.Contains(strings.Split(list, ","), item) }
		if matches && has(fields[1], database) && (has(fields[2], role) || has(fields[2], "all")) && (connection == "local" || fields[3] == "all") {
			return line
		}
	}
	return "nothing reject"
}

func TestRamdCanConnectToAStandbyThatLacksItsRole(t *testing.T) {
	cluster := spec.NewCluster("demo")
	cluster.Postgres.Version, cluster.Postgres.HBAFirst, cluster.Postgres.HBA = 15, true, []string{"local all all peer"}
	a := state.Assignment{
		Term: 1, Data: state.Data{Origin: state.Adoption{Superuser: "admin", KeepUpstreamTerm: 1}.Origin()},
		Duty:   state.Follow{Upstream: &state.Upstream{Node: "a"}}.Duty(),
		Config: state.Config{HBA: pgconf.HBAFor(cluster, state.TLSOff, state.AdmitByHBA)},
	}
	const line = "\nlocal all admin peer map=ramd\n"
	text := pgconf.FilesFor(a, pgconf.HostValues{PeerAuthUsers: []string{"root"}})
	if at := strings.Index(text.HBA, line); at < 0 || at > strings.Index(text.HBA, "\nlocal all all peer\n") || !strings.Contains(text.Ident, "ramd \"root\" admin\n") {
		t.Errorf("before the primary is adopted:\n%s%s", text.HBA, text.Ident)
	}
	a.Data.Origin.Adoption.KeepUpstreamTerm = 0
	if text = pgconf.FilesFor(a, pgconf.HostValues{PeerAuthUsers: []string{"root"}}); strings.Contains(text.HBA, line) {
		t.Errorf("afterwards:\n%s", text.HBA)
	}
}

// Initially the role that initdb created is the only one, and PostgreSQL's system user may have a different name.
func TestRamdCanConnectToANewServerWithAnySpec(t *testing.T) {
	cluster := spec.NewCluster("demo")
	cluster.Postgres.Version, cluster.Postgres.HBAFirst, cluster.Postgres.HBA = 15, true, []string{"local all all peer"}
	a := state.Assignment{
		Term:   1,
		Duty:   state.Primary{}.Duty(),
		Config: state.Config{HBA: pgconf.HBAFor(cluster, state.TLSOff, state.AdmitByHBA)},
	}
	host := pgconf.HostValues{PeerAuthUsers: []string{"root", "pgsql"}}
	peerRuleFirst := func(files pg.ConfigFiles) bool {
		before, _, _ := strings.Cut(files.HBA, "\nlocal all all peer\n")
		return strings.Contains(before, "\nlocal all postgres peer map=ramd")
	}
	first := pgconf.FilesFor(a, host)
	if !peerRuleFirst(first) {
		t.Errorf("ramd cannot create its own role:\n%s", first.HBA)
	}
	a.SystemID = 7 // the identifier is recorded once ramd's role exists
	if files := pgconf.FilesFor(a, host); peerRuleFirst(files) {
		t.Errorf("the line of the spec is overridden:\n%s", files.HBA)
	}
	if drift, _ := pgconf.FindDrift(a, host, first); !pgconf.Outdated(a, host, first) || len(drift) > 0 {
		t.Errorf("the first files are not replaced, or are reported as drift: %+v", drift)
	}
}

func TestTheLinesForPoolersAdmitOnlyTheRolesOfTheSpec(t *testing.T) {
	cluster := spec.NewCluster("demo")
	cluster.Postgres.Version = 15
	cluster.Postgres.HBA = []string{"host orders app 10.1.0.0/16 md5", "host all dba 10.1.0.0/16 pam"}
	cluster.Nodes = []spec.Node{{Name: "a", ID: 1, Host: "10.0.0.11"}}
	cluster.Pooler = new(spec.NewPooler())
	for poolers, want := range map[state.PoolerAdmission]string{
		state.AdmitByHBA: "host orders app 10.0.0.11/32 scram-sha-256",
		state.AdmitAny:   "host all all 10.0.0.11/32 scram-sha-256",
	} {
		lines := pgconf.HBAFor(cluster, state.TLSOff, poolers)
		if diff := cmp.Diff([]string{cluster.Postgres.HBA[1], want}, lines[len(lines)-2:]); diff != "" {
			t.Error(diff)
		}
	}
}
