package faults

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSoakIsReplayedFromItsText(t *testing.T) {
	used := map[string]bool{}
	for seed := range uint64(100) {
		l := newLayout(seed)
		if parsed, err := parseLayout(l.String()); err != nil || parsed.String() != newLayout(seed).String() {
			t.Errorf("layout %s is parsed as %s: %v", l, parsed, err)
		}
		rounds := newSoakRounds(seed, l, 30)
		parsed, err := parseSoakRounds(rounds.String())
		if err != nil || !strings.HasPrefix(newSoakRounds(seed, l, 31).String(), parsed.String()+" ") {
			t.Errorf("seed %d: %s\nis parsed as %s: %v", seed, rounds, parsed, err)
		}
		for _, step := range slices.Concat(rounds...) {
			used[step.name] = true
		}
	}
	onRequest := func(step soakStep) bool { return step.weight == 0 }
	if all := slices.DeleteFunc(allSteps(), onRequest); len(used) != len(all) {
		t.Errorf("100 seeds use %d different names, but there are %d steps", len(used), len(all))
	}
}

func TestShortenKeepsOnlyTheNecessarySteps(t *testing.T) {
	rounds, err := parseSoakRounds("ddl restart ddl+backup+verify loss reinit prune unlogged+restart switchover+ddl")
	if err != nil {
		t.Fatal(err)
	}
	got := shorten(rounds, func(r soakRounds) bool {
		_, later, _ := strings.Cut(r.String(), "backup")
		return strings.Contains(later, "switchover")
	})
	if want := "backup@1 switchover@1"; got.String() != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestHistoryFollowsARestoreAndItsReversal(t *testing.T) {
	second := func(n int64) time.Time { return time.Unix(n, 0) }
	var h history
	write := func(n int64) {
		h.writes = append(h.writes, Write{Number: n, Sent: second(10 * n), Ended: second(10*n + 2), Outcome: Acknowledged})
	}
	momentAt := func(n int64) moment { return moment{history: h.until(second(n)), at: second(n)} }
	permits := func(want bool, rows ...int64) {
		t.Helper()
		if err := h.check(rows); (err == nil) != want {
			t.Errorf("the rows %v should be permitted: %t; got %v", rows, want, err)
		}
	}
	write(1)
	write(2)
	during := momentAt(21)
	write(3)
	after := momentAt(35)

	h.returnTo(during)
	write(4)
	permits(true, 1, 4)
	permits(true, 1, 2, 4)
	permits(false, 2, 4)
	permits(false, 1, 2, 3, 4)

	h.returnTo(after)
	permits(true, 1, 2, 3)
	permits(false, 1, 2, 3, 4)
	permits(false, 1, 2)

	h.acceptLoss(second(25))
	permits(true, 1, 2)
	permits(false, 1, 3)
}
