package pgconf_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// A standby must be able to connect to a server that is one phase ahead of it or behind it.
func TestAdjacentTLSPhasesAreCompatible(t *testing.T) {
	cluster := spec.NewCluster("demo")
	cluster.Postgres.Version = 17
	cluster.Nodes = []spec.Node{spec.NewNode("a", 1), spec.NewNode("b", 2)}
	cluster.Nodes[0].Host, cluster.Nodes[1].Host = "10.0.0.1", "10.0.0.2"
	host := pgconf.HostValues{Certificate: "/run/server.pem", CAFile: "/ca.crt"}
	settings := func(a state.Assignment) map[string]string {
		entries, err := pg.ParseConf(pgconf.FilesFor(a, host).Managed)
		if err != nil {
			t.Fatal(err)
		}
		return pg.EffectiveConf(entries)
	}
	for server := state.TLSOff; server <= state.TLSRequired; server++ {
		lines := pgconf.HBAFor(cluster, server, state.AdmitByHBA)
		offers := settings(state.Assignment{Duty: state.Primary{}.Duty(), Config: state.Config{TLS: server}})["ssl"] == "on"
		admits := func(role string, encrypted bool) bool {
			return slices.ContainsFunc(lines, func(line string) bool {
				return strings.Contains(line, " "+role+" 10.0.0.2/32 ") && (strings.HasPrefix(line, "host ") || encrypted && strings.HasPrefix(line, "hostssl "))
			})
		}
		for standby := max(server-1, state.TLSOff); standby <= min(server+1, state.TLSRequired); standby++ {
			a := standbyAssignment()
			a.TLS = standby
			info, err := pg.ParseConninfo(settings(a)["primary_conninfo"])
			if err != nil {
				t.Fatal(err)
			}
			encrypted := info["sslmode"] == "verify-full"
			if encrypted != (info["sslrootcert"] == "/ca.crt") || encrypted && !offers || !admits(state.ReplicationRole, encrypted) || !admits(pg.OwnSuperuser, encrypted) {
				t.Errorf("a standby in phase %d is rejected by a server in phase %d: %v, %q", standby, server, info, lines)
			}
		}
		if server == state.TLSRequired && (admits(state.ReplicationRole, false) || admits(pg.OwnSuperuser, false)) {
			t.Errorf("other nodes can connect without TLS: %q", lines)
		}
	}
}
