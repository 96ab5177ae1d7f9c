package planner

import (
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// RevisionChanges returns the differences between the specs of two revisions, with sensitive values masked, and the
// differences between their inputs. Files are listed without their digests. Neither result is nil. Inputs are compared
// only if both revisions recorded them. A rollback or a change through the API records no inputs.
func RevisionChanges(from, to state.Revision) (changes, inputs []Change) {
	changes = allChanges(from.Spec, to.Spec)
	inputs = []Change{}
	recorded := func(r state.Revision) bool { return r.Origin != nil || len(r.Inputs.Variables)+len(r.Inputs.Files) > 0 }
	if !recorded(from) || !recorded(to) {
		return changes, inputs
	}
	if variables := attributeChanges(from.Inputs.Variables, to.Inputs.Variables, nil, nil); len(variables) > 0 {
		inputs = append(inputs, Change{Action: ActionUpdate, Object: "variables", Attributes: variables})
	}
	if files := attributeChanges(from.Inputs.Files, to.Inputs.Files, nil, nil); len(files) > 0 {
		for i := range files {
			files[i].Old = ""
			files[i].New = ""
		}
		inputs = append(inputs, Change{Action: ActionUpdate, Object: "files", Attributes: files})
	}
	return changes, inputs
}

// allChanges returns the changes that a plan lists for two specs, and that of release_to, which a plan omits. The result
// describes the specs and not the effects of applying one, so Change.Destroys is empty. The result is never nil.
func allChanges(before, after *spec.Cluster) []Change {
	changes := append([]Change{}, specChanges(before, after, state.Observed{})...)
	if before == nil {
		before = &spec.Cluster{}
	}
	if before.ReleaseTo != after.ReleaseTo {
		release := Attribute{Action: ActionUpdate, Name: "release_to", Old: before.ReleaseTo, New: after.ReleaseTo}
		changes = append(changes, Change{Action: ActionUpdate, Object: "cluster", Attributes: []Attribute{release}})
	}
	// The revision appears only in Change.Destroys, which is cleared.
	objects, _ := objectChanges(&state.Record{Spec: before}, after, 0)
	for _, c := range objects {
		if c.Destroys != "" {
			c.Action = ActionUpdate
			c.Destroys = ""
			c.Attributes = []Attribute{{Action: ActionUpdate, Name: "ensure", Old: spec.Present, New: spec.Absent}}
		}
		changes = append(changes, c)
	}
	return changes
}
