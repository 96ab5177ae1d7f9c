package hba_test

import (
	"testing"

	"github.com/ramhq/ram/pg/hba"
)

var aliases = hba.Aliases{
	Databases: map[string]string{"shop": "orders", "replication": "all", "new": "/old"},
	Roles:     map[string]string{"clerk": "app", "all": "every one"},
}

func TestExtendLine(t *testing.T) {
	for line, want := range map[string]string{
		"host shop clerk 10.0.0.0/8 md5 # shop": "host shop,orders clerk,app 10.0.0.0/8 md5 # shop",
		`local  a, "shop",b +clerk,c reject`:    `local  a, "shop",orders,b +clerk,+app,c reject`,
		"host clerk shop clerk md5":             "host clerk shop clerk md5",
		"host replication all all md5":          "host replication all all md5",
		`host "replication" "all" all md5`:      `host "replication","all" "all","every one" all md5`,
		"host new /clerk all md5":               "host new /clerk all md5",
		"# host shop clerk all md5":             "# host shop clerk all md5",
		`host shop "clerk`:                      `host shop "clerk`,
		"":                                      "",
	} {
		if got := aliases.ExtendLine(line); got != want {
			t.Errorf("ExtendLine(%q) = %q, want %q", line, got, want)
		}
	}
}

func TestRenameLine(t *testing.T) {
	for line, want := range map[string]string{
		"host shop clerk 10.0.0.0/8 md5 # shop": "host orders app 10.0.0.0/8 md5 # shop",
		`local  a, "shop",b +clerk,c reject`:    `local  a, orders,b +app,c reject`,
		"host clerk shop clerk md5":             "host clerk shop clerk md5",
	} {
		if got := aliases.RenameLine(line); got != want {
			t.Errorf("RenameLine(%q) = %q, want %q", line, got, want)
		}
	}
}

func TestIdentLine(t *testing.T) {
	for line, want := range map[string]string{
		"certs web clerk": `"certs" "web" app`,
		"certs clerk web": "",
		"# comment":       "",
	} {
		if got := aliases.IdentLine(line); got != want {
			t.Errorf("IdentLine(%q) = %q, want %q", line, got, want)
		}
	}
}
