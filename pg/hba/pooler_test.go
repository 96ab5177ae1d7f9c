package hba

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"

	"github.com/google/go-cmp/cmp"
)

// The role guest is a member of staff too, but that is unknown to the translation.
func testRoles() []KnownRole {
	return []KnownRole{{"app", []string{"app"}}, {"ann", []string{"ann", "sales", "staff"}}}
}

func TestPoolerLines(t *testing.T) {
	const network = " 10.0.0.0 255.0.0.0 "
	for _, c := range []struct {
		line, want, gap string
	}{
		{"local all all peer", "", ""},
		{"host replication all all md5", "", ""},
		{`hostssl a,"all",replication "x ""y" 10.1.2.3/8 md5`, `hostssl "a","all" "x ""y"` + network + MethodSCRAM, ""},
		{"hostnogssenc sameuser all 10.0.0.0 255.0.0.0 trust", "host sameuser all" + network + MethodSCRAM, ""},
		{"host all all all reject", "host all all 0.0.0.0 0.0.0.0 reject;host all all :: :: reject", ""},
		{"host all all samenet password", "host all all samenet " + MethodSCRAM, ""},
		{"host all +staff 10.0.0.0/8 md5", `host all "ann"` + network + MethodSCRAM, "group"},
		{"host all app db.example.org md5", "", "host name"},
		{"host all /^a,bob 10.0.0.0/8 md5", `host all "bob"` + network + MethodSCRAM, "regular expression"},
		{"host /^a bob 10.0.0.0/8 reject", `host all "bob"` + network + "reject", "regular expression"},
		{"hostssl all all 10.0.0.0/8 md5 clientcert=verify-full", "hostssl all all" + network + "reject", "password"},
		{"hostgssenc all all all md5", "", "GSS"},
	} {
		lines, gaps := PoolerLines([]string{c.line}, 17, testRoles)
		var got []string
		for _, line := range lines {
			got = append(got, line.String())
		}
		if diff := cmp.Diff(c.want, strings.Join(got, ";")); diff != "" {
			t.Errorf("%s: %s", c.line, diff)
		}
		if (c.gap == "") != (len(gaps) == 0) || !strings.Contains(fmt.Sprint(gaps), c.gap) {
			t.Errorf("%s has the gaps %v, want %q", c.line, gaps, c.gap)
		}
	}
}

func TestPoolerLinesAdmitNoClientThatPostgreSQLRejects(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	groups := map[string][]string{"app": {"app"}, "ann": {"ann", "sales", "staff"}, "guest": {"guest", "staff"}}
	needsMore := func(m Match) bool { return m.Method == MethodReject || m.Method == "pam" }
	for range 1000 {
		var lines []string
		for range 1 + random.IntN(4) {
			lines = append(lines, strings.Join([]string{
				pick("host", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc"),
				pick("all", "all", "shop", "shop,app", "sameuser", "samerole", "replication", "/^s"),
				pick("all", "app", "ann,guest", "+staff", "+sales,app", "/^a"),
				pick("all", "all", "10.0.0.0/8", "10.1.0.9/16", "::/0", "db.example.org"),
				pick("md5", MethodSCRAM, "trust", "reject", "pam"),
			}, " "))
		}
		translated, gaps := PoolerLines(lines, 17, testRoles)
		var poolerText, relayText []string
		for _, line := range translated {
			poolerText = append(poolerText, line.String())
		}
		for _, names := range PooledNames(lines, 17) {
			relayText = append(relayText, "host "+names+" all md5")
		}
		server, pooler, relay := Parse(lines, 17), Parse(poolerText, 17), Parse(relayText, 17)
		onlyGroups := !slices.ContainsFunc(gaps, func(g PoolerGap) bool { return !strings.Contains(g.Feature, "group") })
		for range 20 {
			client := Client{
				Role: pick("app", "ann", "guest"), Database: pick("shop", "app", "staff"),
				Address: pick("10.1.0.1", "10.2.0.1", "192.0.2.1", "fd00::1"), Encryption: pg.Encryption(pick("", "tls")),
			}
			matches := server.Match(client, groups[client.Role])
			isPooled := pooler.Match(client, nil)[0].Method == MethodSCRAM
			isDirect := !slices.ContainsFunc(matches, needsMore)
			isExact := len(gaps) == 0 || onlyGroups && client.Role != "guest"
			isRelayed := slices.ContainsFunc(relay.Match(client, groups[client.Role]), func(m Match) bool { return !needsMore(m) })
			if isPooled && (!isDirect || !isRelayed) || isExact && isPooled != isDirect {
				t.Fatalf("%+v: pooled %t, direct %t, relayed %t, with\n%s\nand\n%s", client, isPooled, isDirect, isRelayed,
					strings.Join(lines, "\n"), strings.Join(poolerText, "\n"))
			}
		}
	}
}

func TestPooledNamesKeepTheirMeaning(t *testing.T) {
	got := PooledNames([]string{
		`host a,replication +"my group" all md5`, `hostssl a +"my group" ::1/128 trust`, `host "all" "+x" all md5`,
		"host b all all reject", "local c all md5",
	}, 17)
	if diff := cmp.Diff([]string{`a +"my group"`, `"all" "+x"`}, got); diff != "" {
		t.Error(diff)
	}
}
