package compare

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/faults"
)

// Options selects and sizes the measurements. All fields but Rows and Earlier are required.
type Options struct {
	// Dir is the directory of the results, tables and charts.
	Dir string
	// Rows and Contenders are regular expressions for the names of the rows and contenders to measure. If Rows is
	// empty, the rows are those of the summary.
	Rows, Contenders string
	// Runs is the number of samples of each row and contender. Unless it is 1, throughput has at least throughputRuns.
	Runs int
	// Scale is pgbench's scale factor for clusters, and BackupScale that for archiving and recovery.
	// One unit is about 15 MB.
	Scale, BackupScale int
	// BusyScale is the scale factor on busy hosts.
	BusyScale int
	// Earlier is the directory of an earlier build of ramd and ramctrl. If it is empty, that contender is omitted.
	Earlier string
	// Duration is the time for which pgbench runs before a fault. Throughput is measured for twice as long.
	Duration time.Duration
	// Lasting is the duration of a fault that is not repaired. Short stalls are injected for six times as long.
	Lasting time.Duration
}

// throughputRuns is the least number of samples of commit throughput. Single runs vary by a third, which is far more
// than the difference between the contenders.
const throughputRuns = 16

// runsOf returns the number of samples of a row.
func (o Options) runsOf(r row) int {
	if r.name == throughputRow && o.Runs > 1 {
		return max(o.Runs, throughputRuns)
	}
	return o.Runs
}

// A turn is the rows that are measured on one deployment of a contender.
type turn struct {
	run       int // from 1
	contender *contender
	rows      []row
}

// schedule returns the turns of all runs. Every second run has the reverse order, so that a gradual change in the
// machine's speed favors no contender. It returns an error if the options are invalid or select nothing.
func schedule(o Options) ([]turn, error) {
	if min(o.Runs, o.Scale, o.BackupScale, o.BusyScale) < 1 || o.Duration < time.Second {
		return nil, errors.New("set RUNS, SCALE, BACKUP_SCALE and BUSY_SCALE to 1 or more, and DURATION to 1s or more")
	}
	if o.Lasting <= settlingTime {
		return nil, fmt.Errorf("set LASTING to more than %s", settlingTime)
	}
	rowNames, rowsErr := regexp.Compile(o.Rows)
	contenderNames, contendersErr := regexp.Compile(o.Contenders)
	if err := errors.Join(rowsErr, contendersErr); err != nil {
		return nil, fmt.Errorf("%w; correct ROWS or CONTENDERS", err)
	}
	selected := inSummary
	if o.Rows != "" {
		selected = func(r row, _ *contender) bool { return rowNames.MatchString(r.name) }
	}
	var turns []turn
	order := slices.DeleteFunc(slices.Clone(contenders), func(c *contender) bool { return c.earlier && o.Earlier == "" })
	for run := 1; run <= max(o.Runs, throughputRuns); run++ {
		for _, c := range order {
			rows := slices.DeleteFunc(rowsOf(c), func(r row) bool { return !selected(r, c) || run > o.runsOf(r) })
			if len(rows) == 0 || !contenderNames.MatchString(c.name) {
				continue
			}
			switch {
			case c.gigabytes == 0 && c.load == nil:
				turns = append(turns, turn{run, c, rows})
			case run > 1: // all runs are in the first turn
			case c.once:
				turns = append(turns, turn{run, c, rows})
			default:
				turns = append(turns, turn{run, c, slices.Repeat(rows, o.Runs)})
			}
		}
		slices.Reverse(order)
	}
	if len(turns) == 0 {
		return nil, errors.New("ROWS and CONTENDERS select nothing; choose from these contenders and rows:\n" + choices())
	}
	return turns, nil
}

func rowsOf(c *contender) []row {
	var rows []row
	for _, s := range sections {
		if slices.Contains(s.contenders, c) {
			rows = append(rows, s.rows...)
		}
	}
	return rows
}

// choices lists each contender with its rows.
func choices() string {
	var b strings.Builder
	for _, c := range contenders {
		b.WriteString(c.name + ":")
		for _, r := range rowsOf(c) {
			b.WriteString(" " + r.name)
		}
		b.WriteString("\n")
	}
	return b.String()
}

// Run measures the selected rows, and prints its progress. It updates the files in o.Dir after each measurement, so an
// interruption loses only the current one. A failed measurement fails t and records nothing; the remaining rows are
// measured on a new deployment, as they are after a loss of writes.
func Run(t *testing.T, o Options) {
	turns, err := schedule(o)
	if err != nil {
		t.Fatal(err)
	}
	faults.Need(t)
	s := session{options: o, begun: time.Now()}
	if s.results, err = readResults(o.Dir); err != nil {
		t.Fatal(err)
	}
	for _, next := range turns {
		s.total += len(next.rows)
	}
	for _, next := range turns {
		s.take(t, next)
	}
	s.printf("%d of %d measurements succeeded; see %s/%s", s.succeeded, s.total, o.Dir, tablesFile)
	if s.succeeded < s.total {
		s.printf("the others keep their earlier results, if any; repeat them with ROWS and CONTENDERS")
	}
}

// A session is the state of one call of Run.
type session struct {
	options Options
	begun   time.Time
	results results
	// total, started and succeeded count measurements.
	total, started, succeeded int
}

// take measures the rows of a turn. If the contender cannot be deployed, it skips the remaining rows.
func (s *session) take(t *testing.T, next turn) {
	c, pending := next.contender, next.rows
	for deployed := true; deployed && len(pending) > 0; {
		deployed = false
		t.Run(c.name, func(t *testing.T) {
			s.printf("run %d: deploying %s", next.run, c.name)
			d := deploy(t, c, s.options)
			deployed = true
			for len(pending) > 0 {
				r := pending[0]
				pending = pending[1:]
				if s.measure(d, c, r)[lostMetric] > 0 {
					return // its nodes may have diverged, which must not affect the next row
				}
			}
		})
	}
	s.started += len(pending)
}

func (s *session) measure(d *deployment, c *contender, r row) sample {
	s.started++
	s.printf("%d/%d %s %s", s.started, s.total, c.name, r.name)
	measured := r.measure(d)
	if d.T().Failed() {
		d.T().FailNow()
	}
	s.printf("    %s", measured)
	s.results.add(result{Row: r.name, Contender: c.name, Begun: s.begun, Setup: d.setup}, measured)
	d.must(s.results.write(s.options.Dir))
	s.succeeded++
	return measured
}

func (s *session) printf(format string, args ...any) {
	elapsed := int(time.Since(s.begun).Seconds())
	fmt.Printf("[%2d:%02d] %s\n", elapsed/60, elapsed%60, fmt.Sprintf(format, args...))
}
