package pgconf

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Reloadable holds the parts of an assignment that take effect at a reload: parameters by their name, and the lines of
// pg.HBAFile and pg.IdentFile by the name of the file. It omits SyncNamesSetting, which must always be as assigned.
type Reloadable map[string]string

// ReloadableOf returns the parts of an assignment that take effect at a reload.
func ReloadableOf(a state.Assignment) Reloadable {
	parts := Reloadable{pg.HBAFile: joinLines(a.HBA), pg.IdentFile: joinLines(a.Ident)}
	for name, v := range a.Settings {
		if name != SyncNamesSetting && !NeedsRestart(name, a.Server.Version) {
			parts[name] = v
		}
	}
	return parts
}

// authentication lists the parts that are only valid together.
var authentication = []string{pg.HBAFile, pg.IdentFile, "oauth_validator_libraries"}

// RejectedReload describes parts of an assignment that PostgreSQL rejects on a host. Its files keep the last working
// values of those parts, with which the server can also start. All other parts follow the assignment, so that a failover
// does not depend on a correction.
type RejectedReload struct {
	// Serial is that of the assignment that was rejected.
	Serial uint64 `json:"serial"`
	// Names are the keys of the rejected parts, sorted.
	Names []string `json:"names"`
	// Assigned has the rejected values, and Kept the last working ones. If Kept is nil, the assigned values stay in the
	// files.
	Assigned Reloadable `json:"assigned"`
	Kept     Reloadable `json:"kept,omitempty"`
	// Reason names the lines and has PostgreSQL's error messages.
	Reason string `json:"reason"`
}

// With returns the rejection of the parts of a that have errors, and of those that r has already rejected. r may be
// nil. lastLoaded has the parts that the server last accepted, or is nil. It returns r itself if r applies to a and the
// errors concern no further part.
func (r *RejectedReload) With(a state.Assignment, lastLoaded Reloadable, errs []pg.ConfigError, reason string) *RejectedReload {
	next := &RejectedReload{Serial: a.Serial, Assigned: ReloadableOf(a), Kept: lastLoaded, Reason: reason}
	for _, e := range errs {
		if e.File == pg.HBAFile || e.File == pg.IdentFile {
			next.Names = append(next.Names, authentication...)
		} else if _, assigned := next.Assigned[e.Parameter]; assigned {
			next.Names = append(next.Names, e.Parameter)
		}
	}
	if r.AppliesTo(a) {
		if !slices.ContainsFunc(next.Names, func(name string) bool { return !slices.Contains(r.Names, name) }) {
			return r
		}
		next.Names, next.Reason = append(next.Names, r.Names...), r.Reason+"; "+reason
	}
	next.Names = slices.Compact(slices.Sorted(slices.Values(next.Names)))
	return next
}

// AppliesTo reports whether an assignment has the rejected values. r may be nil. A rejection without Names applies only
// to the assignment for which it was made.
func (r *RejectedReload) AppliesTo(a state.Assignment) bool {
	if r == nil || a.Serial == r.Serial {
		return r != nil
	}
	assigned := ReloadableOf(a)
	return len(r.Names) > 0 && !slices.ContainsFunc(r.Names, func(name string) bool { return assigned[name] != r.Assigned[name] })
}

// Report returns the rejection as reported to the leader, or nil if it does not apply to a.
func (r *RejectedReload) Report(a state.Assignment) *state.RejectedSettings {
	if !r.AppliesTo(a) {
		return nil
	}
	replaced := slices.DeleteFunc(slices.Clone(r.Names), func(name string) bool {
		return r.Kept == nil || r.Kept[name] == r.Assigned[name]
	})
	return &state.RejectedSettings{Names: replaced, Reason: r.Reason}
}

// Effective returns a with the last working values in place of the rejected ones. r may be nil.
func (r *RejectedReload) Effective(a state.Assignment) state.Assignment {
	if !r.AppliesTo(a) || r.Kept == nil {
		return a
	}
	a.Settings = maps.Clone(a.Settings)
	for _, name := range r.Names {
		switch value, wasSet := r.Kept[name]; {
		case name == pg.HBAFile:
			a.HBA = splitLines(value)
		case name == pg.IdentFile:
			a.Ident = splitLines(value)
		case wasSet:
			a.Settings[name] = value
		default:
			delete(a.Settings, name)
		}
	}
	return a
}

// splitLines is the inverse of joinLines.
func splitLines(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}

// WithoutErrors returns files without the lines that have errors. As HostValues.Found, the result makes FilesFor omit
// those that were added manually.
func WithoutErrors(files pg.ConfigFiles, errs []pg.ConfigError) pg.ConfigFiles {
	for name, text := range textsOf(&files) {
		var valid strings.Builder
		for i, line := range slices.Collect(strings.Lines(*text)) {
			if !slices.ContainsFunc(errs, func(e pg.ConfigError) bool { return e.File == name && e.Line == i+1 }) {
				valid.WriteString(line)
			}
		}
		*text = valid.String()
	}
	return files
}

// DescribeErrors names the first lines of files that have errors. It omits the text of a line that looks like a secret.
func DescribeErrors(files pg.ConfigFiles, errs []pg.ConfigError) string {
	const limit = 3
	var parts []string
	for _, e := range errs[:min(len(errs), limit)] {
		place := fmt.Sprintf("%s line %d", e.File, e.Line)
		if text := textsOf(&files)[e.File]; text != nil {
			if lines := splitLines(*text); e.Line >= 1 && e.Line <= len(lines) && !spec.LooksSecret(e.Parameter, lines[e.Line-1]) {
				place += " (" + strings.TrimSpace(lines[e.Line-1]) + ")"
			} else if e.Parameter != "" {
				place += " (" + e.Parameter + ")"
			}
		}
		parts = append(parts, place+": "+e.Message)
	}
	return "PostgreSQL rejects " + strings.Join(parts, "; ")
}

// textsOf returns the texts of files by their names.
func textsOf(files *pg.ConfigFiles) map[string]*string {
	return map[string]*string{
		inMain: &files.Main, inManaged: &files.Managed, "postgresql.auto.conf": &files.Auto, inHBA: &files.HBA, inIdent: &files.Ident,
	}
}
