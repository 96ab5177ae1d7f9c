package spec_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/spec"
)

// inZones returns a cluster with the nodes a, b, c and so on, one for each letter of zones. The letter is the zone of the
// node; a capital makes it a witness, and "-" is no zone.
func inZones(zones string, survive spec.Survive) *spec.Cluster {
	c := spec.NewCluster("orders")
	c.Postgres.Version, c.Replication.Survive = 15, survive
	for i, zone := range strings.Split(zones, "") {
		n := spec.NewNode(string(rune('a'+i)), i+1)
		n.Host, n.Zone = fmt.Sprintf("10.0.0.%d", i+1), strings.Trim(strings.ToLower(zone), "-")
		n.Witness = zone != strings.ToLower(zone)
		c.Nodes = append(c.Nodes, n)
	}
	c.SetDefaultSyncStandbys()
	return c
}

func TestZonesDecideVotersAndSyncCandidates(t *testing.T) {
	for _, rule := range []struct {
		name, zones        string
		survive            spec.Survive
		k                  int
		voters, candidates string
	}{
		{"the primary's zone confirms no commits", "xxyyZ", "", 1, "abcde", "cd"},
		{"it may give all confirmations but one", "xxxyyZ", "", 2, "abdef", "bde"},
		{"one node of each zone votes if five cannot", "xxxyz", "", 1, "ade", "de"},
		{"two of four votes are too many", "xxyz", "", 1, "acd", "cd"},
		{"survive = node ignores zones", "xxxyyZ", spec.SurviveNode, 1, "abcde", "bcde"},
		{"two zones are too few", "xxy", "", 1, "abc", "bc"},
		{"every node needs a zone", "xxyz-", "", 1, "abcde", "bcde"},
	} {
		c := inZones(rule.zones, rule.survive)
		c.Replication.SyncStandbys = rule.k
		voters, candidates := strings.Join(c.Topology().Voters(), ""), strings.Join(c.Topology().SyncCandidates("a"), "")
		if voters != rule.voters || candidates != rule.candidates {
			t.Errorf("%s: %s vote and %s confirm, want %s and %s", rule.name, voters, candidates, rule.voters, rule.candidates)
		}
	}
}

func TestZoneProblemsNameTheNodeToAddOrMove(t *testing.T) {
	for _, rule := range []struct {
		zones    string
		survive  spec.Survive
		severity spec.Severity
		want     string
	}{
		{"xyx", spec.SurviveZone, spec.SeverityError, `in a third zone (witness = true is enough), or move node "c" there`},
		{"xxY", spec.SurviveZone, spec.SeverityError, `can become primary in another zone, or move node "b" there`},
		{"xy-", spec.SurviveZone, spec.SeverityError, `node "c" has no zone`},
		{"xyz", "rack", spec.SeverityError, `"rack" is not a value of survive`},
		{"xyZ", spec.SurviveZone, spec.SeverityWarning, `after the loss of zone "x", too few standbys remain`},
		{"xyx", "", spec.SeverityWarning, `one of the zones "x", "y" holds at least half of the voters`},
	} {
		got := inZones(rule.zones, rule.survive).Validate()
		if len(got) != 1 || got[0].Severity != rule.severity || !strings.Contains(got[0].Summary+got[0].Detail, rule.want) {
			t.Errorf("%s with survive = %q: got %+v, want %q", rule.zones, rule.survive, got, rule.want)
		}
	}
	fourZones := inZones("wxyzzz", spec.SurviveZone)
	fourZones.Replication.SyncStandbys = 3
	if got := fmt.Sprintf("%+v", fourZones.Validate()); !strings.Contains(got, `after the loss of zone "z"`) {
		t.Errorf("got %s, want a warning of the fourth zone", got)
	}
	for _, c := range []*spec.Cluster{inZones("xxyyZ", spec.SurviveZone), inZones("xyx", spec.SurviveNode), inZones("xxx", "")} {
		if got := c.Validate(); len(got) > 0 {
			t.Errorf("got %+v, want no problems", got)
		}
	}
	async := inZones("xyz", spec.SurviveZone)
	async.Replication.Mode, async.Replication.SyncStandbys = spec.ModeAsync, 0
	if got := async.Validate(); len(got) != 1 || got[0].Path != "replication.survive" {
		t.Errorf("async mode: got %+v, want a problem of survive", got)
	}
}
