package speccmd

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/spec"
)

// serviceSpec has the placeholders HBA and BLOCKS. Its node is not in the canonical format.
const serviceSpec = `# The cluster.
cluster "demo" {
  postgres {
    version = 15

    hba = HBA
  }

  node   "a" { host="10.0.0.1" } // the first
BLOCKS}

locals {
  rules = ["hostssl a a 10.1.0.0/16 scram-sha-256"]
  none  = []
}
`

const (
	existingLine = `"hostssl a a 10.1.0.0/16 scram-sha-256"`
	addedLine    = `"hostssl billing billing 10.1.0.0/16 scram-sha-256"`
	addedBlocks  = `
  role "billing" {
    login    = true
    password = "ENCRYPTED"
  }

  database "billing" {
    owner = "billing"
  }
`
)

var encryptedPassword = regexp.MustCompile(regexp.QuoteMeta(spec.EncryptedPrefix) + `[^"]+`)

// addService runs the command on a spec, for a cluster of the given name and private key. It returns the edited spec.
func addService(t *testing.T, text, cluster, key string, args ...string) (ctltest.Outcome, string) {
	t.Helper()
	f := newCluster(t)
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: spec.NewCluster(cluster), PublicKey: password.PublicKey(key)})
	path := filepath.Join(t.TempDir(), "demo.hcl")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	o := ctltest.Operator{Cluster: f, Env: map[string]string{"HOME": t.TempDir()}}
	got := o.Run(t.Context(), append([]string{"spec", "add-service", "--spec", path}, args...)...)
	edited, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return got, string(edited)
}

func specWith(hba, blocks string) string {
	return strings.NewReplacer("HBA", hba, "BLOCKS", blocks).Replace(serviceSpec)
}

func TestAddServiceOnlyAddsText(t *testing.T) {
	lines := func(lines ...string) string { return "[\n      " + strings.Join(lines, "\n      ") + "\n    ]" }
	const ban, rest = `"host all all 10.1.2.0/24 reject",`, `"host all all 0.0.0.0/0 reject",`
	clients := []string{"--clients", "10.1.0.0/16"}
	for name, c := range map[string]struct {
		hba, want string
		flags     []string
	}{
		"lines with comments": {
			lines("# above", existingLine+", # beside", "# below"),
			lines("# above", existingLine+", # beside", addedLine+",", "# below"), nil,
		},
		"one line":        {"[/* a */ " + existingLine + "]", "[/* a */ " + existingLine + ", " + addedLine + "]", nil},
		"only a comment":  {lines("# none"), lines(addedLine+",", "# none"), clients},
		"a computed list": {"local.rules", "concat(local.rules, [" + addedLine + "])", nil},
		"a concatenation": {
			`concat(local.rules, ["host all all all reject"])`, "concat(local.rules, [" + addedLine + `, "host all all all reject"])`, nil,
		},
		"computed as empty": {"local.none", "concat(local.none, [" + addedLine + "])", clients},
		"between an exception and the final rejection": {
			lines(existingLine+",", ban, rest), lines(existingLine+",", ban, addedLine+",", rest), nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			key := password.NewKey()
			got, edited := addService(t, specWith(c.hba, ""), "demo", key, append(c.flags, "billing")...)
			if diff := cmp.Diff(specWith(c.want, addedBlocks), encryptedPassword.ReplaceAllString(edited, "ENCRYPTED")); diff != "" {
				t.Fatalf("%+v\nspec (-want +got):\n%s", got, diff)
			}
			plain, err := password.Decrypt([]string{key}, encryptedPassword.FindString(edited))
			if want := "postgresql://billing:" + plain + "@10.0.0.1:5432/billing?"; err != nil || !strings.HasPrefix(got.Stdout, want) {
				t.Errorf("got %q and %v, want a string that begins with %q", got.Stdout, err, want)
			}
		})
	}
}

func TestAddServiceAcceptsUnusualInput(t *testing.T) {
	const generated = "  role { for_each = toset([\"x\", \"y\"]) }\n"
	key := password.NewKey()
	for name, c := range map[string]struct {
		blocks, cluster, want string
		args                  []string
	}{
		"a keyword of hba": {"", "demo", `"hostssl \"all\" \"all\" 10.1.0.0/16 `, []string{"all"}},
		"a template":       {"", "demo", `role "a $${b}"`, []string{"a ${b}"}},
		"two networks":     {"", "demo", `"hostssl b b fd00::/64 `, []string{"b", "--clients", "10.0.0.0/8,fd00::/64"}},
		"a key":            {"", "other", `role "b"`, []string{"b", "--key", password.PublicKey(key)}},
		"generated roles":  {generated, "demo", `role "b"`, []string{"b"}},
	} {
		t.Run(name, func(t *testing.T) {
			got, edited := addService(t, specWith("["+existingLine+"]", c.blocks), c.cluster, key, c.args...)
			if got.Code != 0 || !strings.Contains(edited, c.want) {
				t.Errorf("%q: got %+v, want a spec with %s:\n%s", c.args, got, c.want, edited)
			}
		})
	}
}

func TestAddServiceChangesNothingOnBadInput(t *testing.T) {
	valid := specWith("["+existingLine+"]", "  role \"taken\" {}\n  database \"new\" { renamed_from = \"old\" }\n")
	for name, c := range map[string]struct {
		text, cluster, want string
		args                []string
	}{
		"an existing role":     {valid, "demo", "already has role taken", []string{"taken"}},
		"an existing database": {valid, "demo", "already has database new", []string{"new"}},
		"a previous name":      {valid, "demo", `uses the name "old"`, []string{"old"}},
		"a reserved name":      {valid, "demo", "is reserved", []string{"postgres"}},
		"a long name":          {valid, "demo", "truncates", []string{strings.Repeat("x", 64)}},
		"no name":              {valid, "demo", "cannot be the name", []string{""}},
		"a pattern":            {valid, "demo", "cannot be the name", []string{"/.*"}},
		"no mask":              {valid, "demo", "is not a network", []string{"b", "--clients", "10.0.0.1"}},
		"another method":       {valid, "demo", "is not a network", []string{"b", "--clients", "all trust #"}},
		"a bad key":            {valid, "demo", "key is not valid", []string{"b", "--key", "x"}},
		"another cluster":      {valid, "other", "has reached cluster other", []string{"b"}},
		"an invalid spec":      {valid + "{", "demo", "the spec has errors", []string{"b"}},
		"no networks":          {specWith("[]", ""), "demo", "--clients", []string{"b"}},
		"different networks": {
			specWith("["+existingLine+`, "hostssl c c 10.2.0.0/16 scram-sha-256"]`, ""), "demo", "--clients", []string{"b"},
		},
		"an expression that would be replaced": {
			specWith(`flatten([local.rules, "host all all all reject"])`, ""), "demo", "would be lost", []string{"b"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			got, edited := addService(t, c.text, c.cluster, password.NewKey(), c.args...)
			if got.Code == 0 || got.Stdout != "" || !strings.Contains(got.Stderr, c.want) {
				t.Errorf("%q: got %+v, want only an error with %q", c.args, got, c.want)
			}
			if diff := cmp.Diff(c.text, edited); diff != "" {
				t.Errorf("the spec has changed (-want +got):\n%s", diff)
			}
		})
	}
}
