package pg_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
)

func TestParseTimestamp(t *testing.T) {
	berlin := location(t, "Europe/Berlin")
	for text, want := range map[string]string{
		// RFC 3339, and to_json(now())
		"2026-11-22T14:05:00Z":             "2026-11-22T14:05:00Z",
		"2026-11-22T14:05:00.25+02:00":     "2026-11-22T12:05:00.25Z",
		"2026-11-22T14:05:00.123456+00:00": "2026-11-22T14:05:00.123456Z",
		// SELECT now() with each DateStyle
		"2026-11-22 14:05:00.123456+00":       "2026-11-22T14:05:00.123456Z",
		"2026-11-22 14:05:00+05:30":           "2026-11-22T08:35:00Z",
		"2026-11-22 14:05:00-03":              "2026-11-22T17:05:00Z",
		"Sun Nov 22 14:05:00.123456 2026 UTC": "2026-11-22T14:05:00.123456Z",
		"Sun 22 Nov 14:05:00 2026 CET":        "2026-11-22T13:05:00Z",
		"11/22/2026 14:05:00.5 CET":           "2026-11-22T13:05:00.5Z",
		"22/11/2026 14:05:00.5 CET":           "2026-11-22T13:05:00.5Z",
		"22.11.2026 14:05:00.5 CET":           "2026-11-22T13:05:00.5Z",
		"11/10/2026 14:05:00 CET":             "either 11 or 10 may be the month",
		"Sun Nov 22 14:05:00 2026 -03":        "2026-11-22T17:05:00Z",
		// the server log
		"2026-11-22 14:05:00.123 CET":   "2026-11-22T13:05:00.123Z",
		"2026-07-22 14:05:00 CEST":      "2026-07-22T12:05:00Z",
		"2026-07-22 14:05:00.123 UTC":   "2026-07-22T14:05:00.123Z",
		"2026-07-22 14:05:00.123 EDT":   "2026-07-22T18:05:00.123Z",
		"2026-07-22 14:05:00.123 +0545": "2026-07-22T08:20:00.123Z",
		"2026-07-22 14:05:00.123 IST":   "several time zones are called IST",
		"1784729100.123":                "2026-07-22T14:05:00.123Z",
		// PostgreSQL's command-line programs
		"Sun Nov 22 14:05:00 2026":        "2026-11-22T13:05:00Z",
		"Sun 22 Nov 2026 02:05:00 PM UTC": "2026-11-22T14:05:00Z",
		// human input
		"2026-11-22 14:05:00 Europe/Helsinki": "2026-11-22T12:05:00Z",
		"2026-11-22 14:05:00":                 "2026-11-22T13:05:00Z",
		"2026-07-22 14:05:00.5":               "2026-07-22T12:05:00.5Z",
		"2026-07-22T14:05:00":                 "2026-07-22T12:05:00Z",
		"2026-07-22 14:05":                    "2026-07-22T12:05:00Z",
		"2026-07-22 14:05+02":                 "2026-07-22T12:05:00Z",
		// nonexistent and ambiguous times in Berlin
		"2026-03-29 02:30:00":       "clocks in Europe/Berlin were put forward and never showed this time",
		"2026-10-25 02:30:00":       "clocks in Europe/Berlin were put back and showed this time twice",
		"2026-10-25 02:30:00+01:00": "2026-10-25T01:30:00Z",
		"2026-10-25 02:30:00 CEST":  "2026-10-25T00:30:00Z",
		"2026-10-25 02:30:00 CET":   "2026-10-25T01:30:00Z",
		"2026-10-25 03:30:00":       "2026-10-25T02:30:00Z",
		// invalid input
		"2026-11-31 00:00:00":       "is not a time",
		"2026-11-22 14:05:00 XYZ":   "unknown time zone XYZ",
		"2026-11-22 14:05:00+99":    "not an offset",
		"2026-11-22 14:05:00 noon!": "is not a time",
		"infinity":                  "is not a time",
		"14:05":                     "is not a time",
		"":                          "is not a time",
	} {
		checkTimestamp(t, text, berlin, want)
	}
	checkTimestamp(t, "2026-07-22 14:05:00.123 IST", location(t, "Asia/Kolkata"), "2026-07-22T08:35:00.123Z")
	checkTimestamp(t, "2026-07-22 14:05:00+00", nil, "2026-07-22T14:05:00Z")
	checkTimestamp(t, "2026-07-22 14:05:00", nil, "has no time zone")
}

func location(t *testing.T, name string) *time.Location {
	t.Helper()
	l, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func checkTimestamp(t *testing.T, text string, local *time.Location, want string) {
	t.Helper()
	at, err := pg.ParseTimestamp(text, local)
	got := at.Format(time.RFC3339Nano)
	if err != nil {
		got = err.Error()
	}
	if got != want && (err == nil || !strings.Contains(got, want)) {
		t.Errorf("%q: %s, want %s", text, got, want)
	}
}
