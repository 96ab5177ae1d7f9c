package devcluster

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/ctl/devcluster/localcopy"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/specfile"
)

// positionOf returns the position in the spec, as "file:line:column", of the cause of a blocker. It returns "" if that
// is unknown. Most blockers quote an error of PostgreSQL, so their text is searched for the parts of the spec.
func positionOf(loaded specfile.Loaded, b planner.Blocker) string {
	if at := loaded.Positions[b.Object]; at != "" {
		return at
	}
	// The longest match is the most specific one.
	var longest, position string
	consider := func(text, at string) {
		if at != "" && len(text) > len(longest) && containsWord(b.Reason, text) {
			longest = text
			position = at
		}
	}
	for _, o := range loaded.Spec.Objects() {
		at := loaded.Positions[o.Title]
		consider(o.Title, at)
		consider(o.Path, at)
		if e, isExtension := o.Declaration.(spec.Extension); isExtension && e.Library() != "" {
			consider(`"`+e.Library()+`"`, at)
		}
	}
	for _, slot := range loaded.Spec.Slots {
		consider("slot "+slot.Name, loaded.Positions["slot "+slot.Name])
	}
	consider("locale "+loaded.Spec.Postgres.Locale, loaded.Positions["postgres.locale"])
	for _, scope := range localcopy.Scopes(loaded.Spec) {
		for _, name := range slices.Sorted(maps.Keys(scope.Parameters)) {
			at := parameterPosition(loaded, scope, name)
			value := scope.Parameters[name]
			consider(`"`+name+`"`, at)
			// Several blocks may set the parameter, and the value distinguishes them.
			consider(`"`+name+`": "`+value+`"`, at)
			for _, item := range pg.SplitList(value) {
				consider(`"`+item+`"`, at)
			}
		}
	}
	return position
}

// parameterPosition returns the position of a server's parameter, or of the block that has a parameter for sessions.
func parameterPosition(loaded specfile.Loaded, scope localcopy.Scope, name string) string {
	return cmp.Or(loaded.Positions[scope.Path+strings.ToLower(name)], loaded.Positions[scope.Object])
}

// containsWord reports whether text contains word other than as a part of a longer name. It ignores case.
func containsWord(text, word string) bool {
	isMatch, _ := regexp.MatchString(`(?i)(^|\W)`+regexp.QuoteMeta(word)+`($|\W)`, text)
	return isMatch
}

// positioned prefixes a message with a position, which may be empty.
func positioned(position, message string) string {
	if position == "" {
		return message
	}
	return position + ": " + message
}
