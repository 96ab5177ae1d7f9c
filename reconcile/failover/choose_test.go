package failover_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

var update = flag.Bool("update", false, "rewrite the expected decisions in testdata")

// TestChoosePrimary runs the cases in testdata/*.txt. A case begins with # and its name, followed by the input. The
// expected decision follows ----: the chosen node or the reason to wait, the possible data loss, and why each other
// node was not chosen. In the input, only the NODE lines are required:
//
//	sets K of NODE..., K of NODE...  sync sets of the current term; "0 of" requires no standby
//	earlier K of NODE..., ...        sync sets of earlier terms
//	request WORD...                  switchover, async, degrade, accept-loss, target=NODE, max_lag=N, waited=5s,
//	                                 archive, replayed=NODE (to the end of the archive), stalled=FROM>TO
//	old NODE WORD...                 the old primary: dead, intact, clean (shut down cleanly on timeline 1),
//	                                 lease-expired, lsn=L, timeline=N or N:L (switch point L), zone=Z
//	inherited NODE LSN WORD...       the WAL on timeline 1 with which it has replaced NODE: shutdown=L, branches
//	NODE [T:LSN] WORD...             promised at LSN of timeline T, or reachable; needs-rewind,
//	                                 previous-primary=T (on timeline T), manually-promoted, removed, catching-up,
//	                                 low-disk-space, storage-fault, certificate-rejected, priority=N, zone=Z,
//	                                 unreplayed=SIZE, damaged-up-to=L, unfit, replay=restarting or stuck_again
func TestChoosePrimary(t *testing.T) {
	reconciletest.Transcripts(t, *update, func(t *testing.T, input string) string {
		in, err := parseInput(input)
		if err != nil {
			t.Fatal(err)
		}
		got := decisionText(failover.ChoosePrimary(in))
		checkInvariants(t, in)
		return got
	})
}

// checkInvariants checks that a decision does not depend on the order of the nodes, and that the input yields the same
// decision after a JSON round trip.
func checkInvariants(t *testing.T, in state.FailoverInput) {
	t.Helper()
	want := failover.ChoosePrimary(in)
	if o := promotion.Verify(in.Case(), want.Chosen, want.Grounds); want.Chosen != "" && o != nil {
		t.Errorf("the rule objects to the choice: %+v", o)
	}
	b, err := json.Marshal(in)
	if err != nil {
		t.Fatal(err)
	}
	var recorded state.FailoverInput
	if err := json.Unmarshal(b, &recorded); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, failover.ChoosePrimary(recorded)); diff != "" {
		t.Errorf("from the recorded input: %s", diff)
	}
	slices.Reverse(in.Nodes)
	if got := failover.ChoosePrimary(in); got.Chosen != want.Chosen || got.Reason != want.Reason || got.PossibleLoss != want.PossibleLoss {
		t.Errorf("with the nodes in another order: %+v, not %+v", got, want)
	}
}

func decisionText(v state.Decision) string {
	lines := []string{v.Reason}
	if v.Chosen != "" {
		lines[0] = v.Chosen + ": " + v.Reason
	}
	if v.PromoteDiverged != "" {
		lines[0] = "promote previous primary " + v.PromoteDiverged + ": " + v.Reason
	}
	if v.PossibleLoss != "" {
		lines = append(lines, "may lose: "+v.PossibleLoss)
	}
	for _, n := range v.Nodes {
		if !n.Chosen {
			lines = append(lines, "not "+n.Node+": "+n.Reason)
		}
	}
	return strings.Join(lines, "\n")
}

func parseInput(text string) (state.FailoverInput, error) {
	in := state.FailoverInput{
		Format: state.FailoverFormat, Term: 2, Kind: state.KindFailover, Mode: spec.ModeQuorum,
		MaxLag: 1 << 20, WaitLimit: 5 * time.Second, OldPrimary: state.OldPrimary{Node: "a"},
	}
	for line := range strings.SplitSeq(text, "\n") {
		word, rest, _ := strings.Cut(line, " ")
		var err error
		switch word {
		case "sets":
			in.SyncSets, err = parseSets(rest)
		case "earlier":
			in.PreviousSyncSets, err = parseSets(rest)
		case "request":
			err = parseRequest(&in, rest)
		case "old":
			err = parseOldPrimary(&in.OldPrimary, rest)
		case "inherited":
			in.OldPrimary.Inherited, err = parseInheritance(rest)
		default:
			var n state.Candidate
			n, err = parseCandidate(word, rest)
			in.Nodes = append(in.Nodes, n)
		}
		if err != nil {
			return in, fmt.Errorf("%s: %w", line, err)
		}
	}
	return in, nil
}

func parseSets(text string) ([]state.SyncSet, error) {
	var sets []state.SyncSet
	for part := range strings.SplitSeq(text, ", ") {
		k, members, _ := strings.Cut(part, " of")
		n, err := strconv.Atoi(k)
		if err != nil {
			return nil, err
		}
		sets = append(sets, state.SyncSet{K: n, Members: strings.Fields(members)})
	}
	return sets, nil
}

func parseRequest(in *state.FailoverInput, text string) (err error) {
	for word := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(word, "=")
		switch key {
		case "switchover":
			in.Kind = state.KindSwitchover
		case "async":
			in.Mode = spec.ModeAsync
		case "degrade":
			in.OnStandbyLoss = spec.OnStandbyLossDegrade
		case "accept-loss":
			in.AcceptLoss = true
		case "old-primary-stopped":
			in.OldPrimaryStopped = true
		case "target":
			in.Target = value
		case "archive":
			in.Archive = true
		case "replayed":
			in.Transfers = append(in.Transfers, state.EndedTransfer{Transfer: state.Transfer{From: state.FromArchive, To: value}})
		case "stalled":
			from, to, _ := strings.Cut(value, ">")
			in.Transfers = append(in.Transfers, state.EndedTransfer{Transfer: state.Transfer{From: from, To: to}, Failure: "it has stalled"})
		case "max_lag":
			var n int
			n, err = strconv.Atoi(value)
			in.MaxLag = pg.Bytes(n)
		case "waited":
			in.WaitedFor, err = time.ParseDuration(value)
		default:
			err = fmt.Errorf("unknown word %q", word)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func parseOldPrimary(d *state.OldPrimary, text string) (err error) {
	for i, word := range strings.Fields(text) {
		key, value, _ := strings.Cut(word, "=")
		switch {
		case i == 0:
			d.Node = word
		case key == "reachable":
			d.Reachable = true
		case key == "restarted":
			d.RestartedBefore = true
		case key == "dead":
			d.Dead = true
		case key == "intact":
			d.DataIntact = true
			d.WAL.State = state.WALComplete
		case key == "clean":
			d.ShutDownCleanly, d.EndTimeline = true, 1
		case key == "lease-expired":
			d.LeaseExpired = true
		case key == "lsn":
			d.LSN, err = pg.ParseLSN(value)
		case key == "timeline":
			number, switchPoint, _ := strings.Cut(value, ":")
			var n int
			n, err = strconv.Atoi(number)
			d.Timeline = pg.Timeline(n)
			if err == nil && switchPoint != "" {
				d.SwitchPoint, err = pg.ParseLSN(switchPoint)
			}
		case key == "zone":
			d.Zone = value
		default:
			err = fmt.Errorf("unknown word %q", word)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func parseInheritance(text string) (inherited state.Inheritance, err error) {
	for i, word := range strings.Fields(text) {
		switch key, value, _ := strings.Cut(word, "="); {
		case i == 0:
			inherited.Predecessor = word
		case i == 1:
			inherited.End.Timeline = 1
			inherited.End.LSN, err = pg.ParseLSN(word)
		case key == "shutdown":
			inherited.Shutdown, err = pg.ParseLSN(value)
		case key == "branches":
			inherited.PredecessorBranches = true
		default:
			err = fmt.Errorf("unknown word %q", word)
		}
		if err != nil {
			return inherited, err
		}
	}
	return inherited, nil
}

func parseCandidate(name, text string) (n state.Candidate, err error) {
	n = state.Candidate{Node: name, Priority: 100}
	for word := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(word, "=")
		timeline, position, at := strings.Cut(word, ":")
		switch {
		case at:
			var number int
			number, err = strconv.Atoi(timeline)
			n.Promised, n.Reachable, n.Timeline = true, true, pg.Timeline(number)
			if err == nil {
				n.LSN, err = pg.ParseLSN(position)
			}
		case key == "reachable":
			n.Reachable = true
		case key == "needs-rewind":
			n.Promised, n.NeedsRewind, n.LSN = true, true, 0
		case key == "previous-primary":
			var number int
			number, err = strconv.Atoi(value)
			n.Promised, n.NeedsRewind, n.IntactOldPrimary, n.Timeline = true, true, true, pg.Timeline(number)
		case key == "unreplayed":
			n.Unreplayed, err = pg.ParseBytes(value)
		case key == "replay":
			n.Replay = state.ReplayState(value)
		case key == "damaged-up-to":
			n.DamagedUpTo, err = pg.ParseLSN(value)
		case key == "storage-fault":
			n.StorageFault = "PostgreSQL has found pages with a wrong checksum"
		case key == "unfit":
			n.Unfit = "a collation has another version"
		case key == "low-disk-space":
			n.LowDiskSpace = true
		case key == "certificate-rejected":
			n.Unready = "other nodes do not accept its certificate"
		case key == "manually-promoted":
			n.ManualPromotion = true
		case key == "catching-up":
			n.CatchingUp = true
		case key == "removed":
			n.Removed, n.Priority = true, 0
		case key == "passive":
			n.Passive, n.Priority = true, 0
		case key == "priority":
			n.Priority, err = strconv.Atoi(value)
		case key == "zone":
			n.Zone = value
		default:
			err = fmt.Errorf("unknown word %q", word)
		}
		if err != nil {
			return n, err
		}
	}
	return n, nil
}
