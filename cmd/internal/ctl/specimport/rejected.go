package specimport

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/spec"
)

// systemIDPath is the spec path of the system identifier, which Patroni's files do not contain.
const systemIDPath = "bootstrap.existing.system_identifier"

// removeRejected removes the settings that validation rejects, such as fsync = off, and records the reasons. It
// validates again after each removal, which can renumber the paths of other problems. It returns an error if only
// required parts are rejected. Two problems remain for the operator to fix: an unknown system identifier, and those of
// needsSecret.
func (d *draftBuilder) removeRejected() error {
	for {
		problems := slices.DeleteFunc(d.Spec.Validate(), func(p spec.Problem) bool {
			if p.Severity != spec.SeverityError {
				return true
			}
			systemIDUnknown := p.Path == systemIDPath && d.primary.systemID == ""
			return systemIDUnknown || d.needsSecret(p)
		})
		if len(problems) == 0 {
			return nil
		}
		if !slices.ContainsFunc(problems, d.remove) {
			p := problems[0]
			return fmt.Errorf("these servers cannot be described by a spec: %s: %w", p.Summary, errors.New(p.Detail))
		}
	}
}

// needsSecret reports whether a problem arises because archive_command or archive_library was left out, as it is if it
// contains a secret. The operator must fix such a problem manually: removing archive_mode would make the spec valid,
// but would stop archiving.
func (d *draftBuilder) needsSecret(p spec.Problem) bool {
	return strings.HasSuffix(p.Path, ".parameters.archive_mode") &&
		slices.ContainsFunc(d.LeftOut, func(l LeftOut) bool { return l.What == "archive_command" || l.What == "archive_library" })
}

// remove removes the part of the spec that causes a problem. It returns false if that part is required.
func (d *draftBuilder) remove(p spec.Problem) bool {
	reason := p.Summary
	if name, ok := strings.CutPrefix(p.Path, "postgres.parameters."); ok {
		return d.removeParameter("postgres", d.Spec.Postgres.Parameters, name, reason)
	}
	for i := range d.Spec.Nodes {
		at := "node." + d.Spec.Nodes[i].Name
		if name, ok := strings.CutPrefix(p.Path, at+".parameters."); ok {
			return d.removeParameter(at, d.Spec.Nodes[i].Parameters, name, reason)
		}
	}
	for i, s := range d.Spec.Slots {
		if at := "slot." + s.Name; p.Path == at || strings.HasPrefix(p.Path, at+".") {
			d.Spec.Slots = slices.Delete(d.Spec.Slots, i, i+1)
			d.leaveOut("", "slot "+s.Name, "", reason)
			return true
		}
	}
	if i, err := strconv.Atoi(strings.Trim(strings.TrimPrefix(p.Path, "postgres.hba"), "[]")); err == nil &&
		i < len(d.Spec.Postgres.HBA) {
		d.removeHBA(i, reason)
		return true
	}
	return false
}

func (d *draftBuilder) removeParameter(block string, parameters map[string]string, name, reason string) bool {
	value, had := parameters[name]
	delete(parameters, name)
	at := block + ".parameters." + name
	source, _, _ := strings.Cut(d.comments.After[at], ";")
	delete(d.comments.After, at)
	d.leaveOut(block+".parameters", name+" = "+value, source, reason)
	return had
}

// removeHBA removes a rule, and renumbers the comments of the following rules.
func (d *draftBuilder) removeHBA(i int, reason string) {
	at := func(i int) string { return fmt.Sprintf("postgres.hba[%d]", i) }
	lines := d.Spec.Postgres.HBA
	d.leaveOut("postgres.hba", lines[i], d.comments.After[at(i)], reason)
	for ; i < len(lines)-1; i++ {
		lines[i], d.comments.After[at(i)] = lines[i+1], d.comments.After[at(i+1)]
	}
	d.Spec.Postgres.HBA = lines[:len(lines)-1]
	delete(d.comments.After, at(len(lines)-1))
}
