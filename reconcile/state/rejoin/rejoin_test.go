package rejoin_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/rejoin"
)

// scanOf returns rejoin.Host.Scan for WAL with one letter per record: r is an ordinary record, c an online checkpoint,
// S a shutdown checkpoint, P the record of a promotion, and - a record that was removed. The first letter is at position
// 1, and each record has a length of 1.
func scanOf(wal string) func(from, to pg.LSN) pg.WALScan {
	return func(from, to pg.LSN) pg.WALScan {
		scan := pg.WALScan{End: from}
		for at := from; int(at) <= len(wal) && wal[at-1] != '-' && (to == 0 || at < to); at++ {
			scan.Last, scan.End, scan.Previous, scan.AfterFirst = at, at+1, from-1, from+1
			if strings.ContainsRune("cS", rune(wal[at-1])) {
				scan.Checkpoints = append(scan.Checkpoints, at)
			}
			if strings.ContainsRune("SP", rune(wal[at-1])) {
				scan.Boundaries = append(scan.Boundaries, at)
			}
		}
		return scan
	}
}

// Starts of a postmaster.
const (
	ramStart = iota + 1
	otherStart
)

// Values of rejoin.Host.Start without postmaster.opts, before and after a server has changed the control file.
const (
	noOptions         = -10
	noOptionsAfterRun = -11
)

// stopped returns a host whose control file has the given state, and the last checkpoint of its WAL.
func stopped(wal, controlState string, start int64) rejoin.Host {
	return rejoin.Host{
		Data: pg.DataDirectory{
			State: pg.DirCluster, ControlState: controlState, Timeline: 1, Checkpoint: pg.LSN(strings.LastIndexAny(wal, "cS") + 1),
		},
		Server: pg.Server{State: pg.ServerStopped}, Start: start, Scan: scanOf(wal),
	}
}

// standby returns a host with a standby that ram has started, and that has replayed all of its WAL.
func standby(wal string) rejoin.Host {
	h := stopped(wal, "in archive recovery", ramStart)
	end := pg.LSN(len(wal) + 1)
	h.Server = pg.Server{State: pg.ServerRunning, Guarded: true, Recovery: true, LSN: end, ReplayLSN: end}
	return h
}

func with(h rejoin.Host, change func(*rejoin.Host)) rejoin.Host {
	change(&h)
	return h
}

func rewound(h *rejoin.Host) { h.Data.RewoundForTerm, h.Data.BackupLabel = 2, true }

func TestObserve(t *testing.T) {
	received := rejoin.Proof{Start: ramStart, End: 3}
	relayed := rejoin.Proof{Custody: rejoin.Relayed, Start: ramStart, End: 3}
	pending := rejoin.Proof{Custody: rejoin.Relayed, Start: ramStart, End: 4, Boundary: 4}
	written := rejoin.Proof{Custody: rejoin.Written, Start: ramStart, Checkpoint: pg.Position{Timeline: 1, LSN: 1}}
	granted := func(h *rejoin.Host) { h.Granted = true }
	for name, test := range map[string]struct {
		before   rejoin.Proof
		host     rejoin.Host
		want     rejoin.Proof
		standing pg.WALStanding
	}{
		"WAL from the primary extends the proof, also across its restart": {
			received, standby("crrSrr"), rejoin.Proof{Start: ramStart, End: 7}, pg.WALProven,
		},
		"a power failure changes nothing, even if the proven WAL is gone": {
			received, stopped("----Src", "in archive recovery", ramStart), received, pg.WALProven,
		},
		"a manual restart of a standby needs no primary": {
			received, stopped("crrcr", "shut down in recovery", otherStart), rejoin.Proof{Start: otherStart, End: 6}, pg.WALProven,
		},
		"a run without standby.signal has received nothing after its first record": {
			received, stopped("crrSrrS", "shut down", otherStart),
			rejoin.Proof{Custody: rejoin.Broken, Start: otherStart, End: 4, Boundary: 4, ReceivedUpTo: 4},
			pg.WALUnproven,
		},
		"a later run as a standby does not hide that": {
			received, stopped("crrSrrS", "shut down in recovery", otherStart),
			rejoin.Proof{Custody: rejoin.Broken, Start: otherStart, End: 4, Boundary: 4, ReceivedUpTo: 8},
			pg.WALUnproven,
		},
		"nor does the removal of postmaster.opts": {
			received, stopped("crrSrrS", "shut down in recovery", noOptions),
			rejoin.Proof{Custody: rejoin.Broken, Start: noOptions, End: 4, Boundary: 4, ReceivedUpTo: 8},
			pg.WALUnproven,
		},
		"nor does that removal on a standby that ram has once rewound": {
			received, with(stopped("crrSrrS", "shut down in recovery", noOptions), func(h *rejoin.Host) { h.Data.RewoundForTerm = 2 }),
			rejoin.Proof{Custody: rejoin.Broken, Start: noOptions, End: 4, Boundary: 4, ReceivedUpTo: 8},
			pg.WALUnproven,
		},
		"nor does a second removal": {
			rejoin.Proof{Start: noOptions, End: 3},
			stopped("crrSrrS", "shut down in recovery", noOptionsAfterRun),
			rejoin.Proof{Custody: rejoin.Broken, Start: noOptionsAfterRun, End: 4, Boundary: 4, ReceivedUpTo: 8},
			pg.WALUnproven,
		},
		"nor does that removal from a directory that ram has never started": {
			rejoin.Proof{Start: noOptions},
			stopped("crrSrrS", "shut down in recovery", noOptionsAfterRun),
			rejoin.Proof{Custody: rejoin.Refuted, Start: noOptionsAfterRun, ReceivedUpTo: 8},
			pg.WALUnproven,
		},
		"that removal alone needs no primary": {
			received, stopped("crrcr", "shut down in recovery", noOptions), rejoin.Proof{Start: noOptions, End: 6}, pg.WALProven,
		},
		"that removal from a running server counts once it has stopped": {
			received, with(standby("crr"), func(h *rejoin.Host) { h.Start = noOptions }),
			rejoin.Proof{Start: ramStart, End: 4},
			pg.WALProven,
		},
		"ram's own rewind removes that file": {
			written, with(stopped("crr", "in archive recovery", noOptions), rewound),
			rejoin.Proof{Start: noOptions},
			pg.WALProven,
		},
		"the removal of the first boundary does not hide a run either": {
			received, stopped("-----Srr", "shut down in recovery", otherStart),
			rejoin.Proof{Custody: rejoin.Refuted, Start: otherStart, End: 3, ReceivedUpTo: 9},
			pg.WALUnproven,
		},
		"nor does a WAL receiver that has overwritten its checkpoint": {
			received, with(stopped("crrrrrr", "shut down in recovery", otherStart), func(h *rejoin.Host) { h.Data.Checkpoint = 5 }),
			rejoin.Proof{Custody: rejoin.Refuted, Start: otherStart, End: 3, ReceivedUpTo: 8},
			pg.WALUnproven,
		},
		"a manual promotion needs no new postmaster": {
			received, stopped("crrrPr", "in production", ramStart),
			rejoin.Proof{Custody: rejoin.Broken, Start: ramStart, End: 5, Boundary: 5, ReceivedUpTo: 5},
			pg.WALUnproven,
		},
		"a server that was killed in crash recovery may have confirmed all of its WAL": {
			received, stopped("crrrr", "in crash recovery", otherStart),
			rejoin.Proof{Custody: rejoin.Broken, Start: otherStart, End: 6, ReceivedUpTo: 6},
			pg.WALUnproven,
		},
		"a directory that is older than the proof has no proven position": {
			rejoin.Proof{Start: ramStart, End: 9},
			stopped("crr", "in archive recovery", otherStart),
			rejoin.Proof{Custody: rejoin.Refuted, Start: otherStart, ReceivedUpTo: 4},
			pg.WALUnproven,
		},
		"nor has a standby whose proof was lost": {
			rejoin.Proof{},
			stopped("crr", "shut down in recovery", otherStart),
			rejoin.Proof{Custody: rejoin.Refuted, Start: otherStart, ReceivedUpTo: 4},
			pg.WALUnproven,
		},
		"relayed WAL that was removed unread may have had a boundary": {
			relayed, standby("----cr"), rejoin.Proof{Custody: rejoin.Refuted, Start: ramStart, End: 3}, pg.WALUnproven,
		},
		"relayed WAL without a boundary extends the proof": {
			relayed, standby("crrcr"), rejoin.Proof{Custody: rejoin.Relayed, Start: ramStart, End: 6}, pg.WALProven,
		},
		"WAL from an operator's upstream counts as relayed": {
			received, with(standby("crrPrr"), func(h *rejoin.Host) { h.Indirect = true }), pending, pg.WALPending,
		},
		"a standby that another program has started counts while its WAL has no boundary": {
			received, with(standby("crrrr"), func(h *rejoin.Host) { h.Start, h.Server.Guarded = otherStart, false }),
			rejoin.Proof{Custody: rejoin.Broken, Start: otherStart, End: 6},
			pg.WALProven,
		},
		"and not after one": {
			received, with(standby("crrSr"), func(h *rejoin.Host) { h.Start, h.Server.Guarded = otherStart, false }),
			rejoin.Proof{Custody: rejoin.Broken, Start: otherStart, End: 4, Boundary: 4},
			pg.WALUnproven,
		},
		"a relayed boundary may be the upstream's own": {relayed, standby("crrSrr"), pending, pg.WALPending},
		"it stays pending on a connection to the primary": {
			pending, with(standby("crrSrr"), func(h *rejoin.Host) { h.Direct = true }), pending, pg.WALPending,
		},
		"the shutdown checkpoint of a switchover is the primary's": {
			pending, with(standby("crrS"), func(h *rejoin.Host) { h.Shutdown = 4 }),
			rejoin.Proof{Custody: rejoin.Relayed, Start: ramStart, End: 5},
			pg.WALProven,
		},
		"an overwritten boundary was not the primary's": {
			pending, standby("crrrrr"), rejoin.Proof{Custody: rejoin.Refuted, Start: ramStart, End: 4, Boundary: 4}, pg.WALUnproven,
		},
		"a primary keeps its first checkpoint": {
			written, with(stopped("crrcr", "in production", ramStart), granted), written, pg.WALProven,
		},
		"a running primary records its latest checkpoint": {
			written, with(standby("crrSr"), func(h *rejoin.Host) { h.Granted, h.Server.Recovery, h.Data.ControlState = true, false, "in production" }),
			rejoin.Proof{Custody: rejoin.Written, Start: ramStart, Checkpoint: written.Checkpoint, Watched: 4, Running: 6},
			pg.WALProven,
		},
		"a promoted server has no checkpoint of its own yet": {
			received, with(stopped("crrPr", "in production", ramStart), func(h *rejoin.Host) { h.Granted, h.Data.RecoveryTimeline = true, 2 }),
			rejoin.Proof{Custody: rejoin.Written, Start: ramStart},
			pg.WALProven,
		},
		"a primary that another program has made a standby cannot be proven": {
			written, with(stopped("crr", "shut down in recovery", otherStart), granted),
			rejoin.Proof{Custody: rejoin.Refuted, Start: otherStart, ReceivedUpTo: 4},
			pg.WALUnproven,
		},
	} {
		t.Run(name, func(t *testing.T) {
			got := test.before.Observe(test.host)
			standing := got.StandingWith(test.host.Server)
			if diff := cmp.Diff(test.want, got); diff != "" || standing != test.standing {
				t.Errorf("the standing is %q, want %q (-want +got):\n%s", standing, test.standing, diff)
			}
			if again := got.Observe(test.host); again != got {
				t.Errorf("a second observation changes %+v to %+v", got, again)
			}
		})
	}
}

func TestADirectoryWithoutAProof(t *testing.T) {
	const stoppedStandby = "shut down in recovery"
	var none rejoin.Proof // the directory has never had a proof
	proven := rejoin.Proof{Start: ramStart, End: 3}
	relayed := rejoin.Proof{Custody: rejoin.Relayed, Start: ramStart, End: 3}
	unchanged := stopped("crr", stoppedStandby, ramStart)
	ranAlone := stopped("crrSrrS", stoppedStandby, otherStart)
	hidden := stopped("crrSrrS", stoppedStandby, noOptionsAfterRun)
	newClone := with(stopped("crr", "in production", noOptions), func(h *rejoin.Host) { h.Cloned, h.Data.BackupLabel = true, true })
	indirect := func(h *rejoin.Host) { h.Indirect = true }
	for _, test := range []struct {
		name          string
		lost          rejoin.Proof
		host          rejoin.Host
		hasRamOptions bool
		want          pg.WALStanding
	}{
		{"a new clone", none, newClone, false, pg.WALProven},
		{"a new clone for a cascade", rejoin.Proof{Start: noOptions}, with(newClone, indirect), false, pg.WALProven},
		{"a rewound directory", none, with(stopped("crr", "in archive recovery", noOptions), rewound), false, pg.WALProven},
		{"a standby of an earlier ram", none, unchanged, true, pg.WALProven},
		{"a cascading standby of an earlier ram", none, with(standby("crr"), indirect), true, pg.WALProven},
		{"the loss of the proof alone", proven, unchanged, false, pg.WALProven},

		{"a manual start before the first proof", none, ranAlone, false, pg.WALUnproven},
		{"a hidden start of a new clone", none, with(hidden, func(h *rejoin.Host) { h.Cloned = true }), false, pg.WALUnproven},
		{"a hidden start after a rewind", none, with(hidden, func(h *rejoin.Host) { h.Data.RewoundForTerm = 2 }), false, pg.WALUnproven},
		{"a hidden start of a directory that ram has only observed", rejoin.Proof{Start: noOptions}, hidden, false, pg.WALUnproven},
		{"a manual start with ram's options", proven, ranAlone, true, pg.WALUnproven},
		{"such a start of a directory that ram has only observed", rejoin.Proof{Start: noOptions}, ranAlone, true, pg.WALUnproven},
		{"a hidden start", proven, hidden, false, pg.WALUnproven},
		{"the lost proof was refuted", proven.Refute("a test"), unchanged, false, pg.WALUnproven},
		{"a running standby whose WAL was relayed", relayed, standby("crrSrr"), false, pg.WALUnproven},
		{"a running standby that has been redirected", proven, with(standby("crrSrr"), indirect), false, pg.WALUnproven},
	} {
		proof := rejoin.Initial(test.host, test.lost.TrustedStart(), test.hasRamOptions).Observe(test.host)
		if got := proof.Standing(); got != test.want {
			t.Errorf("%s: the standing is %q, want %q", test.name, got, test.want)
		}
	}
}

func TestVerify(t *testing.T) {
	forked := pg.WALComparison{End: pg.Position{Timeline: 2, LSN: 900}, Fork: pg.Switchpoint{Timeline: 2, LSN: 500}}
	abandoned := pg.WALComparison{End: pg.Position{Timeline: 2, LSN: 900}, Fork: pg.Switchpoint{Timeline: 1, LSN: 500}}
	wrote := func(timeline pg.Timeline, at pg.LSN) rejoin.Proof {
		return rejoin.Proof{Custody: rejoin.Written, Checkpoint: pg.Position{Timeline: timeline, LSN: at}}
	}
	pending := rejoin.Proof{Custody: rejoin.Relayed, End: 4, Boundary: 4}
	broken := rejoin.Proof{Custody: rejoin.Broken, Checkpoint: pg.Position{Timeline: 2, LSN: 100}}
	for name, test := range map[string]struct {
		proof      rejoin.Proof
		comparison pg.WALComparison
		want       rejoin.Repair
	}{
		"a primary that wrote the last common checkpoint":     {wrote(2, 499), forked, rejoin.Rewind},
		"a primary whose first checkpoint is at the fork":     {wrote(2, 500), forked, rejoin.Clone},
		"a primary without a checkpoint":                      {wrote(0, 0), forked, rejoin.Clone},
		"a primary with a checkpoint from an earlier term":    {wrote(1, 100), forked, rejoin.Clone},
		"a primary whose whole timeline was abandoned":        {wrote(1, 100), abandoned, rejoin.Clone},
		"a primary that another program has started since":    {broken, forked, rejoin.Clone},
		"a standby beyond the fork":                           {rejoin.Proof{}, forked, rejoin.Clone},
		"a switchover":                                        {wrote(0, 0), pg.WALComparison{Match: pg.WALMatches}, rejoin.Follow},
		"a switchover whose WAL the primary has removed":      {wrote(2, 1), pg.WALComparison{Match: pg.WALUnavailable}, rejoin.Follow},
		"broken custody, and the same WAL":                    {broken, pg.WALComparison{Match: pg.WALMatches}, rejoin.Follow},
		"a relayed boundary, and no WAL to compare":           {pending, pg.WALComparison{Match: pg.WALUnavailable}, rejoin.Clone},
		"broken custody, and no WAL to compare":               {broken, pg.WALComparison{Match: pg.WALUnavailable}, rejoin.Clone},
		"a refuted proof, whose WAL has become the primary's": {rejoin.Proof{Custody: rejoin.Refuted}, pg.WALComparison{Match: pg.WALMatches}, rejoin.Clone},
	} {
		got := rejoin.Verify(test.proof, test.comparison)
		if got.Repair != test.want || (got.Reason != "") != (got.Repair == rejoin.Clone) {
			t.Errorf("%s: the verdict is %+v, want the repair %d, with a reason only for a clone", name, got, test.want)
		}
	}
}

func TestOnlyTheSameWALClearsABoundary(t *testing.T) {
	pending := rejoin.Proof{Custody: rejoin.Relayed, End: 4, Boundary: 4}
	for match, want := range map[pg.WALMatch]pg.WALStanding{
		pg.WALMatches: pg.WALProven, pg.WALUnavailable: pg.WALUnproven, pg.WALDiffers: pg.WALUnproven,
	} {
		got := pending.Compared(pg.WALComparison{Match: match, End: pg.Position{Timeline: 1, LSN: 9}})
		if got.Standing() != want || got.NeedsComparison() {
			t.Errorf("after the match %d, the proof is %+v, want the standing %q", match, got, want)
		}
	}
}

func TestUnwatchedStart(t *testing.T) {
	forked := pg.WALComparison{Fork: pg.Switchpoint{Timeline: 1, LSN: 4}}
	for name, test := range map[string]struct {
		wal           string
		watched, want pg.LSN
	}{
		"a crash":               {"crrrcr", 1, 0},
		"a start after a crash": {"crrrSrS", 1, 5},
		"a start after a shutdown that was streamed": {"crSrS", 1, 3},
		"a shutdown that was streamed, and no start": {"crS", 1, 0},
		"a start that ram has seen":                  {"crSrr", 3, 0},
		"another start after one that ram has seen":  {"crSrSr", 3, 5},
		"a promotion": {"crPrr", 1, 0},
	} {
		p := rejoin.Proof{Custody: rejoin.Written, Watched: test.watched}
		if got := p.UnwatchedStart(forked, scanOf(test.wal)); got != test.want {
			t.Errorf("%s: the start is at %d, want %d", name, got, test.want)
		}
	}
}

func TestShutDownProvesOnlyWALFromThePrimary(t *testing.T) {
	const clean = "shut down in recovery"
	for name, test := range map[string]struct {
		custody rejoin.Custody
		start   int64
		state   string
		want    pg.LSN
	}{
		"a standby of the primary":          {rejoin.Received, ramStart, clean, 9},
		"a cascading standby":               {rejoin.Relayed, ramStart, clean, 3},
		"a start that was not observed":     {rejoin.Received, otherStart, clean, 3},
		"a promotion that was not observed": {rejoin.Received, ramStart, "shut down", 3},
	} {
		p := rejoin.Proof{Custody: test.custody, Start: ramStart, End: 3}
		if got := p.ShutDown(test.start, pg.ControlData{State: test.state, MinRecoveryEnd: 9}).End; got != test.want {
			t.Errorf("%s: the proof ends at %d, want %d", name, got, test.want)
		}
	}
}

func TestIsOverwritten(t *testing.T) {
	insideRecord := func(at pg.LSN) bool { return at%2 == 1 }
	for name, test := range map[string]struct {
		end, minRecoveryEnd pg.LSN
		want                bool
	}{
		"both positions are between records":    {4, 6, false},
		"the proven position is in a record":    {5, 4, true},
		"the control file's is in a record":     {4, 7, true},
		"that of a rewind, which replay passed": {4, 3, false},
		"that of a rewind, before consistency":  {0, 3, false},
	} {
		if got := (rejoin.Proof{End: test.end}).IsOverwritten(test.minRecoveryEnd, insideRecord); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestUnwatchedRun(t *testing.T) {
	written := rejoin.Proof{Custody: rejoin.Written, Watched: 1, Running: 2}
	broken := written.Break()
	at := func(boundary pg.LSN) pg.UnwatchedRun {
		return pg.UnwatchedRun{Begin: boundary, AfterBoundary: boundary + 1}
	}
	for name, test := range map[string]struct {
		proof             rejoin.Proof
		wal, controlState string
		want              pg.UnwatchedRun
	}{
		"a power failure":                          {written, "crr", "in production", pg.UnwatchedRun{}},
		"checkpoints while ramd was down":          {written, "--rcrc", "in production", pg.UnwatchedRun{}},
		"a clean shutdown":                         {written, "crrS", "shut down", pg.UnwatchedRun{}},
		"a shutdown that has removed WAL":          {written, "--rS", "shut down", pg.UnwatchedRun{}},
		"a start by ram that was not observed":     {written.Started(ramStart), "crSrr", "in production", pg.UnwatchedRun{}},
		"a manual start and stop":                  {broken, "crrSS", "shut down", at(4)},
		"a manual start, and a crash":              {broken, "crrS", "in production", at(4)},
		"a manual start after one by ram":          {written.Started(ramStart).Break(), "crSrS", "shut down", at(3)},
		"single-user mode":                         {written, "crSrS", "shut down", at(3)},
		"single-user mode that has removed WAL":    {written, "--rSrS", "shut down", at(4)},
		"a manual start that has removed its mark": {broken, "---rcrS", "shut down", pg.UnwatchedRun{Begin: 1}},
		"a switchover before the first checkpoint": {
			rejoin.Proof{Custody: rejoin.Written, Watched: 1, Running: 5}, "crSPrS", "shut down", pg.UnwatchedRun{},
		},
		"data that is older than the proof": {
			rejoin.Proof{Custody: rejoin.Written, Watched: 5, Running: 2}, "crSrrrS", "shut down", pg.UnwatchedRun{Begin: 1},
		},
		"a snapshot of a standby that was promoted manually": {
			rejoin.Proof{Custody: rejoin.Broken, End: 3}, "crPrS", "shut down", pg.UnwatchedRun{Begin: 3},
		},
	} {
		h := stopped(test.wal, test.controlState, ramStart)
		oldest := pg.LSN(strings.LastIndex(test.wal, "-") + 2)
		if got := test.proof.UnwatchedRun(h.Data, oldest, h.Scan); got != test.want {
			t.Errorf("%s: the run in %q is %+v, want %+v", name, test.wal, got, test.want)
		}
	}
}
