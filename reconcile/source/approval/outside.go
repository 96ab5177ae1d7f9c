package approval

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// attribute identifies a reference in any spec.
type attribute struct {
	// object is named as in plans, such as "notify chat".
	object string
	name   string
}

// Withheld is a spec without the references that the current revision lacks.
type Withheld struct {
	// Spec is what the hosts may check before an approval. It can be invalid, and must not be applied.
	Spec *spec.Cluster

	withheld []attribute
}

// Withhold removes the new references from next. It removes nothing if current is nil, because an administrator has
// chosen the first spec by starting ramd.
//
// standIn is an encrypted password that no role has. It replaces the content of a new password_file, so that the plan
// shows a change of the password.
//
// Everything else stays in Withheld.Spec, including the lines of hba and ident, session parameters and extensions. The
// checks on the hosts do not act on those, but a trial start does.
func Withhold(current, next *spec.Cluster, standIn string) Withheld {
	if current == nil {
		return Withheld{Spec: new(*next)}
	}
	w := Withheld{Spec: editableCopy(next)}
	known := valuesOf(current, next)
	for _, r := range w.Spec.References() {
		at := attribute{r.Object(), r.Attribute}
		if isNew(r, known[at]) {
			w.withheld = append(w.withheld, at)
			w.remove(r, known[at], current, standIn)
		}
	}
	// A new node has no earlier address.
	w.Spec.Nodes = slices.DeleteFunc(w.Spec.Nodes, func(n spec.Node) bool { return n.Host == "" })
	return w
}

// editableCopy returns a copy of a spec that shares none of the parts that Withheld.remove modifies.
func editableCopy(c *spec.Cluster) *spec.Cluster {
	edited := *c
	edited.Postgres.Parameters = maps.Clone(c.Postgres.Parameters)
	edited.Nodes = slices.Clone(c.Nodes)
	for i, n := range c.Nodes {
		edited.Nodes[i].Parameters = maps.Clone(n.Parameters)
	}
	if c.API != nil {
		edited.API = new(*c.API)
	}
	edited.Roles = slices.Clone(c.Roles)
	edited.Repositories = slices.Clone(c.Repositories)
	edited.Notify = slices.Clone(c.Notify)
	return &edited
}

// valuesOf returns the values of the references of current. Those of a role that next renames are under its new name too.
func valuesOf(current, next *spec.Cluster) map[attribute]string {
	isDeclared := map[string]bool{}
	for _, role := range current.Roles {
		isDeclared[role.Name] = true
	}
	newNames := map[string]string{}
	for _, role := range next.Roles {
		if role.RenamedFrom != "" && !isDeclared[role.Name] {
			newNames[role.RenamedFrom] = role.Name
		}
	}
	values := map[attribute]string{}
	for _, r := range current.References() {
		values[attribute{r.Object(), r.Attribute}] = r.Value
		if r.Block == "role" && newNames[r.Label] != "" {
			r.Label = newNames[r.Label]
			values[attribute{r.Object(), r.Attribute}] = r.Value
		}
	}
	return values
}

// isNew reports whether a reference may name something that its current value does not.
func isNew(r spec.Reference, currentValue string) bool {
	if r.Value == currentValue {
		return false
	}
	if r.Block == "endpoint" {
		// Even a removal counts. A site without its own address uses the general one, and a check probes the site's
		// network for that address.
		return true
	}
	return r.Value != ""
}

// remove removes a new reference from w.Spec, in the way that leaves the most to check.
func (w *Withheld) remove(r spec.Reference, currentValue string, current *spec.Cluster, standIn string) {
	c := w.Spec
	switch r.Block {
	case "postgres":
		restore(r, currentValue, c.Postgres.Parameters)
		if r.Attribute == "bin_dir" {
			c.Postgres.Version = current.Postgres.Version // the binaries determine the version
		}
	case "node":
		n, _ := c.Node(r.Label)
		restore(r, currentValue, n.Parameters)
	case "api":
		*r.Field = currentValue
	case "role":
		role := &c.Roles[slices.IndexFunc(c.Roles, func(role spec.Role) bool { return role.Name == r.Label })]
		role.PasswordFile = ""
		role.Password = standIn

	// The attributes of the remaining blocks work only together, so the whole block is replaced or removed.
	case "source":
		c.Source = current.Source
	case "pooler":
		c.Pooler = current.Pooler
	case "endpoint":
		c.Endpoint = current.Endpoint
	case "repository":
		c.Repositories = slices.DeleteFunc(c.Repositories, func(block spec.Repository) bool { return block.Name == r.Label })
	case "notify":
		c.Notify = slices.DeleteFunc(c.Notify, func(block spec.Notify) bool { return block.Name == r.Label })
	}
}

// restore gives an attribute its current value, or deletes a server parameter from the parameters of its block.
func restore(r spec.Reference, currentValue string, parameters map[string]string) {
	if r.Parameter != "" {
		delete(parameters, r.Parameter)
		return
	}
	*r.Field = currentValue
}

// Relevant returns the result of checking w.Spec on a node, without the parts that describe a replaced value.
func (w Withheld) Relevant(node string, check state.HostCheck) state.HostCheck {
	isReplaced := func(f state.HostFinding) bool {
		return slices.ContainsFunc(w.withheld, func(a attribute) bool { return a.object == f.Object })
	}
	check.Findings = slices.DeleteFunc(slices.Clone(check.Findings), isReplaced)
	check.Warnings = slices.DeleteFunc(slices.Clone(check.Warnings), isReplaced)
	if slices.Contains(w.withheld, attribute{"node " + node, "data_dir"}) {
		check.DataDir = ""
		check.Data = pg.DataDirectory{}
		check.FreeSpace = 0
	}
	return check
}
