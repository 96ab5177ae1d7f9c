package cluster

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
)

// OrdersBlocks declares the database orders and its roles. It is a format with two arguments: the password file of the
// role app, and additional lines for the database block.
const OrdersBlocks = `
  role "app" {
    login         = true
    password_file = %q
    member_of     = ["readers"]
    parameters    = { work_mem = "8MB" }
  }
  role "readers" {}
  database "orders" {
    owner = "app"
    schema "sales" { owner = "app" }
    grant {
      role       = "readers"
      on         = "tables"
      schema     = "sales"
      privileges = ["select"]
    }
    %s
  }
`

// PlantedMarker is a part of every sensitive value. It does not look like a secret, so it is hidden only because its
// variable is declared sensitive.
const PlantedMarker = "zq7planted"

// Encrypted returns the output of ramctrl secrets encrypt, in the environment env, for the password that consists of
// PlantedMarker and suffix.
func Encrypted(t testing.TB, env []string, suffix string, flags ...string) string {
	t.Helper()
	programs, err := Programs()
	if err != nil {
		t.Fatal(err)
	}
	encrypt := exec.Command(filepath.Join(programs, "ramctrl"), append([]string{"encrypt"}, flags...)...)
	encrypt.Env, encrypt.Stdin = env, strings.NewReader(PlantedMarker+suffix+"\n")
	value, err := encrypt.Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(value))
}

// CheckImportedObjects adds the output of ramctrl spec import --objects to s, which must declare no objects. It checks
// that the output contains blocks and that the plan has no SQL, and applies the result.
func (c *Cluster) CheckImportedObjects(s Spec, blocks ...string) {
	role, err := c.Credentials()
	if err != nil {
		c.t.Fatal(err)
	}
	imported := c.CtlOK("import", "--objects",
		fmt.Sprintf("host=%s dbname=postgres user=%s password=%s", c.Host(c.Primary()), role.User, role.Password))
	CheckContains(c.t, imported, blocks...)
	s.Cluster += imported
	plan := c.Plan(s.String())
	if len(plan.Blocked) > 0 || slices.ContainsFunc(plan.Steps, func(s planner.Step) bool { return len(s.SQL) > 0 }) {
		c.t.Errorf("the imported blocks differ from the server: %+v\n%s", plan, imported)
	}
	c.Apply(s.String())
	c.CheckHealthy()
}
