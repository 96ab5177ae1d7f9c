package pg

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestFork(t *testing.T) {
	one := TimelineHistory{Timeline: 1}
	two := TimelineHistory{Timeline: 2, Ancestors: []Switchpoint{{1, 100}}}
	otherTwo := TimelineHistory{Timeline: 2, Ancestors: []Switchpoint{{1, 70}}}
	three := TimelineHistory{Timeline: 3, Ancestors: []Switchpoint{{1, 100}, {2, 200}}}
	manual := TimelineHistory{Timeline: 4, Ancestors: []Switchpoint{{1, 100}, {2, 150}}}
	for _, c := range []struct {
		rule          string
		server, other TimelineHistory
		fork          Switchpoint
		diverged      bool
		own           []Switchpoint
	}{
		{"the same timeline", one, one, Switchpoint{1, maxLSN}, false, nil},
		{"a former primary", one, two, Switchpoint{1, 100}, true, []Switchpoint{{1, 100}}},
		{"promoted manually", two, one, Switchpoint{1, 100}, true, []Switchpoint{{2, 100}}},
		{"promoted manually after the other server", three, otherTwo, Switchpoint{1, 70}, true, []Switchpoint{{1, 70}, {2, 100}, {3, 200}}},
		{"two servers created the same timeline", two, otherTwo, Switchpoint{1, 70}, true, []Switchpoint{{1, 70}, {2, 100}}},
		{"both branched off from timeline 2", manual, three, Switchpoint{2, 150}, true, []Switchpoint{{4, 150}}},
		{"nothing in common", TimelineHistory{Timeline: 5}, one, Switchpoint{}, false, nil},
	} {
		t.Run(c.rule, func(t *testing.T) {
			fork, diverged := c.server.Fork(c.other)
			if fork != c.fork || diverged != c.diverged {
				t.Fatalf("Fork returned %v, %v; want the values in the table", fork, diverged)
			}
			if !diverged {
				return
			}
			if diff := cmp.Diff(c.own, c.server.After(fork)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// The sample is output of pg_waldump 15.
func TestWALDumpCountsTransactions(t *testing.T) {
	const dump = `rmgr: XLOG        len (rec/tot):    114/   114, tx:          0, lsn: 0/03000028, prev 0/02000100, desc: CHECKPOINT_SHUTDOWN redo 0/3000028
rmgr: Heap        len (rec/tot):     59/    59, tx:        735, lsn: 0/030000A0, prev 0/03000028, desc: INSERT off 1 flags 0x00, blkref #0: rel 1663/5/16384 blk 0
rmgr: LogicalMessage len (rec/tot):     58/    58, tx:        736, lsn: 0/030000E0, prev 0/030000A0, desc: MESSAGE transactional, prefix "ram"; payload (0 bytes):
rmgr: Transaction len (rec/tot):     46/    46, tx:        736, lsn: 0/03000120, prev 0/030000E0, desc: COMMIT 2026-12-23 19:01:40.000001 UTC
rmgr: Transaction len (rec/tot):     34/    34, tx:        735, lsn: 0/03000150, prev 0/03000120, desc: COMMIT 2026-12-23 19:01:41.123456 UTC
rmgr: Heap        len (rec/tot):     59/    59, tx:        737, lsn: 0/03000180, prev 0/03000150, desc: INSERT off 2 flags 0x00, blkref #0: rel 1663/5/16384 blk 0
rmgr: Transaction len (rec/tot):     34/    34, tx:        737, lsn: 0/030001C0, prev 0/03000180, desc: ABORT 2026-12-23 19:01:42.000000 UTC
rmgr: Heap        len (rec/tot):     59/    59, tx:        738, lsn: 0/030001F0, prev 0/030001C0, desc: INSERT off 3 flags 0x00, blkref #0: rel 1663/5/16384 blk 0
rmgr: Transaction len (rec/tot):    210/   210, tx:        738, lsn: 0/03000230, prev 0/030001F0, desc: PREPARE gid x: 2026-12-23 19:01:43.000000 UTC
rmgr: Transaction len (rec/tot):     46/    46, tx:          0, lsn: 0/03000310, prev 0/03000230, desc: COMMIT_PREPARED 738: 2026-12-23 19:02:44.000000 UTC
`
	d := WALDump{DivergedWAL: DivergedWAL{Timeline: 1, From: 0x3000028}}
	for range 2 { // the second pass adds nothing
		for line := range strings.Lines(dump) {
			d.Add(strings.TrimSuffix(line, "\n"))
		}
	}
	const want = "2 transactions (744 B of WAL), committed from 2026-12-23 19:01:41 to 19:02:44 UTC"
	if got := d.String(); got != want || d.To != 0x3000310 {
		t.Errorf("got %q up to %s, want 2 transactions up to 0/3000310", got, d.To)
	}
	if got := (DivergedWAL{From: 0x1000, To: 0x2000}).String(); got != "4.0 kB of WAL (or more: not all of it could be read)" {
		t.Errorf("got %q, want 4.0 kB of WAL, with a note that not all of it could be read", got)
	}
	d.Transactions = 1
	if got := d.String(); got != "1 transaction (744 B of WAL), committed at 2026-12-23 19:01:41 UTC" {
		t.Errorf("got %q, want 1 transaction", got)
	}
}
