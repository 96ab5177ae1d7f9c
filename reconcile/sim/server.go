package sim

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// server is a postmaster and its child processes, or the orphans of a dead postmaster.
type server struct {
	postmaster   bool   // the postmaster is alive
	release      int    // the minor release that it runs
	hung         bool   // it accepts connections but responds to no query; backends may continue
	suspended    bool   // it has no sessions and accepts none, but its standbys keep streaming; see guard.suspends
	follows      uint64 // the term of the primary whose settings the standby was started with; zero for none
	startedAt    time.Duration
	mayLag       bool // it was out of contact when the primary's settings may have been raised; see noteLost
	running      bool
	recovery     bool
	walComplete  bool          // a standby has read all WAL that it has
	replayed     int           // the number of records that a standby has replayed
	paused       bool          // replay is paused
	stuckSince   time.Duration // when the startup process began to hang; zero if it works
	overflowed   pg.Timeline   // World.overflowed when it started
	promotedAt   time.Duration
	nextTimeline pg.Timeline   // for the promotion
	stoppedAt    time.Duration // when its last process exits; zero unless it is stopping
	shuttingDown bool
	crashes      int // the number of backend crashes
	crashedAt    time.Duration
	// outlivesLease is set if it still accepted writes when a failover relied on the end of its lease, because its guard
	// had failed. Nothing can protect the writes that it acknowledges without a standby.
	outlivesLease bool
	// hasApplications is set while applications have sessions. These outlast a reload and a promotion.
	hasApplications bool
	// checksumFailures counts the reads of a damaged page since the latest crash.
	checksumFailures int64

	settings       map[string]string
	hba            string
	pendingRestart []string
	minimums       []int // the values of pgconf.HotStandbyMinimums
	upstream       upstream

	// syncDefined is the checkpointer's flag that makes commits wait for standbys. reloadPending is set until the
	// checkpointer has reloaded its configuration.
	syncDefined, reloadPending bool
	senders                    []*sender
	waiting                    []int // positions of commits that clients wait for
	receiver                   *receiver
}

// upstream is a standby's configured upstream.
type upstream struct {
	host, port, slot string
	tls              bool
	previous         bool // it connects with previousRole
}

// writable reports whether the server accepts writes.
func (s *server) writable() bool {
	if s == nil || !s.running || s.recovery {
		return false
	}
	stopping := s.shuttingDown || (s.stoppedAt != 0 && s.postmaster)
	return !stopping
}

// configured returns the settings in the configuration files, with defaults.
func configured(f pg.ConfigFiles) map[string]string {
	values := map[string]string{
		"max_connections": "100", "max_locks_per_transaction": "64", "max_prepared_transactions": "0",
		"max_wal_senders": "10", "max_worker_processes": "8", pgconf.SyncNamesSetting: "", pgconf.PortSetting: "5432",
	}
	for _, text := range []string{f.Managed, f.Auto} {
		entries, _ := pg.ParseConf(text) // lines that parse still apply
		maps.Copy(values, pg.EffectiveConf(entries))
	}
	return values
}

// startServer starts PostgreSQL on the host's data directory. The port and the serial of the
// assignment are on the command line.
func (h *host) startServer(a state.Assignment) {
	d := &h.disk
	h.recordStart(!h.unmanaged)
	s := &server{postmaster: true, release: h.w.release, recovery: d.files.Standby, settings: configured(d.files)}
	if a.Upstream() != nil {
		s.follows = a.Term
	}
	s.startedAt = h.w.now + h.w.delay(2, 9)
	if h.slowStart {
		s.startedAt += h.w.delay(50, 1500)
	}
	s.settings[pgconf.PortSetting] = strconv.Itoa(a.Server.Port)
	s.settings[pgconf.StartedSetting] = strconv.FormatUint(a.Serial, 10)
	s.apply(d.files)
	s.syncDefined = s.settings[pgconf.SyncNamesSetting] != ""
	d.backupLabel = false
	if d.damaged != 0 {
		d.beyondDamage = len(d.wal)
		d.cutAtDamage()
	}
	h.server, s.overflowed = s, h.w.overflowed
	s.replayed = h.dueUpTo(d.flushed)
	if h.replayHangsAgain && s.recovery {
		s.stuckSince, s.replayed = s.startedAt, max(d.flushed-1, 0)
	}
	switch {
	case s.recovery:
		d.controlState = "in archive recovery"
	case d.controlState != "shut down":
		d.controlState = "in crash recovery"
	}
}

// reload rereads the configuration files. Settings that require a restart keep their values.
func (s *server) reload(f pg.ConfigFiles) {
	next := configured(f)
	for _, name := range []string{pgconf.PortSetting, pgconf.StartedSetting} { // the command line takes precedence
		next[name] = s.settings[name]
	}
	s.pendingRestart = nil
	changed := maps.Clone(next)
	maps.Copy(changed, s.settings)
	for name := range changed {
		v, exists := next[name]
		if s.settings[name] == v {
			continue
		}
		// PostgreSQL compares values, so a line that states the built-in default changes nothing.
		isDefault := name == "shared_buffers" && s.settings[name] == "" && v == "128MB"
		if known, ok := pg.LookupSetting(name, major); ok && known.Context.NeedsRestart() && !isDefault {
			s.pendingRestart = append(s.pendingRestart, name)
			continue
		}
		s.settings[name] = v
		if !exists {
			delete(s.settings, name)
		}
	}
	slices.Sort(s.pendingRestart)
	s.apply(f)
}

// apply makes the server's settings effective. The checkpointer and the walsenders pick them up later.
func (s *server) apply(f pg.ConfigFiles) {
	s.hba = f.HBA
	s.hasApplications = s.hasApplications || s.admitsApplications()
	s.minimums = s.minimums[:0]
	for _, name := range pgconf.HotStandbyMinimums {
		s.minimums = append(s.minimums, int(parseNumber(s.settings[name])))
	}
	info, _ := pg.ParseConninfo(s.settings["primary_conninfo"])
	s.upstream = upstream{
		host: info["host"], port: info["port"], slot: s.settings["primary_slot_name"],
		tls: info["sslmode"] == "verify-full", previous: info["user"] == previousRole,
	}
	s.reloadPending = true
	for _, x := range s.senders {
		x.reloadPending = true
	}
}

func parseNumber(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64) // absent means zero
	return n
}

func (s *server) syncNames() pg.SyncNames {
	set, err := pg.ParseSyncNames(s.settings[pgconf.SyncNamesSetting])
	if err != nil {
		panic("sim: " + err.Error())
	}
	return set
}

// listens reports whether the server accepts connections.
func (s *server) listens() bool {
	return s.running && s.postmaster && !s.hung && !s.suspended && s.stoppedAt == 0
}

// accepts reports whether the replication role can connect to the server from an address, with or without TLS.
func (s *server) accepts(addr string, tls bool) bool {
	rule := " replication " + state.ReplicationRole + " " + addr + "/32 "
	if !s.listens() || (tls && s.settings["ssl"] != "on") {
		return false
	}
	return strings.Contains(s.hba, "host"+rule) || (tls && strings.Contains(s.hba, "hostssl"+rule))
}

// runServer advances the processes of a server.
func (w *World) runServer(h *host) {
	w.runStorage(h)
	w.runWALStore(h)
	h.runService()
	s := h.server
	if s == nil {
		return
	}
	switch {
	case !s.postmaster:
		w.runOrphans(h)
		return
	case s.stoppedAt != 0 && w.now >= s.stoppedAt:
		h.terminateServer()
		return
	case s.shuttingDown:
		w.shutDown(h)
		if h.server == nil {
			return
		}
	case !s.running && w.now >= s.startedAt:
		s.running = true
		if !s.recovery {
			h.disk.controlState = "in production"
			w.appendKind(h, shutdownCheckpoint)
		}
	case s.promotedAt != 0 && w.now >= s.promotedAt && s.stuckSince == 0:
		w.promote(h)
	}
	if !s.running || s.hung && w.chance(50) {
		return
	}
	if s.recovery {
		if !s.walComplete && s.stuckSince == 0 {
			s.walComplete = w.soon(30)
		}
		w.runStandby(h)
		h.replay()
	}
	if !w.sequential { // see round
		w.runClient(h)
	}
	w.runConsumer(h)
	w.runCheckpointer(h)
	for _, x := range slices.Clone(s.senders) {
		w.runWALSender(h, x)
	}
}

// runOrphans lets backends whose postmaster was killed finish their current command.
func (w *World) runOrphans(h *host) {
	w.runClient(h)
	for _, x := range slices.Clone(h.server.senders) {
		w.runWALSender(h, x)
	}
	if h.guard == nil && w.chance(3) {
		h.terminateServer()
	}
}

// append writes and flushes one WAL record, and returns its position.
func (w *World) append(h *host) int { return w.appendKind(h, h.disk.nextKind(w.now)) }

func (w *World) appendKind(h *host, kind recordKind) int {
	w.writes++
	h.disk.wal = append(h.disk.wal, walRecord{h.disk.timeline(), w.writes, w.now, kind, h.name})
	h.disk.flushed = len(h.disk.wal)
	return h.disk.flushed
}

// writeProbeInterval is the time between two records of a primary without clients.
const writeProbeInterval = 2 * time.Second

// runClient randomly commits a write. The commit waits for standbys if syncDefined is set.
func (w *World) runClient(h *host) {
	s := h.server
	if !w.core.reaches(h) {
		// Only ramd's write probes add WAL.
		if s.writable() && !s.suspended && w.now%writeProbeInterval == 0 {
			w.append(h)
		}
		return
	}
	if !s.writable() || s.suspended || !s.hasApplications || !w.soon(40) {
		return
	}
	at := w.append(h)
	if s.syncDefined {
		s.waiting = append(s.waiting, at)
		return
	}
	w.acknowledge(h, at)
}

// runCheckpointer reloads the checkpointer's configuration, unless it is waiting for a slow disk.
func (w *World) runCheckpointer(h *host) {
	s := h.server
	if !s.reloadPending || !w.soon(15) {
		return
	}
	if h.slow && !w.chance(10) {
		return
	}
	s.reloadPending = false
	s.syncDefined = s.settings[pgconf.SyncNamesSetting] != ""
	if !s.syncDefined {
		w.acknowledgeUpTo(h, len(h.disk.wal))
	}
}

// promote ends recovery and starts the timeline in the assignment, because ramd reserves all lower numbers. Otherwise
// PostgreSQL would choose the next number that is unused locally.
func (w *World) promote(h *host) {
	s, d := h.server, &h.disk
	s.promotedAt = 0
	s.recovery = false
	s.receiver = nil
	if d.damaged > s.replayed {
		d.cutAtDamage() // PostgreSQL treats an invalid record as the end of WAL
	}
	d.flushed = len(d.wal)
	d.damaged = 0
	d.beyondDamage = 0
	w.checkPromotion(h)
	next := max(d.timeline()+1, s.nextTimeline)
	if w.mutation.AnyTimeline {
		next = d.timeline() + 1
	}
	d.history = append(slices.Clip(d.history), timelineStart{next, len(d.wal)})
	d.files.Standby, d.controlState = false, "in production"
	w.appendKind(h, endOfRecovery)
	w.logf("%s: promoted, timeline %d from %s", h.name, d.timeline(), lsn(d.history[len(d.history)-1].at))
}

// shutDown performs a clean shutdown: the server writes a shutdown checkpoint, and exits once its standbys have
// received it.
func (w *World) shutDown(h *host) {
	s, d := h.server, &h.disk
	if d.controlState != "shut down" {
		d.controlState = "shut down"
		d.checkpoint = lsn(len(d.wal))
		w.appendKind(h, shutdownCheckpoint)
		s.waiting = nil // the clients get a warning, or no response
	}
	for _, x := range s.senders {
		if x.gone || x.flush >= d.flushed {
			continue
		}
		// The server usually waits for a standby that lacks WAL, and sometimes exits without it.
		waits := !w.chance(2) || w.alwaysCatchesUp
		if waits || (h.upgrades() && w.replicates(h, x)) {
			return
		}
	}
	h.terminateServer()
}

// probeServer returns the result of probing the server.
func (h *host) probeServer() pg.Server {
	s, d := h.server, &h.disk
	early := h.w.mutation.ReportStoppedEarly
	switch {
	case s == nil, early && (!s.postmaster || s.stoppedAt != 0):
		return pg.Server{State: pg.ServerStopped}
	case !s.postmaster, s.stoppedAt != 0, s.shuttingDown:
		return pg.Server{State: pg.ServerStopping, Guarded: h.guard != nil, KillingOrphans: !s.postmaster}
	case s.hung, s.suspended:
		return pg.Server{State: pg.ServerUnresponsive, Guarded: h.guard != nil}
	case !s.running:
		return pg.Server{
			State: pg.ServerStarting, Guarded: h.guard != nil,
			Crashes: s.crashes, CrashRecoveryFor: s.crashRecoveryFor(h.w.now),
		}
	case h.awaitsSnapshot():
		return h.probeWithoutSession()
	}
	out := pg.Server{
		State: pg.ServerRunning, Guarded: h.guard != nil, Recovery: s.recovery, Timeline: d.timeline(), LSN: lsn(d.flushed),
		AllWALRead: s.recovery && s.walComplete, OldestWAL: lsn(d.oldest), Slots: d.reportedSlots(),
		PendingRestart: slices.Clone(s.pendingRestart), Crashes: s.crashes, LogicalSlots: d.reportedLogicalSlots(),
		Size: max(h.w.DatabaseSize, 1<<20),
	}
	out.Binaries = h.binaries()
	if s.recovery {
		h.probeReplay(&out)
		for i, slot := range out.Slots {
			out.Slots[i].Active = slices.ContainsFunc(s.senders, func(x *sender) bool { return x.slot == d.slots[slot.Name] })
		}
	}
	if len(d.history) > 1 && !s.recovery {
		out.SwitchPoint = lsn(d.history[len(d.history)-1].at)
	}
	watched := pgconf.WatchedSettings()
	out.Settings = make(map[string]string, len(watched))
	for _, name := range watched {
		if v, ok := s.settings[name]; ok {
			out.Settings[name] = v
		}
	}
	for _, x := range s.senders {
		out.Senders = append(out.Senders, pg.WALSender{
			Application: x.application, State: "streaming",
			SentLSN: lsn(x.sent), FlushLSN: lsn(x.flush), ReplayLSN: lsn(x.flush),
		})
	}
	if r := s.receiver; r != nil {
		out.Receiver = &pg.WALReceiver{
			Status: "streaming", Host: r.from.addr, Port: int(parseNumber(s.upstream.port)),
			Slot: s.upstream.slot, Timeline: d.timeline(),
		}
	}
	return out
}
