package faults

import (
	"strings"
	"testing"
	"time"
)

// parseLedger parses a compact ledger. "ack 1 a 10-12" is number 1, sent at 10 ms and acknowledged at 12 ms in tenure a;
// "maybe" and "no" have no tenure.
func parseLedger(t *testing.T, lines ...string) *Ledger {
	t.Helper()
	zero := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	ms := func(text string) time.Time {
		d, err := time.ParseDuration(text + "ms")
		if err != nil {
			t.Fatal(err)
		}
		return zero.Add(d)
	}
	l := &Ledger{Table: "ledger", Begun: zero}
	for _, line := range lines {
		f := strings.Fields(line)
		from, to, _ := strings.Cut(f[len(f)-1], "-")
		w := Write{Number: int64(f[1][0] - '0'), Sent: ms(from), Ended: ms(to)}
		switch f[0] {
		case "ack":
			w.Outcome, w.Tenure = Acknowledged, f[2]
		case "no":
			w.Outcome, w.Reason = Rejected, "read-only"
		}
		l.Writes = append(l.Writes, w)
		l.End = w.Ended
	}
	return l
}

func TestLedgerDetectsWriteMissingOnIntermediatePrimary(t *testing.T) {
	l := parseLedger(t, "ack 1 a 0-1", "ack 2 b 1-2")
	l.Writes[1].Missing = 1
	checkError(t, l.Check([]int64{1, 2}), "b accepted writes at 00:00:00.002000 without the acknowledged write 1")
}

func TestLedgerCheck(t *testing.T) {
	for _, c := range []struct {
		rule    string
		ledger  []string
		present []int64
		want    string // part of the error; empty for none
	}{
		{"acknowledged writes are present", []string{"ack 1 a 0-1", "ack 2 a 1-2"}, []int64{2, 1}, ""},
		{
			"a lost write is detected",
			[]string{"ack 1 a 0-1", "ack 2 a 1-2"},
			[]int64{1},
			"write 2, acknowledged at 00:00:00.002000 by a, is lost",
		},
		{
			"a lost write is detected if it is the only one",
			[]string{"ack 1 a 0-1"},
			nil,
			"write 1, acknowledged at 00:00:00.001000 by a, is lost",
		},
		{"a write with an unknown outcome may be present", []string{"maybe 1 0-1"}, []int64{1}, ""},
		{"a write with an unknown outcome may be absent", []string{"maybe 1 0-1"}, nil, ""},
		{"a rejected write is absent", []string{"no 1 0-1"}, nil, ""},
		{
			"a rejected write that is present is detected",
			[]string{"no 1 0-1"},
			[]int64{1},
			"write 1, refused at 00:00:00.001000 (read-only), is present",
		},
		{"a duplicate is detected", []string{"ack 1 a 0-1"}, []int64{1, 1}, "write 1 is present 2 times"},
		{
			"a number that no client wrote is detected",
			[]string{"ack 1 a 0-1"},
			[]int64{1, 7},
			"number 7 is present, but no client wrote it",
		},
	} {
		t.Run(c.rule, func(t *testing.T) {
			checkError(t, parseLedger(t, c.ledger...).Check(c.present), c.want)
		})
	}
}

func checkError(t *testing.T, err error, want string) {
	t.Helper()
	switch {
	case err == nil && want != "":
		t.Errorf("no error, want %q", want)
	case err != nil && (want == "" || !strings.Contains(err.Error(), want)):
		t.Errorf("error %q, want %q", err, want)
	}
}

func TestLedgerLongestOutage(t *testing.T) {
	for _, c := range []struct {
		rule   string
		ledger []string
		want   time.Duration
	}{
		{"between two acknowledgements", []string{"ack 1 a 0-1", "ack 2 a 1-9", "ack 3 a 9-10"}, 8 * time.Millisecond},
		{
			"other outcomes do not end it",
			[]string{"ack 1 a 0-1", "maybe 2 1-5", "no 3 5-6", "ack 4 b 6-9"},
			8 * time.Millisecond,
		},
		{"before the first", []string{"no 1 0-7", "ack 2 a 7-8", "ack 3 a 8-9"}, 8 * time.Millisecond},
		{"after the last", []string{"ack 1 a 0-1", "maybe 2 1-9"}, 8 * time.Millisecond},
	} {
		t.Run(c.rule, func(t *testing.T) {
			if got := parseLedger(t, c.ledger...).LongestOutage().Length(); got != c.want {
				t.Errorf("longest outage %s, want %s", got, c.want)
			}
		})
	}
}

func TestLedgerLongestOutageSince(t *testing.T) {
	l := parseLedger(t, "ack 1 a 0-1", "ack 2 a 1-9", "ack 3 a 9-10", "ack 4 a 10-15")
	for after, want := range map[int]int{0: 8, 8: 8, 9: 5, 14: 5} {
		got := l.LongestOutageSince(l.Begun.Add(time.Duration(after) * time.Millisecond)).Length()
		if got != time.Duration(want)*time.Millisecond {
			t.Errorf("the longest outage that ended after %d ms is %s, want %d ms", after, got, want)
		}
	}
}

func TestCheckOnePrimary(t *testing.T) {
	for _, c := range []struct {
		rule  string
		one   []string
		other []string
		want  string
	}{
		{
			"consecutive primaries",
			[]string{"ack 1 a 0-1", "ack 2 a 1-2", "ack 3 b 5-6"},
			[]string{"ack 1 b 4-5", "ack 2 b 7-8"},
			"",
		},
		{
			"overlapping primaries",
			[]string{"ack 1 a 0-1", "ack 2 a 7-8"},
			[]string{"ack 1 b 4-5", "ack 2 b 9-10"},
			"a accepted writes from 00:00:00.001000 to 00:00:00.007000, and b from 00:00:00.005000 to 00:00:00.009000",
		},
		{
			"a single write while another server is the primary",
			[]string{"ack 1 a 0-1", "ack 2 a 7-8"},
			[]string{"ack 1 b 4-5"},
			"b accepted one at 00:00:00.005000",
		},
		{
			"a write that may have preceded the other tenure",
			[]string{"ack 1 a 2-3", "ack 2 a 7-8"},
			[]string{"ack 1 b 1-5"},
			"",
		},
		{
			"a write that may have followed the other tenure",
			[]string{"ack 1 a 0-1", "ack 2 a 5-8"},
			[]string{"ack 1 b 4-9"},
			"",
		},
		{
			"a restarted primary counts as a new one",
			[]string{"ack 1 a 0-1", "ack 2 a 2-3", "ack 3 A 7-8"},
			[]string{"ack 1 b 4-5"},
			"",
		},
		{
			"writes that are not acknowledged prove nothing",
			[]string{"ack 1 a 0-1", "ack 2 a 7-8"},
			[]string{"maybe 1 4-5", "no 2 5-6"},
			"",
		},
	} {
		t.Run(c.rule, func(t *testing.T) {
			checkError(t, CheckOnePrimary(parseLedger(t, c.one...), parseLedger(t, c.other...)), c.want)
		})
	}
}
