package spec_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
)

func TestNextWindow(t *testing.T) {
	type windows = []spec.MaintenanceWindow
	window := func(name, schedule string, d time.Duration) spec.MaintenanceWindow {
		return spec.MaintenanceWindow{Name: name, Schedule: schedule, Duration: spec.Duration(d), Timezone: "Europe/Stockholm"}
	}
	nightly, sunday := window("nightly", "0 2 * * *", 2*time.Hour), window("sunday", "0 4 * * sun", 8*time.Hour)
	for _, c := range []struct {
		rule    string
		windows windows
		now     string
		length  time.Duration
		name    string
		begin   string // empty for now
	}{
		{"closed", windows{nightly}, "2026-01-05T12:00:00+01:00", time.Minute, "nightly", "2026-01-06T02:00:00+01:00"},
		{"open from its first instant", windows{nightly}, "2026-01-05T02:00:00+01:00", time.Minute, "nightly", ""},
		{"the work just fits", windows{nightly}, "2026-01-05T03:59:00+01:00", time.Minute, "nightly", ""},
		{"the work no longer fits", windows{nightly}, "2026-01-05T03:59:01+01:00", time.Minute, "nightly", "2026-01-06T02:00:00+01:00"},
		{"closed from its last instant", windows{nightly}, "2026-01-05T04:00:00+01:00", 0, "nightly", "2026-01-06T02:00:00+01:00"},
		{"open across midnight", windows{window("late", "0 23 * * sun", 3*time.Hour)}, "2026-01-05T01:00:00+01:00", time.Minute, "late", ""},
		{"adjacent windows join", windows{nightly, sunday}, "2026-01-04T03:59:30+01:00", time.Hour, "nightly", ""},
		{"the earliest window", windows{sunday, nightly}, "2026-01-05T12:00:00+01:00", time.Minute, "nightly", "2026-01-06T02:00:00+01:00"},
		{"short windows are skipped", windows{nightly, sunday}, "2026-01-05T12:00:00+01:00", 3 * time.Hour, "sunday", "2026-01-11T04:00:00+01:00"},
		{"no window is long enough", windows{nightly}, "2026-01-05T12:00:00+01:00", 3 * time.Hour, "", "0001-01-01T00:00:00Z"},
		{"a skipped hour opens at the transition", windows{nightly}, "2026-03-28T12:00:00+01:00", time.Minute, "nightly", "2026-03-29T03:00:00+02:00"},
		{"a skipped hour does not shorten it", windows{nightly}, "2026-03-29T04:58:00+02:00", time.Minute, "nightly", ""},
		{"a repeated hour does not lengthen it", windows{nightly}, "2026-10-25T03:00:00+01:00", time.Minute, "nightly", "2026-10-26T02:00:00+01:00"},
	} {
		now, err := time.Parse(time.RFC3339, c.now)
		if err != nil {
			t.Fatal(err)
		}
		if c.begin == "" {
			c.begin = c.now
		}
		if name, begin := spec.NextWindow(c.windows, now, c.length); name != c.name || begin.Format(time.RFC3339) != c.begin {
			t.Errorf("%s: got %q at %s, want %q at %s", c.rule, name, begin.Format(time.RFC3339), c.name, c.begin)
		}
	}
}
