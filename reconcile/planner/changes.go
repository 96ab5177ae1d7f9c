package planner

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// specChanges compares two specs object by object. before is nil for a cluster that has no spec
// yet. obs may be zero; the setting of a library is then assumed to need only a reload.
func specChanges(before, after *spec.Cluster, obs state.Observed) []Change {
	var changes []Change
	oldObjects := specObjects(before)
	newObjects := specObjects(after)
	defaults := defaultObjects(after)
	renumbered := renumberedNodes(before, after)
	oldMarks := marksOf(before)
	newMarks := marksOf(after)
	derived := derivedChanges(before, after)
	for _, name := range objectOrder(before, after, oldObjects, newObjects) {
		was, existed := oldObjects[name]
		is, wanted := newObjects[name]
		sameAsWritten := reflect.DeepEqual(was, is) && maps.Equal(oldMarks[name], newMarks[name])
		if sameAsWritten && len(derived[name]) == 0 {
			continue
		}
		c := Change{Object: name, Action: ActionUpdate}
		c.Attributes = attributeChanges(flatten(was), flatten(is), oldMarks[name], newMarks[name])
		c.Attributes = withDerived(c.Attributes, derived[name])
		switch {
		case !existed:
			c.Action = ActionCreate
			c.Attributes = nonDefault(c.Attributes, defaults(name))
		case !wanted:
			c.Action = ActionDestroy
			c.Attributes = nonDefault(c.Attributes, defaults(name))
		}
		if renumbered[name] {
			c.Attributes = slices.DeleteFunc(c.Attributes, func(a Attribute) bool { return a.Name == idAttribute })
		}
		if len(c.Attributes) == 0 {
			continue
		}
		for i := range c.Attributes {
			a := &c.Attributes[i]
			if a.Action != ActionUpdate || a.Old != a.New { // otherwise only its sensitivity changes
				a.Forces = forces(*a, c.Action, before, after, obs)
			}
			a.mask(oldMarks[name], newMarks[name])
		}
		changes = append(changes, c)
	}
	return changes
}

// idAttribute is the attribute that holds a node's ID.
const idAttribute = "id"

// renumberedNodes returns the objects of the nodes whose ID changed only because earlier nodes in the spec were added
// or removed. The plan does not show that as a change. It returns nil if there is no earlier spec.
func renumberedNodes(before, after *spec.Cluster) map[string]bool {
	if before == nil {
		return nil
	}
	was := positionalIDs(before)
	is := positionalIDs(after)
	renumbered := map[string]bool{}
	last := 0
	for _, n := range spec.NodesByID(after.Nodes) {
		if was[n.Name] == 0 || is[n.Name] == 0 {
			continue
		}
		if was[n.Name] < last {
			return nil // the nodes were reordered, which the plan must show
		}
		last = was[n.Name]
		renumbered[nodeObject+n.Name] = true
	}
	return renumbered
}

// positionalIDs returns the IDs of the nodes whose ID is their position, which is the default.
func positionalIDs(c *spec.Cluster) map[string]int {
	ids := map[string]int{}
	for i, n := range spec.NodesByID(c.Nodes) {
		if n.ID == i+1 {
			ids[n.Name] = n.ID
		}
	}
	return ids
}

// defaultObjects returns a function that returns the default attributes of the named object. A plan omits defaults when
// an object is created or destroyed.
func defaultObjects(c *spec.Cluster) func(name string) attributes {
	plain := spec.NewCluster(c.Name)
	for _, n := range c.Nodes {
		plain.Nodes = append(plain.Nodes, spec.NewNode(n.Name, n.ID))
	}
	plain.SetDefaultSyncStandbys()
	plain.Nodes = nil
	objects := specObjects(plain)
	node := flatten(spec.NewNode("", 0))
	delete(node, idAttribute)
	return func(name string) attributes {
		if strings.HasPrefix(name, nodeObject) {
			return node
		}
		return flatten(objects[name])
	}
}

// nonDefault returns the attributes of a created or destroyed object that
// do not have their default value.
func nonDefault(list []Attribute, defaults attributes) []Attribute {
	return slices.DeleteFunc(list, func(a Attribute) bool {
		v, known := defaults[a.Name]
		return known && v == cmp.Or(a.New, a.Old)
	})
}

// forces returns "restart" or "reload" when PostgreSQL needs that to apply a changed attribute, and otherwise "".
func forces(a Attribute, action Action, before, after *spec.Cluster, obs state.Observed) string {
	if action != ActionUpdate {
		return ""
	}
	name, isParameter := strings.CutPrefix(a.Name, "parameters.")
	_, wasManaged := before.ManagedParameter(name)
	_, isManaged := after.ManagedParameter(name)
	switch {
	case a.Name == "ports.postgres":
		return "restart"
	case strings.HasPrefix(a.Name, "hba"), strings.HasPrefix(a.Name, "ident["):
		return "reload"
	case !isParameter, wasManaged && isManaged:
		// ramd sets a managed parameter itself, so the spec's value does not reach the server.
		return ""
	case !pgconf.NeedsRestart(name, after.Postgres.Version) && !isLibraryStartSetting(obs, name):
		return "reload"
	case keepsValue(strings.ToLower(name), before, after):
		return "reload"
	case pgconf.ChangesOnlyPgraft(name, a.Old, a.New):
		// The library pgraft is never loaded, so adding or removing only that library needs no restart.
		return "reload"
	}
	return "restart"
}

// keepsValue reports whether a setting keeps its value on every server, although its attribute has changed. The
// attribute can repeat a default, for example, or have another spelling.
func keepsValue(name string, before, after *spec.Cluster) bool {
	major := after.Postgres.Version
	for _, n := range after.Nodes {
		was, existed := before.Node(n.Name)
		if !existed || !n.HasData() {
			continue
		}
		from, to := pgconf.SettingsFor(before, was), pgconf.SettingsFor(after, n)
		if _, wasSet := from[name]; !wasSet && isDefault(name, to[name], major) {
			continue
		}
		if slices.Contains(pgconf.ChangedSettings(from, to, major), name) {
			return false
		}
	}
	return true
}

// isDefault is like pgconf.IsStartDefault, but includes the HotStandbyMinimums.
func isDefault(name, value string, major int) bool {
	if !slices.Contains(pgconf.HotStandbyMinimums, name) {
		return pgconf.IsStartDefault(name, value, major)
	}
	n, isValid := pgconf.ParseMinimum(name, value, major)
	return isValid && n == pg.DefaultStandbyMinimum(major).Of(name)
}

// isLibraryStartSetting reports whether a library on one of the servers defines a setting that needs a restart. One
// that no server has loaded is not recognized, but loading it needs a restart anyway.
func isLibraryStartSetting(obs state.Observed, name string) bool {
	for _, view := range obs.Nodes {
		if slices.Contains(view.Report.Server.LibraryStartSettings, strings.ToLower(name)) {
			return true
		}
	}
	return false
}

// attributes maps the path of each attribute of an object, such as "ports.api", to its value.
type attributes map[string]string

// nodeObject is the prefix of a node's object name.
const nodeObject = "node "

// specObjects returns the objects of a spec, keyed by their names in a plan.
func specObjects(c *spec.Cluster) map[string]any {
	if c == nil {
		return nil
	}
	objects := map[string]any{
		"cluster":     topLevelAttributes(c),
		"postgres":    c.Postgres,
		"replication": c.Replication,
		"failover":    c.Failover,
	}
	for _, n := range c.Nodes {
		objects[nodeObject+n.Name] = n
	}
	for _, s := range c.Slots {
		slot := struct {
			spec.Slot
			Kind string `json:"kind"` // a physical slot has no other attribute
		}{s, "physical"}
		if s.Logical() {
			slot.Kind = "logical"
		}
		objects["slot "+s.Name] = slot
	}
	for _, r := range c.Repositories {
		objects["repository "+r.Name] = r
	}
	if c.Source != nil {
		objects["source"] = *c.Source
	}
	if c.API != nil {
		objects["api"] = *c.API
	}
	if c.Pooler != nil {
		objects["pooler"] = *c.Pooler
	}
	if c.Endpoint != nil {
		objects["endpoint"] = *c.Endpoint
	}
	if c.Archive != nil {
		objects["archive"] = *c.Archive
	}
	for _, b := range c.Backups {
		objects["backup "+b.Name] = b
	}
	for _, n := range c.Notify {
		objects["notify "+n.Name] = n
	}
	for _, w := range c.MaintenanceWindows {
		objects["maintenance_window "+w.Name] = w
	}
	if c.Drift != nil {
		objects["drift"] = *c.Drift
	}
	if c.Bootstrap != nil {
		objects["bootstrap"] = *c.Bootstrap
	}
	return objects
}

// topLevelAttributes returns the attributes of a spec that are in no block, by name. It omits release_to, which a plan
// shows as an operation, and the marks of sensitive values.
func topLevelAttributes(c *spec.Cluster) map[string]any {
	values := map[string]any{}
	for field, value := range reflect.ValueOf(*c).Fields() {
		element := field.Type
		if element.Kind() == reflect.Pointer || element.Kind() == reflect.Slice {
			element = element.Elem()
		}
		isBlock := element.Kind() == reflect.Struct
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if !isBlock && name != "release_to" && name != "sensitive" {
			values[name] = value.Interface()
		}
	}
	return values
}

// objectOrder returns object names in plan order: cluster-wide objects, then nodes by ID with removed nodes last, then
// the rest by name.
func objectOrder(before, after *spec.Cluster, oldObjects, newObjects map[string]any) []string {
	order := []string{"cluster", "postgres", "replication", "failover"}
	for _, n := range spec.NodesByID(after.Nodes) {
		order = append(order, nodeObject+n.Name)
	}
	if before != nil {
		for _, n := range spec.NodesByID(before.Nodes) {
			order = append(order, nodeObject+n.Name)
		}
	}
	rest := slices.AppendSeq(slices.Collect(maps.Keys(oldObjects)), maps.Keys(newObjects))
	slices.Sort(rest)
	order = append(order, rest...)
	seen := make(map[string]bool, len(order))
	return slices.DeleteFunc(order, func(name string) bool {
		was := seen[name]
		seen[name] = true
		return was
	})
}

// marks holds the sensitive values of one object, keyed by lower-case attribute name.
type marks map[string]string

func (m marks) has(attribute string) bool {
	_, marked := m[strings.ToLower(attribute)]
	return marked
}

// marksOf returns the marks of a spec, keyed by object name. c may be nil.
func marksOf(c *spec.Cluster) map[string]marks {
	if c == nil || len(c.Sensitive) == 0 {
		return nil
	}
	all := map[string]marks{}
	for _, v := range c.Values() {
		if !v.Marked {
			continue
		}
		object, attribute, _ := strings.Cut(v.Path, ".")
		if object+" " == nodeObject {
			var node string
			node, attribute, _ = strings.Cut(attribute, ".")
			object = nodeObject + node
		}
		if all[object] == nil {
			all[object] = marks{}
		}
		all[object][attribute] = v.Text
	}
	return all
}

// mask replaces the sensitive values of an attribute. Both values of a parameter are masked if either is sensitive. The
// old and the new line at a list index are masked independently, because lines can move: a reviewer must see a rule
// that is inserted before a sensitive rule.
func (a *Attribute) mask(before, after marks) {
	name := strings.TrimPrefix(a.Name, "parameters.")
	isLine := strings.HasSuffix(a.Name, "]") && a.Old != a.New
	// The index of a removed line may belong to another line afterwards, and that of an added line before.
	wasMarked := a.Action != ActionCreate && before.has(a.Name)
	isMarked := a.Action != ActionDestroy && after.has(a.Name)
	movedAndMarked := isLine && slices.Contains(slices.Collect(maps.Values(after)), a.Old)
	hideOld := wasMarked || spec.IsPlaceholder(a.Old) || spec.LooksSecret(name, a.Old) || movedAndMarked
	hideNew := isMarked || spec.IsPlaceholder(a.New) || spec.LooksSecret(name, a.New)
	a.Sensitive = hideOld || hideNew
	hideBoth := a.Sensitive && !isLine
	if hideOld || hideBoth {
		a.Old = spec.Masked(a.Old)
	}
	if hideNew || hideBoth {
		a.New = spec.Masked(a.New)
	}
}

// attributeChanges returns the attributes whose value or mark differs. The values are not masked yet.
func attributeChanges(before, after attributes, oldMarks, newMarks marks) []Attribute {
	names := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	slices.SortFunc(names, compareAttributes)
	var list []Attribute
	compared := map[string]bool{} // the lists
	for _, name := range slices.Compact(names) {
		if of := listOf(name); of != "" {
			if !compared[of] {
				list = append(list, listChanges(of, before.elements(of, oldMarks), after.elements(of, newMarks))...)
			}
			compared[of] = true
			continue
		}
		a := Attribute{Action: ActionUpdate, Name: name, Old: before[name], New: after[name]}
		_, existed := before[name]
		_, wanted := after[name]
		unchanged := a.Old == a.New && oldMarks.has(name) == newMarks.has(name)
		switch {
		case existed && wanted && unchanged:
			continue
		case !existed:
			a.Action = ActionCreate
		case !wanted:
			a.Action = ActionDestroy
		}
		list = append(list, a)
	}
	return list
}

// compareAttributes sorts attributes by name, and the elements of a list by index: hba[2] comes before hba[10].
func compareAttributes(a, b string) int {
	listA, elementA, _ := strings.Cut(a, "[")
	listB, elementB, _ := strings.Cut(b, "[")
	if listA != listB {
		return strings.Compare(a, b)
	}
	return cmp.Or(cmp.Compare(strings.Index(elementA, "]"), strings.Index(elementB, "]")), strings.Compare(a, b))
}

// flatten returns the values in the JSON form of v, each with its path as the name, such as
// "ports.api" or "hba[0]". The result is nil when v is nil.
func flatten(v any) attributes {
	if v == nil {
		return nil
	}
	b, err := json.Marshal(v)
	if err != nil {
		panic("reconcile: a spec always encodes: " + err.Error())
	}
	decoder := json.NewDecoder(bytes.NewReader(b))
	decoder.UseNumber()
	var tree any
	if err := decoder.Decode(&tree); err != nil {
		panic("reconcile: a spec always decodes: " + err.Error())
	}
	out := attributes{}
	flattenInto(out, "", tree)
	// The name of the object already shows it.
	delete(out, "name")
	return out
}

func flattenInto(out attributes, path string, v any) {
	switch v := v.(type) {
	case map[string]any:
		for key, child := range v {
			name := key
			if path != "" {
				name = path + "." + key
			}
			flattenInto(out, name, child)
		}
	case []any:
		for i, child := range v {
			flattenInto(out, fmt.Sprintf("%s[%d]", path, i), child)
		}
	case nil:
	default:
		out[path] = fmt.Sprint(v)
	}
}
