// Package slotcopy keeps a standby's copies of the primary's logical slots.
//
// It reads the files of a missing slot from the primary, and holds them in memory until the standby has replayed up to
// the slot's position. The leader then restarts the standby, which loads them. Afterwards the package fetches the older
// WAL that the copy needs, and advances the copy behind the original.
package slotcopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	poll = 250 * time.Millisecond
	// interval is the least time between two rounds for the same slots and server. A consumer without a position of its
	// own receives about this many seconds of changes again after a failover.
	interval = 5 * time.Second
	// idleFactor limits the share of its time that a standby spends on the copies. Each advance reads the WAL since the
	// beginning of the oldest transaction.
	idleFactor = 4
	// sourceTimeout limits each request to the primary.
	sourceTimeout = time.Minute
)

// Keeper keeps the copies of the local server. It is safe for concurrent use.
type Keeper struct {
	env      local.Environment
	opened   func() *instance.Instance
	latest   *local.Latest
	secrets  func() (state.Secrets, bool)
	position func(slot string) pg.LSN

	mu       sync.Mutex // guards the fields below
	staged   staged
	problem  string
	restarts nodeplan.CopyRestarts
	// assignedAt is when each protected slot was first seen in an assignment. It is replaced, never modified.
	assignedAt map[string]time.Time
}

// staged holds the copies that one run of a standby could load. Their positions are in WAL that it has replayed.
type staged struct {
	history nodeplan.CopyHistory
	server  pg.Server
	copies  map[pg.SlotDefinition]*standby.SlotCopy
}

// Config is the argument of New. All fields are required.
type Config struct {
	// Opened returns the local server, or nil if it has not been opened yet.
	Opened func() *instance.Instance
	Latest *local.Latest
	// Secrets returns the passwords for the primary, and false until this node has them.
	Secrets func() (state.Secrets, bool)
	// Position returns the confirmed position of a slot on the primary, or zero.
	Position func(slot string) pg.LSN
}

// New returns a Keeper that does nothing until Run is called.
func New(env local.Environment, c Config) *Keeper {
	return &Keeper{env: env, opened: c.Opened, latest: c.Latest, secrets: c.Secrets, position: c.Position}
}

// AddToReport sets state.Report.SlotCopies.
func (k *Keeper) AddToReport(r *state.Report) { r.SlotCopies = k.Report(r.Server) }

// Report returns the state of the copies for a report about the given server.
func (k *Keeper) Report(server pg.Server) (r state.SlotCopies) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for slot := range k.staged.copies {
		if server.PID == k.staged.server.PID {
			r.Loadable = append(r.Loadable, slot.Name)
		}
	}
	slices.Sort(r.Loadable)
	r.Problem = k.problem
	return r
}

// Install writes the staged copies into the data directory of a server that is about to start. A failure does not prevent
// the start; the slot is copied again.
func (k *Keeper) Install(inst *instance.Instance, a state.Assignment) {
	k.mu.Lock()
	s := k.staged
	k.staged = staged{}
	now := time.Now()
	for slot := range s.copies {
		// The restarts are recorded in order to limit further ones for the same purpose.
		k.restarts = append(k.restarts, nodeplan.CopyRestart{History: s.history, Slot: slot, At: now})
	}
	k.mu.Unlock()
	// A blocker is a reason why the server would not start with the copies.
	if len(s.copies) == 0 || nodeplan.CopyBlocker(a, s.server) != "" {
		return
	}
	for slot, c := range s.copies {
		// The assignment or the data directory may have changed since the copy was staged.
		if !nodeplan.InstallsCopy(a, k.latest.Observation().Data, slot, s.history) {
			continue
		}
		err := c.Install(inst.Data)
		k.env.Log.Err(err).Str("slot", slot.Name).Stringer("lsn", c.State.ConfirmedLSN()).Msg("installing the copy of a logical slot")
	}
}

// task identifies the conditions of a round. The zero task means that there is no work.
type task struct {
	serial uint64
	pid    int
}

func (k *Keeper) task() (task, state.Assignment, pg.Server) {
	a, host := k.latest.Assignment(), k.latest.Observation()
	if !nodeplan.CopiesSlots(a, host) || k.opened() == nil {
		return task{}, a, host.Server
	}
	return task{a.Serial, host.Server.PID}, a, host.Server
}

// Run keeps the copies until ctx is done. It always returns nil.
func (k *Keeper) Run(ctx context.Context) error {
	var last task
	var serial uint64
	var due time.Time
	for failures := 0; k.env.AwaitChange(ctx, k.latest); {
		t, a, server := k.task()
		if t != last {
			last = t
			due = time.Time{}
			failures = 0
			k.setProblem(nil)
		}
		if a.Serial != serial {
			serial = a.Serial
			k.trackSlots(a, time.Now())
		}
		if t == (task{}) || time.Now().Before(due) {
			continue
		}
		began := time.Now()
		err := k.round(ctx, t, a, server)
		due = time.Now().Add(max(interval, min(idleFactor*time.Since(began), time.Minute)))
		if err != nil {
			failures++
		} else {
			failures = 0
		}
		if failures == 1 { // the primary may just have been promoted, or have dropped the slot
			k.env.Log.Debug().Err(err).Msg("could not update the copies of the logical slots; retrying")
			due = time.Now().Add(time.Second)
			continue
		}
		k.setProblem(err)
	}
	return nil
}

// trackSlots records which slots a new assignment has added and removed.
func (k *Keeper) trackSlots(a state.Assignment, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.restarts = k.restarts.Recent(a, now)
	assignedAt := make(map[string]time.Time, len(a.ProtectedSlots))
	for _, slot := range a.ProtectedSlots {
		assignedAt[slot.Name] = cmp.Or(k.assignedAt[slot.Name], now)
	}
	k.assignedAt = assignedAt
	// The copy of a dropped slot must not be loaded for a later slot with that name, whose consumer would receive changes
	// from before its creation.
	for slot := range k.staged.copies {
		if !a.Protects(slot.Name) {
			delete(k.staged.copies, slot)
		}
	}
}

func (k *Keeper) setProblem(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.problem = ""
	if err != nil {
		k.problem = err.Error()
	}
}

// round stages the missing copies and updates the others. It ends when the task does, because an advance must not
// occupy a slot after a promotion.
func (k *Keeper) round(ctx context.Context, t task, a state.Assignment, server pg.Server) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for clock.Sleep(ctx, poll/5) {
			if now, _, _ := k.task(); now != t {
				return
			}
		}
	}()
	r := round{Keeper: k, inst: k.opened(), a: a, standby: server}
	defer r.close()
	err = r.stage(ctx)
	for _, want := range a.ProtectedSlots {
		if slot, valid := server.ValidSlot(want); valid {
			if failure := r.update(ctx, slot); failure != nil && err == nil {
				err = fmt.Errorf("update the copy of logical slot %s: %w", slot.Name, failure)
			}
		}
	}
	return err
}

// round holds the state of one call of Keeper.round.
type round struct {
	*Keeper
	inst    *instance.Instance
	a       state.Assignment
	standby pg.Server
	source  *standby.SlotSource // nil until it is needed
}

// request calls f with the session on the primary.
func (r *round) request(ctx context.Context, f func(context.Context, *standby.SlotSource) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	if r.source == nil {
		secrets, ok := r.secrets()
		if !ok {
			return roles.ErrNoSecrets
		}
		r.source, err = standby.OpenSlotSource(ctx, r.inst.Data, r.env.PrimaryConninfo(r.a), secrets.Superuser, r.a.SystemID, r.standby.Timeline)
		if err != nil {
			return err
		}
	}
	return f(ctx, r.source)
}

func (r *round) close() {
	if r.source != nil {
		r.source.Close()
	}
}

// stage replaces the staged copies with those of the slots that the standby lacks.
func (r *round) stage(ctx context.Context) (err error) {
	r.mu.Lock()
	earlier, assignedAt := r.restarts, r.assignedAt
	r.mu.Unlock()
	next := staged{nodeplan.CopyHistoryOf(r.a, r.latest.Observation().Data), r.standby, map[pg.SlotDefinition]*standby.SlotCopy{}}
	for _, slot := range nodeplan.SlotsToCopy(r.a, r.standby) {
		// Each copy costs a restart. After restarts for slots that were soon dropped, a slot that the spec does not
		// declare must first reach a minimum age.
		mayBeShortLived := time.Since(assignedAt[slot.Name]) < earlier.MinSlotAge(next.history, time.Now())
		if mayBeShortLived && !r.a.Declares(slot.Name) {
			continue
		}
		failure := r.request(ctx, func(ctx context.Context, source *standby.SlotSource) error {
			if blocker := cmp.Or(nodeplan.CopyBlocker(r.a, r.standby), earlier.Blocker(next.history, slot, time.Now())); blocker != "" {
				return errors.New(blocker)
			}
			c, err := source.Copy(ctx, slot.Name)
			if err != nil {
				return err
			}
			next.copies[slot] = c
			return nil
		})
		if failure != nil && err == nil {
			err = fmt.Errorf("copy logical slot %s: %w", slot.Name, failure)
		}
	}
	// A failover could abandon WAL that the standby has not replayed yet, and the copy would then refer to other records.
	for c := range maps.Values(next.copies) {
		clock.Poll(ctx, poll, func() bool { return r.latest.Observation().Server.ReplayLSN >= c.State.ConfirmedLSN() })
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	r.staged = next
	return err
}

// update fetches the WAL that a copy needs, and advances the copy.
func (r *round) update(ctx context.Context, slot pg.Slot) error {
	missing, size, err := standby.MissingWAL(ctx, r.inst.Data, slot.RestartLSN, r.standby)
	if err != nil {
		return err
	}
	for _, segment := range missing {
		err := r.request(ctx, func(ctx context.Context, source *standby.SlotSource) error {
			return source.FetchWAL(ctx, segment, size)
		})
		if errors.Is(err, fs.ErrNotExist) { // the original has advanced, so a new copy needs less
			return errors.Join(err, r.inst.Slots.DropSlot(ctx, slot.Name))
		}
		if err != nil {
			return err
		}
	}
	if len(missing) > 0 {
		// pg.Server.OldestWAL is read again after a reload.
		if err := r.inst.Process.Reload(); err != nil {
			return err
		}
	}
	if to := min(r.position(slot.Name), r.standby.ReplayLSN); to > slot.ConfirmedLSN {
		return r.inst.Slots.AdvanceLogicalSlot(ctx, slot, to)
	}
	return nil
}
