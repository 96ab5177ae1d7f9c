package recoveryflags

import (
	"strings"
	"testing"
	"time"
)

func TestTargetTime(t *testing.T) {
	zone := time.FixedZone("CET", 3600)
	for text, want := range map[string]string{
		"2026-11-22 14:05:00":           "2026-11-22T13:05:00Z",
		"2026-11-22 14:05:00.123456+00": "2026-11-22T14:05:00.123456Z",
		"2026-11-22 14:05:00.123 CET":   "2026-11-22T13:05:00.123Z",
		"yesterday":                     `--to-time "yesterday" is not a time`,
	} {
		target, err := (&Target{time: text}).Parse(zone)
		got := target.Time.Format(time.RFC3339Nano)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}
