package health

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// The conditions of the Git source.
const (
	SourceFailed      state.ConditionCode = "source_failed"
	SourceUnreachable state.ConditionCode = "source_unreachable"
)

// sourceRules are about the Git source. Its state is zero if the spec has none.
var sourceRules = []rule{
	{
		code:      SourceFailed,
		meaning:   "The head of the Git source is rejected or has failed, or its branch is gone.",
		remedy:    "See [When a commit fails](changes.md#when-a-commit-fails).",
		onCluster: checkHead, beforeSpec: true, reason: state.CodeSpecFileProblem, delay: shortDelay,
	},
	{
		code:    SourceUnreachable,
		meaning: "The Git source cannot be fetched. The cluster keeps its spec.",
		remedy: "`ramctrl source sync` shows the error. Repair the Git server, or the network or the credentials of " +
			"the voters.",
		onCluster: checkFetch, beforeSpec: true, delay: 10 * time.Minute,
	},
}

// checkHead reports why the latest commit of the Git source, its head, cannot be applied. An unreachable source is left
// to checkFetch.
func checkHead(c *cluster) List {
	const remedy = "push a commit that corrects or reverts it, or repair the host; see ramctrl source status"
	s := c.rec.Source
	switch {
	case s.Suspension != nil: // an operator has chosen not to follow the source
	case s.FetchError != nil && !s.FetchError.Unreachable:
		return failure("the Git source cannot be used: "+s.FetchError.Message, "see ramctrl source status")
	case s.Rejection != "":
		return failure("commit "+s.Head.Short()+" is rejected: "+s.Rejection, remedy)
	case s.Failed != nil && s.Failed.Digest == s.HeadDigest && s.Override == nil:
		// The failure matters only while the head has that spec, and no operator has applied another one in its place.
		return failure("commit "+state.ShortID(s.Failed.Commit)+" has failed: "+s.Failed.Reason, remedy)
	}
	return nil
}

func checkFetch(c *cluster) List {
	failed := c.rec.Source.FetchError
	if failed == nil || !failed.Unreachable {
		return nil
	}
	return warning("the Git source cannot be fetched: "+failed.Message,
		"repair the Git server, the network or the credentials, and run ramctrl source sync")
}
