package sim

import (
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// formatRise holds the evidence by which checkFormat judges a rise of the cluster's format.
type formatRise struct {
	// reported is when a leader last received a report from the newer ramd, by incarnation.
	reported map[string]time.Duration
	// decided is when a leader decided on each command.
	decided map[*state.RaiseFormat]time.Duration
}

// AllowRamdUpgrades gives the cluster and its hosts the format before state.RecordFormat, and makes Run also upgrade
// ramd on a host, return it to the older version, and wipe its directory so that it joins again. It must be called
// before Accept. It implies SkipEncoding, because this version of ram may be unable to decode entries of that format.
func (w *World) AllowRamdUpgrades() {
	w.SkipEncoding()
	w.Record.Format--
	for _, h := range w.hosts {
		h.olderRamd = true
	}
	w.rise = &formatRise{reported: map[string]time.Duration{}, decided: map[*state.RaiseFormat]time.Duration{}}
	w.enabledFaults = append(w.enabledFaults,
		faultKind{"ramd is upgraded", 12, (*World).upgradeRamd},
		faultKind{"ramd is downgraded", 2, (*World).downgradeRamd},
		faultKind{RamdWiped, 1, (*World).wipeRamd},
	)
}

// format returns the newest format that the host's ramd supports.
func (h *host) format() int {
	if h.olderRamd {
		return state.RecordFormat - 1
	}
	return state.RecordFormat
}

func (w *World) upgradeRamd(h *host)   { w.installRamd(h, false) }
func (w *World) downgradeRamd(h *host) { w.installRamd(h, true) }

// installRamd replaces the ramd of a host, and restarts it if the host is running.
func (w *World) installRamd(h *host, older bool) {
	if h.olderRamd == older {
		return
	}
	w.shutDownRamd(h)
	h.ramd, h.olderRamd = nil, older
	w.logf("OPERATOR installs a ramd with format %d on %s", h.format(), h.name)
	w.startRamd(h)
}

// delayRaise keeps a rise of the format for proposeDelayedRaise, so that nodes may join between the decision and the
// proposal.
func (w *World) delayRaise(h *host, raise *state.RaiseFormat) {
	if raise.Format > h.format() {
		return // the older ramd of this leader does not have that format
	}
	if l := h.ramd.leadership; l.raise == nil {
		l.raise = raise
		w.rise.decided[raise] = w.now
	}
}

// proposeDelayedRaise proposes the command of delayRaise after a random delay.
func (w *World) proposeDelayedRaise(h *host) {
	l := h.ramd.leadership
	if l == nil || l.raise == nil || !w.soon(10) {
		return
	}
	raise := l.raise
	l.raise = nil
	w.decide(h, state.Command{RaiseFormat: raise}, "raises the cluster version")
}

// noteFormat records that a leader has received a report.
func (w *World) noteFormat(r state.Report) {
	if w.rise != nil && r.RecordFormat == state.RecordFormat {
		w.rise.reported[r.Incarnation] = w.now
	}
}

// checkFormat checks that the format never falls, that a node joins only with a ramd that supports the format, and that
// the format rises only if the ramd of every member supports it. The exception is a member whose newer ramd had just
// reported when the leader decided, because no leader can detect that it was replaced since.
func (w *World) checkFormat(before, after *state.Record, cmd state.Command) {
	if add := cmd.AddMember; add != nil && add.Format < after.Format {
		w.violation("format: %s joins with format %d, but the cluster has %d", add.Member.Name, add.Format, after.Format)
	}
	if !before.Formed() || after.Format == before.Format {
		return
	}
	if after.Format < before.Format || cmd.RaiseFormat == nil {
		w.violation("format: it changes from %d to %d: %s", before.Format, after.Format, encode(cmd))
		return
	}
	if before.Pause != nil {
		w.violation("format: it rises to %d while the cluster is paused", after.Format)
	}
	recent := w.rise.decided[cmd.RaiseFormat] - w.unreachableAfter*102/100 // the margin covers the rate of the clock
	for _, name := range slices.Sorted(maps.Keys(after.Members)) {
		at, reported := w.rise.reported[after.Members[name].Incarnation]
		if h := w.byName[name]; h.format() < after.Format && (!reported || at < recent) {
			w.violation("format: it rises to %d, but the ramd of %s supports %d", after.Format, name, h.format())
		}
	}
}
