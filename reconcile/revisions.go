package reconcile

import (
	"github.com/ramhq/ram/reconcile/state"
)

// RevisionChanges returns the differences between the specs of two revisions, with sensitive values masked, and between
// their inputs. Files are listed without their digests. Neither result is nil. Inputs are compared only if both revisions
// have recorded some: a rollback or a change over the API has none.
func RevisionChanges(from, to state.Revision) (changes, inputs []Change) {
	changes, inputs = append([]Change{}, specChanges(from.Spec, to.Spec)...), []Change{}
	recorded := func(r state.Revision) bool { return r.Origin != nil || len(r.Inputs.Variables)+len(r.Inputs.Files) > 0 }
	if !recorded(from) || !recorded(to) {
		return changes, inputs
	}
	if variables := attributeChanges(from.Inputs.Variables, to.Inputs.Variables, nil, nil); len(variables) > 0 {
		inputs = append(inputs, Change{Action: ActionUpdate, Object: "variables", Attributes: variables})
	}
	if files := attributeChanges(from.Inputs.Files, to.Inputs.Files, nil, nil); len(files) > 0 {
		for i := range files {
			files[i].Old, files[i].New = "", ""
		}
		inputs = append(inputs, Change{Action: ActionUpdate, Object: "files", Attributes: files})
	}
	return changes, inputs
}
