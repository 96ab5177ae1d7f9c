package nodeplan

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/rejoin"
)

// ProofInput returns the part of a rejoin.Host that follows from an assignment and an observation. The caller adds
// Start, Granted and Scan.
func ProofInput(a state.Assignment, host HostState) rejoin.Host {
	return rejoin.Host{
		Data: host.Data, Server: host.Server, Shutdown: a.Duty.Replay.CatchUpTo,
		Indirect: a.Cascaded() || isRedirected(host.Files),
		Direct:   streamsFromPrimary(a, host.Server),
	}
}

// streamsFromPrimary reports whether a standby is assigned to follow the primary, and streams from the primary's
// address.
func streamsFromPrimary(a state.Assignment, s pg.Server) bool {
	followsPrimary := a.Duty.Kind == state.DutyFollow && !a.Cascaded()
	if !followsPrimary || !s.Receiver.Streaming() {
		return false
	}
	return s.Receiver.Host == a.Upstream().Host && s.Receiver.Port == a.Upstream().Port
}

// isRedirected reports whether an operator has configured a source of WAL. ramd sets these parameters only in its own
// file, ram.conf. While ramd is stopped, it cannot revert an operator's change.
func isRedirected(f pg.ConfigFiles) bool {
	for _, text := range []string{f.Main, f.Auto} {
		entries, _ := pg.ParseConf(text) // the lines that parse may have been loaded
		values := pg.EffectiveConf(entries)
		if values["primary_conninfo"] != "" || values["restore_command"] != "" {
			return true
		}
	}
	return false
}

// WithProof returns the data directory of a host with the Standing and ReceivedUpTo that a node reports for its proof.
func WithProof(a state.Assignment, host HostState, p rejoin.Proof) pg.DataDirectory {
	d := host.Data
	// promotion.Verify or an operator has chosen this data to be the cluster's history.
	if a.Role() == state.RolePrimary || a.KeepsOwnHistory() {
		return d
	}
	d.Standing = p.StandingWith(host.Server)
	d.ReceivedUpTo = p.ReceivedUpTo
	return d
}

// maxStartDelay is the time within which a postmaster that ramd has announced normally writes postmaster.opts.
const maxStartDelay = 30 * time.Second

// MayBeAnnouncedStart reports whether a postmaster can be the one that ramd had announced when ramd or its host failed.
// start is as in rejoin.Host, and announced is the time of the announcement, in nanoseconds since 1970.
//
// An operator may have started a later postmaster, with a copy of ram's options. If that postmaster is in fact ram's,
// the only consequence is that its WAL is checked.
func MayBeAnnouncedStart(start, announced int64) bool {
	return time.Duration(start-announced) <= maxStartDelay
}
