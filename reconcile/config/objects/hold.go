package objects

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// exclusiveUse describes a statement that fails while its database is in use.
//
// PostgreSQL neither renames nor drops a database that is in use, and retrying does harm. ALTER DATABASE RENAME blocks
// all logins to the database while it waits 5 seconds for the sessions to end. Either statement would then succeed as
// soon as the clients happen to be disconnected, as in a switchover. Such a statement is therefore held until an
// operator requests it again.
type exclusiveUse struct {
	// database is the observed name, and action is "rename" or "drop".
	database, action string
	// users describes the present users, such as "3 sessions". It is empty if there are none.
	users string
}

// addExclusive adds a statement that needs an unused database.
func (d *differ) addExclusive(s Statement, use exclusiveUse) {
	s.exclusive = &use
	d.add(s)
}

// inUseWarnings returns a warning for each statement that would be held if it were requested now.
func (p Plan) inUseWarnings() (warnings []string) {
	for _, s := range p.Statements {
		if use := s.exclusive; use != nil && use.users != "" {
			warnings = append(warnings, fmt.Sprintf("database %s has %s; unless it is unused when the plan is applied, "+
				"its %s is held until the next ramctrl apply%s", use.database, use.users, use.action, p.alsoHeld(s)))
		}
	}
	return warnings
}

// alsoHeld returns the end of the warning about a statement that would be held, if other renames would wait for it.
func (p Plan) alsoHeld(held Statement) string {
	isOtherRename := func(s Statement) bool { return s.renames && s.Path != held.Path }
	if held.renames && slices.ContainsFunc(p.Statements, isOtherRename) {
		return ", and so are the other renames"
	}
	return ""
}

// Hold returns the plan without the renames and drops of databases that must not be attempted now. It lists them in
// Plan.Held. waiting is state.Record.WaitingObjects. requested is set for the first comparison after this server, while
// it was the primary, has received a new revision or an apply.
//
// A held rename holds all other renames, of roles and schemas too. A client needs all of its old names or all of its
// new ones, and a revert can withdraw only renames that have not happened.
func (p Plan) Hold(waiting []string, requested bool) Plan {
	statements := p.Statements
	p.Statements = nil
	heldDrops := map[string]bool{}
	holdsRename := false
	for _, s := range statements {
		if slices.ContainsFunc(s.Needs, func(path string) bool { return heldDrops[path] }) {
			// A role cannot be dropped before the database that depends on it.
			continue
		}
		use := s.exclusive
		if use == nil {
			p.Statements = append(p.Statements, s)
			continue
		}
		// A server that has just become the primary has no sessions yet, so their absence proves nothing. A drop does
		// not depend on sessions, because it terminates them.
		unrequestedRename := s.renames && !requested
		var text string
		switch {
		case use.users != "":
			text = fmt.Sprintf("the %s of database %s is held, because it has %s; end them and run ramctrl apply",
				use.action, use.database, use.users)
		case unrequestedRename, slices.Contains(waiting, s.Path):
			text = fmt.Sprintf("the %s of database %s is held, because its clients may return; if they have stopped, "+
				"run ramctrl apply", use.action, use.database)
		default:
			p.Statements = append(p.Statements, s)
			continue
		}
		heldDrops[s.Path] = !s.renames
		holdsRename = holdsRename || s.renames
		p.Held = append(slices.Clip(p.Held), state.ObjectConflict{Path: s.Path, Text: text + ", or revert the change"})
	}
	if holdsRename {
		return p.withoutRenames()
	}
	return p
}

// withoutRenames returns the plan without its renames, and without the statements that would refer to the new names.
func (p Plan) withoutRenames() Plan {
	statements := p.Statements
	p.Statements = nil
	// Only schemas are renamed within a database.
	renamesSchema := slices.ContainsFunc(statements, func(s Statement) bool { return s.renames && s.Database != "" })
	for _, s := range statements {
		needsNewName := s.setsSearchPath && renamesSchema
		if s.renames || needsNewName {
			p.withheld = append(slices.Clip(p.withheld), s)
			continue
		}
		p.Statements = append(p.Statements, s)
	}
	return p
}

// Waiting returns the paths of the objects that are held, or that still have their previous name.
func (p Plan) Waiting() (paths []string) {
	for _, held := range p.Held {
		paths = append(paths, held.Path)
	}
	for _, s := range slices.Concat(p.Statements, p.withheld) {
		if s.renames {
			paths = append(paths, s.Path)
		}
	}
	return paths
}
