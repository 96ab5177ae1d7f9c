package pgconf

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// RejectedSettings are assigned settings with which PostgreSQL does not start on a host, for example because a library
// is not installed there. Until other values are assigned, or a new restart is requested, the host keeps the values
// with which PostgreSQL last started. The server thus keeps running, and can restart after a crash.
type RejectedSettings struct {
	// Assigned has all assigned settings that take effect at server start. PostgreSQL fails to start with this
	// combination.
	Assigned map[string]string `json:"assigned"`
	// Kept has the values of those settings with which PostgreSQL last started. A missing setting has PostgreSQL's
	// default. Kept is nil if the values are unknown; the assigned ones then stay in the files.
	Kept map[string]string `json:"kept,omitempty"`
	// Restart is the assignment's Restart.
	Restart uint64 `json:"restart,omitempty"`
	// Reason is PostgreSQL's error message.
	Reason string `json:"reason"`
}

// RejectSettings returns the rejection of an assignment's settings. lastStarted has the settings
// with which the server last started, as StartSettings returns them for ofLibraries, or is nil.
func RejectSettings(a state.Assignment, lastStarted map[string]string, ofLibraries []string, reason string) *RejectedSettings {
	return &RejectedSettings{Assigned: StartSettings(a, ofLibraries), Kept: lastStarted, Restart: a.Restart, Reason: reason}
}

// StartSettings returns the settings of an assignment that take effect when the server starts. ofLibraries names
// those among them that libraries define, as pg.Server.LibraryStartSettings does.
func StartSettings(a state.Assignment, ofLibraries []string) map[string]string {
	settings := map[string]string{}
	for name, v := range a.Settings {
		if NeedsRestart(name, a.Server.Version) || slices.Contains(ofLibraries, name) {
			settings[name] = v
		}
	}
	return settings
}

// isAddress reports whether a setting is a part of the server's address. The address is always the
// assigned one, because the other nodes connect to it.
func isAddress(name string) bool { return name == PortSetting || name == ListenSetting }

// AppliesTo reports whether the settings of an assignment are the rejected ones. A later restart request is a request
// to retry them. r may be nil.
func (r *RejectedSettings) AppliesTo(a state.Assignment) bool {
	if r == nil || a.Restart > r.Restart {
		return false
	}
	// These include every setting of a library that can have caused the failure.
	names := slices.AppendSeq(slices.Collect(maps.Keys(r.Assigned)), maps.Keys(r.Kept))
	return maps.Equal(r.Assigned, StartSettings(a, names))
}

// Names returns the sorted names of the settings whose kept value differs from the assigned one.
func (r *RejectedSettings) Names(major int) []string {
	if r.Kept == nil {
		return nil
	}
	return slices.DeleteFunc(ChangedSettings(r.Kept, r.Assigned, major), isAddress)
}

// Report returns the rejection as reported to the leader, or nil if it does not apply to a.
func (r *RejectedSettings) Report(a state.Assignment) *state.RejectedSettings {
	if !r.AppliesTo(a) {
		return nil
	}
	return &state.RejectedSettings{Names: r.Names(a.Server.Version), Reason: r.Reason}
}

// replaceIn replaces the rejected values in the settings of an assignment.
func (r *RejectedSettings) replaceIn(settings map[string]string) {
	if r.Kept == nil {
		return
	}
	for name := range r.Assigned {
		if !isAddress(name) {
			delete(settings, name)
		}
	}
	for name, v := range r.Kept {
		if !isAddress(name) {
			settings[name] = v
		}
	}
}
