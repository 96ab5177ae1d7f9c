package provision

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/rejoin"
)

const proofFile = "wal-proof.json"

// storedProof is the content of proofFile. It applies only to the data directory with its SystemID and Generation.
type storedProof struct {
	SystemID   pg.SystemID  `json:"system_id"`
	Generation uint64       `json:"generation"`
	Proof      rejoin.Proof `json:"proof"`
	// StartingSince is the time, in nanoseconds since 1970, at which ramd began to start the server. It is zero afterwards.
	StartingSince int64 `json:"starting_since,omitempty"`
	// Writes is the WAL that a server without a grant has written, or nil if that is unknown.
	Writes *pg.DivergedWAL `json:"writes,omitempty"`
}

func (s storedProof) describes(d pg.DataDirectory) bool {
	return s.SystemID == d.SystemID && s.Generation == d.Generation
}

// Prover keeps the rejoin.Proof of the local data directory (S11). Only the agent's goroutine calls it. It writes its
// file and compares WAL in the background, so that neither a slow disk nor a lost primary delays every observation.
type Prover struct {
	env       local.Environment
	passwords *roles.PasswordKeeper

	current storedProof
	// inst is the instance that current describes, or nil before the first observation.
	inst   *instance.Instance
	loaded bool
	logged pg.WALStanding
	// comparison is nil unless a comparison with the primary has begun whose result has not been used.
	comparison *comparison

	// saved is the latest value that was passed to the writer, at the time savedAt.
	saved   storedProof
	savedAt time.Time
	// unwritten is the value that the next write stores, or nil. writing serializes the writes.
	unwritten atomic.Pointer[storedProof]
	writing   sync.Mutex
}

// comparison is a comparison of a running standby's WAL with the primary's.
type comparison struct {
	of     storedProof
	result atomic.Pointer[pg.WALComparison] // nil while it runs, and after a failure
	ended  atomic.Bool
}

// Observe updates the proof, and sets the Standing and ReceivedUpTo of observed.Data. It returns an error if the data
// directory or a state file cannot be read.
func (p *Prover) Observe(ctx context.Context, inst *instance.Instance, a state.Assignment, observed *nodeplan.HostState) error {
	data := observed.Data
	if data.SystemID == 0 || data.Rewinding || data.Copied {
		return nil // other rules keep such a directory from counting
	}
	start, err := inst.Data.LastStart()
	if err != nil {
		return err
	}
	granted, err := inst.History.Granted(data.Generation)
	if err != nil {
		return err
	}
	if err := p.load(inst); err != nil {
		return err
	}
	marker, marked, err := datadir.ReadMarker(inst.Data.User, inst.Data.Path)
	if err != nil {
		return err
	}
	if p.current.StartingSince != 0 {
		p.recordInterruptedStart(inst, start)
	}
	host := nodeplan.ProofInput(a, *observed)
	host.Start, host.Cloned, host.Granted = start, marker.Cloned, granted
	if observed.Server.State == pg.ServerStopped {
		control, err := inst.Data.Control.Read(ctx)
		if err != nil {
			return err
		}
		host.MinRecoveryEnd = control.MinRecoveryEnd
	}
	var scanErr error
	host.Scan = scanner(ctx, inst, &scanErr)

	next := p.current
	if !next.describes(data) {
		initial := rejoin.Initial(host, marker.TrustedStart, startedByRam(inst))
		next = storedProof{SystemID: data.SystemID, Generation: data.Generation, Proof: initial}
	}
	if a.BeingAdopted() {
		next.Proof = rejoin.Trusted(host) // the cluster's history begins with the servers that it adopts
	}
	if next.Proof.Start != start {
		next.Writes = nil // another server has run since
	}
	next.Proof = p.useComparison(next).Observe(host)
	if scanErr != nil {
		return fmt.Errorf("read the WAL of the data directory: %w", scanErr)
	}
	p.set(inst, next)
	if marked {
		p.storeTrustedStart(inst, marker)
	}
	if observed.Server.IsStandby() {
		p.compareInBackground(inst, a)
	}
	observed.Data = nodeplan.WithProof(a, *observed, next.Proof)
	p.logChange(a, observed.Data.Standing)
	return nil
}

// storeTrustedStart updates the marker of the data directory from the current proof, which changes about once for each start.
// It does not write in the background, because the agent's next action may replace the directory.
func (p *Prover) storeTrustedStart(inst *instance.Instance, marker datadir.Marker) {
	if err := inst.Data.TrustStart(marker, p.current.Proof.TrustedStart()); err != nil {
		p.env.Log.Debug().Err(err).Msg("could not record the last start in the data directory; retrying")
	}
}

// scanner returns rejoin.Host.Scan for an instance. That function adds its errors to *failure.
func scanner(ctx context.Context, inst *instance.Instance, failure *error) func(from, to pg.LSN) pg.WALScan {
	return func(from, to pg.LSN) pg.WALScan {
		scan, err := inst.Data.WAL.Scan(ctx, from, to)
		*failure = errors.Join(*failure, err)
		return scan
	}
}

// Proof returns the proof of the latest observation.
func (p *Prover) Proof() rejoin.Proof { return p.current.Proof }

// UnwatchedRun applies rejoin.Proof.UnwatchedRun to the WAL of a stopped primary, which can take seconds. It returns an
// error if that WAL cannot be read. Any goroutine may call it.
func UnwatchedRun(ctx context.Context, inst *instance.Instance, p rejoin.Proof, d pg.DataDirectory) (pg.UnwatchedRun, error) {
	oldest, err := inst.Data.WAL.Oldest(ctx)
	if err != nil {
		return pg.UnwatchedRun{}, err
	}
	run := p.UnwatchedRun(d, oldest, scanner(ctx, inst, &err))
	return run, err
}

// logChange logs when a standby stops counting because of its WAL, and when it counts again.
func (p *Prover) logChange(a state.Assignment, standing pg.WALStanding) {
	if a.Role() != state.RoleStandby || standing == p.logged {
		return
	}
	p.logged = standing
	switch standing {
	case pg.WALProven:
		p.env.Log.Info().Msg("the local WAL is the cluster's")
	case pg.WALPending:
		p.env.Log.Info().Msg("comparing the WAL that came from another standby with the primary's")
	case pg.WALUnproven:
		if reason := p.current.Proof.Refutation; reason != "" {
			p.env.Log.Warn().Str("reason", reason).Msg("this data cannot be used; the node does not count until it is cloned")
			return
		}
		p.env.Log.Warn().Stringer("proven_up_to", p.current.Proof.End).
			Msg("a server that ram did not control has run on this data; the node does not count until its WAL is proven")
	}
}

// startedByRam reports whether ram has started the latest postmaster.
func startedByRam(inst *instance.Instance) bool {
	hasRamOptions := strings.Contains(inst.Data.LastCommandLine(), pgconf.StartedSetting+"=")
	// pg_ctl restart repeats ram's options, but not their quotes.
	return hasRamOptions && inst.Data.LastStartKeptQuotes()
}

// AnnounceStart must precede each attempt of ramd to start the server, and RecordStart must follow it. An observation
// cannot attribute a server to ram if that server has already exited, as after a power failure.
func (p *Prover) AnnounceStart(inst *instance.Instance) {
	next := p.current
	next.StartingSince = time.Now().UnixNano()
	if err := p.setDurably(inst, next); err != nil {
		// The start matters more. Without the record, a power failure during it only causes a comparison or a clone.
		p.env.Log.Debug().Err(err).Msg("could not record the start of PostgreSQL")
	}
}

// RecordStart attributes the latest postmaster to ram, if it is the one that AnnounceStart has announced.
func (p *Prover) RecordStart(inst *instance.Instance) {
	next := p.current
	next.StartingSince = 0
	start, err := inst.Data.LastStart()
	lostInPowerFailure := start > 0 && inst.Data.LastCommandLine() == "" // PostgreSQL does not flush the file
	isAnnouncedStart := startedByRam(inst) || lostInPowerFailure
	if err == nil && isAnnouncedStart {
		next.Proof = next.Proof.Started(start)
	}
	p.set(inst, next)
}

// recordInterruptedStart replaces RecordStart if the host or ramd has failed during the start. start is the directory's
// LastStart.
func (p *Prover) recordInterruptedStart(inst *instance.Instance, start int64) {
	next := p.current
	if nodeplan.MayBeAnnouncedStart(start, next.StartingSince) {
		p.RecordStart(inst)
		return
	}
	next.StartingSince = 0
	p.set(inst, next)
}

// RecordShutdown extends the proof over the last WAL of a server that ramd has stopped at its own exit. The agent must
// have stopped. A file that cannot be read leaves the proof unchanged.
func (p *Prover) RecordShutdown(ctx context.Context) {
	if p.inst == nil {
		return
	}
	control, err := p.inst.Data.Control.Read(ctx)
	if err != nil {
		return
	}
	start, err := p.inst.Data.LastStart()
	if err != nil {
		return
	}
	next := p.current
	next.Proof = next.Proof.ShutDown(start, control)
	p.set(p.inst, next)
}

// load reads the proof of the previous ramd process, once.
func (p *Prover) load(inst *instance.Instance) error {
	if p.loaded {
		return nil
	}
	var stored storedProof
	_, err := inst.Data.State.Read(proofFile, &stored)
	if errors.Is(err, strictjson.ErrDamaged) {
		p.env.Log.Warn().Str("file", proofFile).Msg("replacing a damaged state file; check the disk")
		stored, err = storedProof{}, nil
	}
	if err != nil {
		return err
	}
	p.current, p.saved, p.loaded = stored, stored, true
	return nil
}

// positionSaveInterval is how long the stored proof may lag behind a position that merely advances. A proof with an
// earlier position is still true, and only requires more WAL to be read.
const positionSaveInterval = 5 * time.Second

// set replaces the proof, and begins to store it if that is due.
func (p *Prover) set(inst *instance.Instance, next storedProof) {
	p.current, p.inst = next, inst
	if next == p.saved && p.unwritten.Load() == nil {
		return
	}
	advanced := p.saved
	advanced.Proof.End = next.Proof.End
	onlyAdvanced := advanced == next && p.saved.Proof.End != 0
	if onlyAdvanced && time.Since(p.savedAt) < positionSaveInterval {
		return
	}
	p.saved, p.savedAt = next, time.Now()
	p.unwritten.Store(&next)
	// If a write is in progress, a later call stores this value.
	if !p.writing.TryLock() {
		p.savedAt = time.Time{}
		return
	}
	go func() {
		defer p.writing.Unlock()
		if err := p.write(inst); err != nil {
			p.env.Log.Debug().Err(err).Msg("could not store the proof of the local WAL; retrying")
		}
	}()
}

// write stores the unwritten value. The caller must hold the lock writing.
func (p *Prover) write(inst *instance.Instance) error {
	value := p.unwritten.Load()
	if value == nil {
		return nil
	}
	inst.Data.FlushLastStart()
	if err := inst.Data.State.Write(proofFile, *value); err != nil {
		return err
	}
	p.unwritten.CompareAndSwap(value, nil)
	return nil
}

// setDurably is like set, but returns only when the value is on disk.
func (p *Prover) setDurably(inst *instance.Instance, next storedProof) error {
	p.set(inst, next)
	p.writing.Lock()
	defer p.writing.Unlock()
	return p.write(inst)
}

// Close stores the latest position, which may include the shutdown checkpoint of the primary. It waits briefly for the
// write, so that no file is created after ramd has stopped. The agent must have stopped.
func (p *Prover) Close() {
	clock.PollFor(context.Background(), time.Second, 10*time.Millisecond, p.isIdle)
	if p.inst == nil {
		return
	}
	p.savedAt = time.Time{}
	p.set(p.inst, p.current)
	clock.PollFor(context.Background(), time.Second, 10*time.Millisecond, p.isIdle)
}

// isIdle reports whether no write is in progress.
func (p *Prover) isIdle() bool {
	if !p.writing.TryLock() {
		return false
	}
	p.writing.Unlock()
	return true
}

// compareRetryDelay is the time after a comparison that has failed, before the next one may begin.
const compareRetryDelay = 2 * time.Second

// compareInBackground begins to compare a running standby with the primary, if its proof needs that.
func (p *Prover) compareInBackground(inst *instance.Instance, a state.Assignment) {
	if p.comparison != nil || !p.current.Proof.NeedsComparison() || a.Duty.Kind != state.DutyFollow {
		return
	}
	options, err := rewindOptions(p.env, p.passwords, a)
	if err != nil {
		return // the secrets arrive with the cluster state
	}
	c := &comparison{of: p.current}
	p.comparison = c
	go func() {
		defer c.ended.Store(true)
		result, err := standby.Compare(p.env.Lifetime, inst.Data, options, c.of.Proof.CompareFrom())
		if err != nil {
			p.env.Log.Debug().Err(err).Msg("could not compare the WAL with the primary's; retrying")
			clock.Sleep(p.env.Lifetime, compareRetryDelay)
			return
		}
		c.result.Store(&result)
	}()
}

// useComparison returns the proof in s, extended by the result of a comparison that has ended.
func (p *Prover) useComparison(s storedProof) rejoin.Proof {
	c := p.comparison
	if c == nil || !c.ended.Load() {
		return s.Proof
	}
	p.comparison = nil
	result := c.result.Load()
	// The result is void if the server has restarted, or the directory was replaced.
	if result == nil || c.of != s {
		return s.Proof
	}
	return s.Proof.Compared(*result)
}
