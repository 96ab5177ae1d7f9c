package localpg

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// changeSlots drops and creates the physical slots that an action names. While the cluster is being released from ram,
// they include the slots that the standbys will use afterwards.
func changeSlots(ctx context.Context, inst *instance.Instance, action nodeplan.Action, rec *state.Record) error {
	for _, name := range action.Drop {
		if err := dropSlot(ctx, inst, name); err != nil {
			return err
		}
	}
	for _, name := range action.Create {
		create := inst.Slots.CreateSlot
		ofReleased := func(n spec.Node) bool { _, slot := pgconf.ReleasedNames(rec.Spec, n.Name); return slot == name }
		if rec.Releasing() && slices.ContainsFunc(rec.Spec.Nodes, ofReleased) {
			create = inst.Slots.CreateUnusedSlot // the standby may not use it for a long time; until then another slot retains its WAL
		}
		if err := create(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

func logicalSlotNames(s pg.Server) (names []string) {
	for _, slot := range s.LogicalSlots {
		names = append(names, slot.Name)
	}
	return names
}

// dropSlot drops a slot that no member uses any more. A node that was removed while its ramd was down may still stream
// through the slot, and reconnects whenever it is disconnected. dropSlot therefore terminates the walsender and
// retries, up to 20 times.
func dropSlot(ctx context.Context, inst *instance.Instance, name string) error {
	for range 20 {
		if err := inst.Slots.DropSlot(ctx, name); !errors.Is(err, instance.ErrSlotActive) {
			return err
		}
		if err := inst.Slots.FreeSlot(ctx, name); err != nil {
			return err
		}
		clock.Sleep(ctx, 10*time.Millisecond) // the walsender takes a moment to exit
	}
	return inst.Slots.DropSlot(ctx, name)
}

// PrimaryWAL holds the primary's WAL positions as reported by the leader, and advances the local slots to them.
// It is safe for concurrent use.
type PrimaryWAL struct {
	log zerolog.Logger
	// inactiveSince is when the slot of each disconnected node was first seen unused. Only advanceSlots uses it.
	inactiveSince map[string]time.Time

	mu sync.Mutex // guards the fields below
	// primarySlots holds the position from which each slot on the primary retains WAL. primaryLSN is the last known end
	// of the primary's WAL, and primaryLSNAt is when this node received it.
	primarySlots    map[string]pg.LSN
	primaryLSN      pg.LSN
	primaryLSNAt    time.Time
	slotsAdvancedAt time.Time
}

// Set stores the position from which each slot on the primary retains WAL, and the end of the primary's WAL. An end of
// zero means unknown.
func (p *PrimaryWAL) Set(slots map[string]pg.LSN, end pg.LSN) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.primarySlots = slots
	if end != 0 {
		p.primaryLSN, p.primaryLSNAt = end, time.Now()
	}
}

// slotPosition returns the position of a slot on the primary, or zero if it is unknown.
func (p *PrimaryWAL) slotPosition(name string) pg.LSN {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.primarySlots[name]
}

// primaryLSNLimit is how long primaryLSN remains valid. The leader sends it every second, except during a failover or
// an election.
const primaryLSNLimit = 10 * time.Second

// ReplayLag returns how much of the primary's WAL a server has yet to replay. known is false if this node has not
// received the primary's position recently; otherwise a disconnected standby would always appear up to date.
func (p *PrimaryWAL) ReplayLag(replayed pg.LSN) (lag pg.Bytes, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return replayed.Behind(p.primaryLSN), p.primaryLSN != 0 && time.Since(p.primaryLSNAt) < primaryLSNLimit
}

// slotAdvanceInterval is how often a node advances its slots.
const slotAdvanceInterval = 10 * time.Second

// advanceSlots applies nodeplan.SlotsToAdvance and releaseRows, at most once per slotAdvanceInterval.
func (p *PrimaryWAL) advanceSlots(ctx context.Context, inst *instance.Instance, a state.Assignment, observed nodeplan.HostState) {
	p.mu.Lock()
	due := observed.Server.State == pg.ServerRunning && time.Since(p.slotsAdvancedAt) > slotAdvanceInterval
	due = due && len(p.primarySlots) > 0
	if due {
		p.slotsAdvancedAt = time.Now()
	}
	primarySlots := p.primarySlots
	p.mu.Unlock()
	if !due {
		return
	}
	p.releaseRows(ctx, inst.Slots.ReleaseRows, observed.Server, time.Now())
	for _, slot := range nodeplan.SlotsToAdvance(a, observed.Server, primarySlots) {
		if err := advanceSlot(ctx, inst, slot.Name, slot.RestartLSN); err != nil {
			p.log.Debug().Err(err).Str("slot", slot.Name).
				Msg("could not advance the replication slot; it keeps more WAL than necessary until the next attempt")
		}
	}
}

func advanceSlot(ctx context.Context, inst *instance.Instance, name string, to pg.LSN) error {
	if err := inst.Slots.AdvanceSlot(ctx, name, to); err != nil {
		return err
	}
	if !strings.HasPrefix(name, pg.SlotPrefix) {
		return nil
	}
	// The slot of a node that streams from another upstream would otherwise keep its xmin, and hold back VACUUM.
	return inst.Slots.ClearFeedback(ctx, name)
}

// feedbackGrace is how long the queries of a disconnected standby hold back VACUUM. Those that outlast it may be canceled
// when the standby reconnects.
const feedbackGrace = time.Minute

// releaseRows calls release for the slots of the nodes that have been disconnected for feedbackGrace, and again after each
// further such period.
func (p *PrimaryWAL) releaseRows(ctx context.Context, release func(context.Context, string) error, s pg.Server, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, control.ProbeTimeout)
	defer cancel()
	inactiveSince := map[string]time.Time{}
	for _, slot := range s.Slots {
		if slot.Active || !strings.HasPrefix(slot.Name, pg.SlotPrefix) {
			continue
		}
		since := cmp.Or(p.inactiveSince[slot.Name], now)
		if now.Sub(since) < feedbackGrace {
			inactiveSince[slot.Name] = since
		} else if err := release(ctx, slot.Name); err != nil { // the condition vacuum_held reports a lasting failure
			p.log.Debug().Err(err).Str("slot", slot.Name).Msg("a disconnected standby still holds back VACUUM")
		}
	}
	p.inactiveSince = inactiveSince
}
