package hclspec_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

func TestNodesAreEditedInATextWithComments(t *testing.T) {
	parse := func(text []byte) *spec.Cluster {
		t.Helper()
		c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "x.hcl", Text: text}}, hclspec.Options{})
		if diagnostics.HasErrors() {
			t.Fatalf("%v\n%s", diagnostics, text)
		}
		return c
	}
	edit := func(text []byte, want *spec.Cluster) []byte {
		t.Helper()
		edited, err := hclspec.Edit([]hclspec.Source{{Name: "x.hcl", Text: text}}, parse(text), want)
		if err != nil {
			t.Fatal(err)
		}
		return edited[0].Text
	}
	const before = `# Our shop.
cluster "shop" {
  postgres {
    version = 15 # until spring
  }

  node "a" { host = "10.0.0.1" }
  # The one under the stairs.
  node "b" {
    host = "10.0.0.2"
  }
  node "c" {
    host = "10.0.0.3" # new disks
  }

  failover {
    detect = "3s"
  }
}
`
	const after = `# Our shop.
cluster "shop" {
  postgres {
    version = 15 # until spring
  }

  node "a" { host = "10.0.0.1" }
  node "c" {
    host = "10.0.0.3" # new disks
    id   = 3
  }

  node "db7" {
    id   = 7
    host = "10.0.0.7"

    ports {
      postgres = 5433
    }
  }

  failover {
    detect = "3s"
  }
}
`
	want, _, err := parse([]byte(before)).RemoveNode(2)
	if err != nil {
		t.Fatal(err)
	}
	if want, err = want.AddNode("db7", 7, "10.0.0.7", 5433); err != nil {
		t.Fatal(err)
	}
	got := edit([]byte(before), want)
	if diff := cmp.Diff(after, string(got)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if parse(got).Digest() != want.Digest() {
		t.Errorf("the text parses as %+v, want %+v", parse(got), want)
	}
	want, _, err = want.RemoveNode(7)
	if err != nil {
		t.Fatal(err)
	}
	last := edit(got, want)
	if parse(last).Digest() != want.Digest() || strings.Contains(string(last), "\n\n\n") {
		t.Errorf("without the new node the text is\n%s", last)
	}
	if want, _, err = want.RemoveNode(1); err != nil {
		t.Fatal(err)
	}
	const oneLine = "cluster \"shop\" {\n  postgres { version = 15 }\n  node \"a\" { host = \"10.0.0.1\" }\n  node \"x\" { host = \"10.0.0.2\" }\n  node \"c\" { host = \"10.0.0.3\" }\n  failover { detect = \"3s\" }\n}\n"
	const unaligned = "cluster \"shop\" {\n  postgres {version=15}\n"
	text := strings.Replace(oneLine, "cluster \"shop\" {\n  postgres { version = 15 }\n", unaligned, 1)
	if got := edit([]byte(text), want); !strings.HasPrefix(string(got), unaligned) {
		t.Errorf("lines that do not change were formatted:\n%s", got)
	}
	if last := edit([]byte(oneLine), want); parse(last).Digest() != want.Digest() {
		t.Errorf("single-line blocks were edited to\n%s", last)
	}
	for _, text := range []string{"", "cluster {", "x = 1"} {
		if got, err := hclspec.Edit([]hclspec.Source{{Text: []byte(text)}}, want, want); err == nil {
			t.Errorf("%q becomes %q", text, got)
		}
	}
}

func parseSources(t *testing.T, sources ...hclspec.Source) *spec.Cluster {
	t.Helper()
	c, diagnostics := hclspec.Parse(sources, hclspec.Options{Env: func(string) (string, bool) { return "x", true }})
	if c == nil {
		t.Fatalf("%v\n%s", diagnostics, sources)
	}
	return c
}

func TestEditKeepsCommentsAndExpressions(t *testing.T) {
	const before = `locals { network = "10.0.0.0/8" }
cluster "shop" {
  postgres {
    version = 15
    parameters = {
      # For reports.
      Work_Mem = "4MB" # measured
      # No longer needed.
      jit            = false
      "app.password" = env("KEY")
    }
    hba = [
      # Applications.
      "host all all ${local.network} scram-sha-256",
      "host all old 10.1.0.0/16 scram-sha-256" # retired
    ]
  }
  node "a" {
    host = "10.0.0.1"
    tags = zipmap(["rack", "row"], ["r1", "2"])
  }
  failover { detect = "3s" } # slow network
}
`
	const after = `locals { network = "10.0.0.0/8" }
cluster "shop" {
  postgres {
    version = 15
    parameters = {
      # For reports.
      Work_Mem        = "8MB" # measured
      "app.password"  = env("KEY")
      max_connections = 200
    }
    hba = [
      "host all new 10.2.0.0/16 scram-sha-256",
      # Applications.
      "host all all ${local.network} scram-sha-256",
    ]
  }
  node "a" {
    host = "10.0.0.1"
    tags = merge(zipmap(["rack", "row"], ["r1", "2"]), { rack = "r2", "row" = null })
  }
  failover {
    detect    = "3s"
    automatic = false
  } # slow network

  slot "feed" {
  }
}
`
	source := hclspec.Source{Name: "x.hcl", Text: []byte(before)}
	want := parseSources(t, hclspec.Source{Name: "x.hcl", Text: []byte(after)})
	edited, err := hclspec.Edit([]hclspec.Source{source}, parseSources(t, source), want.Redacted())
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(after, string(edited[0].Text)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestEditRecognizesBlockComments(t *testing.T) {
	const before = `cluster "shop" {
  postgres { /* The
  servers. */
    version = 15 /* until
    next year */
  }
  node "a" { host = "10.0.0.1" }
  /* Unused
  # since May. */
  role "old" {} /* really
  unused */
  /* Stays. */
  role "app" {
    member_of = [
      "pg_monitor", /* for
      reports */
      "pg_read_all_data" /* first */,
    ]
  }
}
`
	const after = `cluster "shop" {
  postgres { /* The
  servers. */
    version = 15 /* until
    next year */
    tls     = "off"
  }
  node "a" { host = "10.0.0.1" }
  /* Stays. */
  role "app" {
    member_of = [
      "pg_read_all_data" /* first */,
    ]
  }
}
`
	source := hclspec.Source{Name: "x.hcl", Text: []byte(before)}
	want := parseSources(t, hclspec.Source{Name: "x.hcl", Text: []byte(after)})
	edited, err := hclspec.Edit([]hclspec.Source{source}, parseSources(t, source), want)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(after, string(edited[0].Text)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestEditMatchesGrantsWithoutLabels(t *testing.T) {
	// source returns a spec with one grant for each letter. An upper-case letter has another privilege.
	source := func(grants string) hclspec.Source {
		var text strings.Builder
		text.WriteString("cluster \"shop\" {\n  postgres { version = 15 }\n  node \"n\" { host = \"10.0.0.1\" }\n")
		text.WriteString("  role \"a\" {}\n  role \"b\" {}\n  role \"c\" {}\n  database \"shop\" {\n")
		for _, letter := range strings.Split(grants, "") {
			role := strings.ToLower(letter)
			privilege := "connect"
			if letter != role {
				privilege = "create"
			}
			fmt.Fprintf(&text, "\n    # For %s.\n    grant {\n      role       = %[1]q\n      on         = \"database\"\n"+
				"      privileges = [%q]\n    }\n", role, privilege)
		}
		text.WriteString("  }\n}\n")
		return hclspec.Source{Name: "x.hcl", Text: []byte(text.String())}
	}
	lists := []string{"", "a", "b", "ab", "ba", "aB", "ac", "bc", "abc", "aBc", "Abc", "cab", "cba", "bca", "CbA", "ABC", "Bc"}
	for _, from := range lists {
		for _, to := range lists {
			want := parseSources(t, source(to))
			edited, err := hclspec.Edit([]hclspec.Source{source(from)}, parseSources(t, source(from)), want)
			if err != nil {
				t.Fatalf("%q to %q: %v", from, to, err)
			}
			text := string(edited[0].Text)
			if parseSources(t, edited...).Digest() != want.Digest() || from == to && text != string(source(from).Text) {
				t.Errorf("%q to %q gives\n%s", from, to, text)
			}
			for _, role := range []string{"a", "b", "c"} {
				stays := strings.Contains(strings.ToLower(from), role) && strings.Contains(strings.ToLower(to), role)
				commented := regexp.MustCompile(`\n    # For ` + role + `\.\n    grant {\n      role += "` + role + `"`)
				if commented.MatchString(text) != stays || strings.Contains(text, "# For "+role) != stays {
					t.Errorf("%q to %q misplaces the comment of %s:\n%s", from, to, role, text)
				}
			}
		}
	}
}

func TestEditAppliesRandomChanges(t *testing.T) {
	for seed := range uint64(200) {
		g := sim.NewGenerator(seed)
		have := g.Spec(1 + int(seed%5))
		sources := []hclspec.Source{{Name: "x.hcl", Text: hclspec.Encode(have)}}
		for range 4 {
			keep := have.Nodes[slices.IndexFunc(have.Nodes, spec.Node.Promotable)].Name
			want := g.Change(have, keep)
			edited, err := hclspec.Edit(sources, have, want)
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			got, _ := hclspec.ReadWithoutValidation(edited[0])
			if got == nil || got.Digest() != want.Digest() {
				t.Fatalf("seed %d: from\n%s\ngot\n%s\nwant\n%s", seed, sources[0].Text, edited[0].Text, hclspec.Encode(want))
			}
			sources, have = edited, got
		}
	}
}

func TestEditDoesNotChangeGeneratedBlocks(t *testing.T) {
	source := hclspec.Source{Name: "x.hcl", Text: []byte(`cluster "shop" {
  postgres { version = 15 }
  node {
    for_each = { a = "10.0.0.1", b = "10.0.0.2" }
    host     = each.value
  }
}
`)}
	have := parseSources(t, source)
	more, err := have.AddNode("c", 3, "10.0.0.3", 5432)
	if err != nil {
		t.Fatal(err)
	}
	edited, err := hclspec.Edit([]hclspec.Source{source}, have, more)
	if err != nil || parseSources(t, edited...).Digest() != more.Digest() {
		t.Errorf("with another node: %s, %v", edited, err)
	}
	fewer, _, err := have.RemoveNode(2)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := hclspec.Edit([]hclspec.Source{source}, have, fewer); !errors.Is(err, hclspec.ErrGenerated) {
		t.Errorf("without a generated node: %v", err)
	}
}
